"""Runs the selected rows of the table, each scene on new machines, and prints the results as Markdown."""

import argparse
import json
import os
import re
import shutil
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

from machine import Cost
from table import PEERS, Scene, read_table

FACTOR = 10
# Below this, a ratio says more about the start of a process than about the operation.
NOTICEABLE_MS = 20
HEADINGS = ["Scene", "Front end", "Operation", "Larger size", "CPU ms", "Of that, client", "Docker's CPU ms"]
HEADINGS += ["Ratio", "Growth", "Written KiB", "Docker's KiB", "Elapsed ms", "Docker's elapsed ms"]


@dataclass
class Figures:
    """The costs of one command at the usual size and at the larger one."""

    command: str
    costs: list[Cost]

    def client_ms(self, cost: Cost) -> float:
        """Counts the time of orc and Compose, but ignores `docker` and `curl`."""
        return cost.client_ms if self.command.split()[0] in ("orc", "compose") else 0

    def cpu_ms(self) -> list[float]:
        return [max(self.client_ms(cost) + cost.daemon_ms, 0.1) for cost in self.costs]


@dataclass
class Row:
    scene: Scene
    front_end: str
    orc: Figures
    docker: Figures | None

    def ratio(self) -> float:
        """Returns orc's CPU time relative to Docker's, at the size where that is worse."""
        docker_ms = self.docker.cpu_ms() if self.docker else []
        return max((ours / theirs for ours, theirs in zip(self.orc.cpu_ms(), docker_ms)), default=0)

    def growth(self) -> float:
        usual_ms, larger_ms = self.orc.cpu_ms()
        return larger_ms / usual_ms

    def cells(self) -> list[str]:
        def both(figures: Figures | None) -> str:
            return ", ".join(f"{ms:.1f}" if ms < 10 else f"{ms:.0f}" for ms in figures.cpu_ms()) if figures else ""

        larger = self.orc.costs[-1]
        peer = self.docker.costs[-1] if self.docker else None
        return [
            self.scene.name,
            self.front_end,
            f"`{self.orc.command.split(' || ')[0]}`",
            f"{sizes(self.scene)[-1]} {self.scene.unit}",
            both(self.orc),
            f"{self.orc.client_ms(larger):.0f}",
            both(self.docker),
            f"{self.ratio():.2f}" if peer else "",
            f"{self.growth():.1f}",
            str(larger.written_bytes >> 10),
            str(peer.written_bytes >> 10) if peer else "",
            f"{larger.elapsed_ms:.0f}",
            f"{peer.elapsed_ms:.0f}" if peer else "",
        ]


def sizes(scene: Scene) -> list[int]:
    usual = scene.size * int(os.environ.get("SCALE", "1"))
    return [usual, usual * FACTOR]


