#!/usr/bin/env python3
"""Packs the data directories of killed engines, with the states that their release reads from them.

Usage: pack.py READ_STATE KILLED_DIRECTORY SAMPLES_DIRECTORY

Encrypted files do not compress. So this keeps only enough directories for each kind of change to be in the unapplied
entries of at least one.
"""

import json
import lzma
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

Recording = dict[str, Any]
Trait = tuple[str, object]

# Requests that only wrap another enum.
GROUPS = {"set_resource", "jobs", "data", "routes", "access", "membership", "managers"}
# Changes that count as a kind of their own if they contain the word.
SUBJECTS = [
    ("apply_stack/source", "-preview-"),
    *(("set_resource/jobs/finish", f'"{job}"') for job in ["good", "bad", "backup", "restore"]),
]


def read(program: str, directory: Path) -> Recording:
    with tempfile.TemporaryDirectory() as scratch:
        copy = shutil.copytree(directory / "manager", Path(scratch) / "manager")
        recording = json.loads(subprocess.check_output([program, copy]))
    for change in recording["changes"]:
        change["kind"] = kind_of(change["request"])
    return {"name": directory.name, **recording}


def variant_of(value: Any) -> tuple[str, Any]:
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def kind_of(request: Any) -> str:
    """Returns the path of enum variants, such as `set_source/follow`."""
    name, content = variant_of(request)
    if name == "once":
        return kind_of(content[1])
    if name in GROUPS:
        return f"{name}/{kind_of(content)}"
    # The `action` of an audit record is a text.
    if name == "record" or not isinstance(content, dict):
        return name
    if name == "apply_stack":
        return f"{name}/{variant_of(content['note']['origin'])[0]}"
    for field in ["action", "step", "change"]:
        if field in content:
            return f"{name}/{variant_of(content[field])[0]}"
    return name


def traits_of(recording: Recording) -> set[Trait]:
    """Returns what makes a recording worth keeping."""
    moment = recording["name"].split("-")[2]
    traits: set[Trait] = {(moment, recording["saved"] == 1)}
    for change in recording["changes"]:
        if change["outcome"] == "unchanged":
            continue
        traits.add((change["kind"], change["outcome"]))
        for kind, word in SUBJECTS:
            if change["kind"] == kind and word in json.dumps(change["request"]):
                traits.add((kind, word))
    return traits


def select(recordings: list[Recording]) -> list[Recording]:
    kept = [recording for recording in recordings if recording["name"].startswith("cluster")]
    candidates = [(traits_of(recording), recording) for recording in recordings if recording not in kept]
    missing = {trait for traits, _ in candidates for trait in traits}
    while missing:
        traits, best = max(candidates, key=lambda candidate: len(candidate[0] & missing))
        missing -= traits
        kept.append(best)
    return sorted(kept, key=lambda recording: recording["name"])


def main(program: str, killed: str, samples: str) -> None:
    recordings = select([read(program, directory) for directory in sorted(Path(killed).iterdir())])
    with lzma.open(f"{samples}/killed.jsonl.xz", "wt", preset=9) as file:
        for recording in recordings:
            print(json.dumps(recording), file=file)
            print("{name}: saved {saved}, committed {committed}, last {last}".format(**recording))
    names = [recording["name"] for recording in recordings]
    archive = f"{samples}/killed.tar.xz"
    subprocess.check_call(["tar", "-cSf", archive, "-I", "xz -9e", "--sort=name", "-C", killed, *names])


main(*sys.argv[1:])
