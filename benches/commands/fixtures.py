"""Writes the files that the scenes need into the current directory.

Usage: fixtures.py NAME SIZE
"""

import hashlib
import io
import json
import platform
import random
import shutil
import subprocess
import sys
import tarfile
from collections.abc import Callable
from pathlib import Path

ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
# As the first process of a container, a plain `sleep` would ignore SIGTERM.
IDLE = "trap exit TERM; sleep 1d & wait"


def archive(files: dict[str, bytes], links: dict[str, str] | None = None) -> bytes:
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w") as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), 0o755
            tar.addfile(entry, io.BytesIO(content))
        for name, target in (links or {}).items():
            entry = tarfile.TarInfo(name)
            entry.type, entry.linkname = tarfile.SYMTYPE, target
            tar.addfile(entry)
    return output.getvalue()


def write_images(path: str, layers_by_name: dict[str, list[bytes]]) -> None:
    """Writes images in the format of `docker save`."""
    files: dict[str, bytes] = {}
    manifest = []

    def add(content: bytes) -> str:
        digest = hashlib.sha256(content).hexdigest()
        files[digest] = content
        return digest

    for name, layers in layers_by_name.items():
        digests = [add(layer) for layer in layers]
        config = {
            "architecture": ARCHITECTURE,
            "os": "linux",
            "created": "2026-01-01T00:00:00Z",
            "config": {"Cmd": ["sh", "-c", IDLE], "Env": ["PATH=/bin"]},
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}" for digest in digests]},
            "history": [{"created": "2026-01-01T00:00:00Z", "created_by": "COPY"} for _ in digests],
        }
        manifest.append({"Config": add(json.dumps(config).encode()), "RepoTags": [name], "Layers": digests})
    Path(path).write_bytes(archive({**files, "manifest.json": json.dumps(manifest).encode()}))


def write_stack(services: dict[str, dict[str, object]], volumes: list[str], directory: Path = Path()) -> None:
    project = {
        "services": {name: {"image": "box:1", **service} for name, service in services.items()},
        "volumes": {name: {} for name in volumes},
    }
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "compose.yaml").write_text(json.dumps(project, indent=1))


def box(_size: int) -> None:
    """The image that all containers run."""
    busybox = Path(shutil.which("busybox") or sys.exit("install a static busybox")).read_bytes()
    links = {f"bin/{name}": "busybox" for name in ("cat", "httpd", "seq", "sed", "sh", "sleep", "true")}
    write_images("box.tar", {"box:1": [archive({"bin/busybox": busybox}, links)]})


def images(size: int) -> None:
    """Images that share their first layer."""
    base = archive({"base": random.Random(0).randbytes(100_000)})
    layers = {f"app{n}:1": [base, archive({"version": str(n).encode()})] for n in range(1, size + 1)}
    write_images("images.tar", layers)


def sleepers(size: int) -> None:
    write_stack({f"s{n}": {} for n in range(1, size + 1)}, [])


def waiting(size: int) -> None:
    """Sleeping services, the last of which exits after three seconds."""
    write_stack({f"s{n}": {"command": ["sleep", "3"]} if n == size else {} for n in range(1, size + 1)}, [])


def stack(size: int) -> None:
    """Groups of five services: one has a volume, one a published port, and the others depend on the first."""
    services: dict[str, dict[str, object]] = {}
    for n in range(1, size + 1):
        first = n - (n - 1) % 5
        service: dict[str, object] = {
            "environment": {"RELEASE": "${RELEASE:-1}", **{f"SETTING_{key}": f"value {n}" for key in range(8)}},
            "labels": {"org.example.team": f"team-{first}"},
        }
        if n == first:
            service["volumes"] = [f"data{n}:/data"]
        else:
            service["depends_on"] = [f"s{first}"]
        if n == first + 1:
            service["ports"] = [f"{8000 + n}:80"]
            service["command"] = ["sh", "-c", f"httpd; {IDLE}"]
        services[f"s{n}"] = service
    write_stack(services, [f"data{n}" for n in range(1, size + 1, 5)])


def files(size: int) -> None:
    """A source tree of small files, and a service that is built from it."""
    generator = random.Random(size)
    for n in range(size):
        path = Path(f"tree/package{n // 200}/module{n // 20}/file{n}.txt")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(generator.randbytes(generator.randrange(100, 2000)).hex())
    Path("Dockerfile").write_text("FROM box:1\nCOPY tree /tree\n")
    Path(".dockerignore").write_text("*\n!tree\n")
    built: dict[str, object] = {"image": "127.0.0.1:5000/built:1", "build": ".", "profiles": ["built"]}
    write_stack({"s1": {"volumes": ["data:/data"]}, "built": built}, ["data"])


def logs(size: int) -> None:
    """A service that logs its lines when it starts, and one that logs them when it gets a line of input."""
    lines = f"seq {size} | sed 's|.*|2026-01-02T03:04:05Z INFO request & for /orders/& took 12 ms|'"
    at_start: dict[str, object] = {"command": ["sh", "-c", f"{lines}; {IDLE}"]}
    on_input: dict[str, object] = {"command": ["sh", "-c", f"read line; {lines}"], "stdin_open": True}
    write_stack({"s1": at_start, "s2": on_input}, [])


def jobs(size: int) -> None:
    """A service with jobs, routes and the Docker socket."""
    yearly = {"schedule": "0 0 1 1 *"}
    definitions = {f"j{n}": {**yearly, "command": ["seq", "10"]} for n in range(1, size + 1)}
    service: dict[str, object] = {
        "x-jobs": {**definitions, "slow": yearly | {"command": ["sh", "-c", IDLE]}},
        "x-routes": [{"host": f"host{n}.test", "port": 80, "tls": False} for n in range(size)],
        "volumes": ["/var/run/docker.sock:/var/run/docker.sock"],
    }
    write_stack({"s1": service}, [])


def backups(size: int) -> None:
    files(size)
    backup = {"to": "disk", "schedule": "0 0 1 1 *"}
    write_stack({"s1": {"volumes": ["data:/data"], "x-backup": backup}}, ["data"])


def repository(size: int) -> None:
    """A Git repository of stacks with one container each."""
    for n in range(size):
        write_stack({"s1": {"environment": {"RELEASE": "${RELEASE:-1}"}}}, [], Path(f"repository/stack{n}"))
    Path("repository/orc.yaml").write_text("stacks:\n" + "".join(f"  stack{n}:\n" for n in range(size)))
    commit = "git init -qb main && git add . && git -c user.name=a -c user.email=a@example.org commit -qm First"
    subprocess.run(commit, shell=True, cwd="repository", check=True)


FIXTURES: list[Callable[[int], None]] = [box, images, sleepers, waiting, stack, files, logs, jobs, backups, repository]

if __name__ == "__main__":
    {fixture.__name__: fixture for fixture in FIXTURES}[sys.argv[1]](int(sys.argv[2]))