def measure(work: Path, scene: Scene, front_end: str, steps: list[int]) -> tuple[dict[int, Figures], bool]:
    """Returns the figures of the steps that have succeeded at both sizes, and whether all have."""
    machine = ["unshare", "--net", "--mount-proc", "--pid", "--fork", "--kill-child", "tini-static", "--"]
    machine += [sys.executable, "-B", str(Path(__file__).with_name("machine.py")), str(work), scene.name]
    medians: dict[int, list[Cost]] = defaultdict(list)
    has_succeeded = True
    began = time.monotonic()
    for size in sizes(scene):
        samples: dict[int, list[Cost]] = defaultdict(list)
        for _ in range(int(os.environ.get("RUNS", "1"))):
            command = [*machine, str(size), front_end, *map(str, steps)]
            result = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
            shutil.rmtree(work)
            has_succeeded &= result.returncode == 0
            for index, cost in map(json.loads, result.stdout.splitlines()):
                samples[index].append(Cost(**cost))
        for index, costs in samples.items():
            medians[index].append(sorted(costs, key=lambda cost: cost.client_ms + cost.daemon_ms)[len(costs) // 2])
    print(f"{scene.name}, {front_end}: {time.monotonic() - began:.0f} s", file=sys.stderr)
    complete = {index: costs for index, costs in medians.items() if len(costs) == 2}
    figures = {index: Figures(scene.steps[index].command(front_end) or "", costs) for index, costs in complete.items()}
    return figures, has_succeeded


def select(scene: Scene, patterns: list[str], with_docker: bool) -> dict[str, list[int]]:
    """Returns the steps to measure through each front end, including Docker's."""
    selected: dict[str, list[int]] = defaultdict(list)
    for index, step in enumerate(scene.steps):
        for front_end in scene.front_ends:
            command = step.command(front_end) if step.is_measured() else None
            if command and any(re.search(pattern, f"{scene.name} {front_end} {command}") for pattern in patterns):
                selected[front_end].append(index)
                peer = PEERS.get(front_end)
                if with_docker and peer and step.command(peer):
                    selected[peer].append(index)
    return selected


def print_rows(rows: list[list[str]]) -> None:
    for cells in rows:
        print(f"| {' | '.join(cells)} |", flush=True)


def print_table(title: str, headings: list[str], rows: list[list[str]]) -> None:
    print(f"\n## {title}\n")
    print_rows([headings, ["---"] * len(headings), *rows])


def print_summary(rows: list[Row]) -> None:
    summary = []
    for front_end in dict.fromkeys(row.front_end for row in rows):
        own = [row for row in rows if row.front_end == front_end]
        ratios = [row.ratio() for row in own if row.docker]
        median = f"{statistics.median(ratios):.2f}" if ratios else ""
        counts = [sum(ratio <= 0.5 for ratio in ratios), sum(ratio > 1 for ratio in ratios)]
        growth = f"{max(row.growth() for row in own):.1f}"
        summary.append([front_end, str(len(own)), str(len(ratios)), median, *map(str, counts), growth])
    headings = ["Front end", "Rows", "Compared", "Median ratio", "At most half", "Above Docker", "Largest growth"]
    print_table("Summary", headings, summary)
    noticeable = [row for row in rows if row.orc.cpu_ms()[-1] >= NOTICEABLE_MS]
    for title, key in (("Worst ratios", Row.ratio), ("Largest growth", Row.growth)):
        worst = sorted(noticeable, key=key, reverse=True)[:10]
        print_table(f"{title}, of the rows from {NOTICEABLE_MS} ms on", HEADINGS, [row.cells() for row in worst])


def main() -> None:
    parser = argparse.ArgumentParser(prog="commands.sh")
    parser.add_argument("work", type=Path, help=argparse.SUPPRESS)
    parser.add_argument("--no-docker", action="store_true", help="measure only orc")
    parser.add_argument("patterns", nargs="*", default=[""], help="regular expressions for SCENE FRONT_END OPERATION")
    arguments = parser.parse_intermixed_args()
    rows: list[Row] = []
    failed: list[str] = []
    # A whole run is long, so the rows of each scene are printed when it ends.
    print_table("All rows", HEADINGS, [])
    for scene in read_table()[0]:
        results: dict[str, dict[int, Figures]] = {}
        for front_end, steps in select(scene, arguments.patterns, not arguments.no_docker).items():
            results[front_end], has_succeeded = measure(arguments.work / "machine", scene, front_end, steps)
            if not has_succeeded:
                failed.append(f"{scene.name} {front_end}")
        for front_end in scene.front_ends:
            peer = results.get(PEERS.get(front_end, ""), {})
            rows += [Row(scene, front_end, own, peer.get(index)) for index, own in results.get(front_end, {}).items()]
        print_rows([row.cells() for row in rows if row.scene is scene])
    print_summary(rows)
    if failed or not rows:
        sys.exit(f"failed: {', '.join(failed)}" if failed else "no row matches")


if __name__ == "__main__":
    main()
