"""Runs one scene through one front end, and prints a line of JSON for each measured step.

Usage: machine.py DIRECTORY SCENE SIZE FRONT_END STEP...

`report.py` starts it in new network, mount and PID namespaces, so all processes that it sees belong to the scene.
"""

import json
import os
import re
import shutil
import statistics
import subprocess
import sys
import time
from dataclasses import asdict, dataclass
from pathlib import Path

from meter import CpuClock, written_bytes
from table import ROOT, Step, read_table

# On the machine's tmpfs, so that it does not count as written bytes.
ERRORS = Path("/run/errors")
STEP_SECONDS = 300
# A step that changes nothing is repeated, unless it is slow.
READS, SLOW_READ_MS = 3, 300
# The time without work after which a step has ended. A change may continue after a wait for the disk.
QUIET_SECONDS = {"read": 0.02, "change": 0.1}


@dataclass
class Cost:
    client_ms: float
    daemon_ms: float
    elapsed_ms: float
    written_bytes: int


class StepError(Exception):
    pass


def shell(command: str) -> None:
    with ERRORS.open("w") as errors:
        # `timeout=` would poll, and so round the elapsed time up.
        limited = ["timeout", str(STEP_SECONDS), "sh", "-ec", command]
        code = subprocess.call(limited, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=errors)
    if code != 0:
        raise StepError(f"`{command[:200]}` exited with code {code}: {ERRORS.read_text()[-600:]}")


def wait_for(command: str) -> None:
    shell(f"until {command}; do sleep 0.05; done")


class Machine:
    def __init__(self, work: Path, size: int, front_end: str) -> None:
        self.work, self.size, self.front_end = work, size, front_end
        self.is_docker = front_end.startswith("docker")
        self.docker_cgroup = work.parent.name
        self.daemon: subprocess.Popen[bytes] | None = None
        self.ssh_server: subprocess.Popen[bytes] | None = None
        self.prepare()
        # The registry starts first, because its time must not count.
        subprocess.Popen(["crane", "registry", "serve", "--address", "127.0.0.1:5000"], stderr=subprocess.DEVNULL)
        self.clock = CpuClock()
        self.shell_ms = 0.0
        self.shell_ms = statistics.median(self.measure(":").client_ms for _ in range(5))

    def prepare(self) -> None:
        for directory in ("app", "bin", "home/.docker/cli-plugins", "as-compose"):
            (self.work / directory).mkdir(parents=True)
        (self.work / "bin/orc").symlink_to(os.environ["ORC"])
        (self.work / "as-compose/docker-compose").symlink_to(os.environ["ORC"])
        (self.work / "bin/docker").symlink_to(shutil.which("docker") or "")
        (self.work / "home/.docker/cli-plugins/docker-buildx").symlink_to(shutil.which("docker-buildx") or "")
        scripts = {
            "fixture": f'{sys.executable} -B {Path(__file__).with_name("fixtures.py")} "$1" {self.size}',
            "api": 'curl -fsS --unix-socket "${DOCKER_HOST#unix://}" --request "$@"',
            "page": f'curl -fsS "$(sed "s|/$||" {self.work}/app/link)$1"',
        }
        for name, command in scripts.items():
            (self.work / "bin" / name).write_text(f"#!/bin/sh\nexec {command}\n")
            (self.work / "bin" / name).chmod(0o755)
        for name in [name for name in os.environ if re.match(r"(DOCKER|COMPOSE|XDG)_|(?i:.*_proxy$)", name)]:
            del os.environ[name]
        os.environ.update(
            PATH=f"{self.work}/bin:{os.environ['PATH']}", HOME=f"{self.work}/home", ORC_DATA_DIR=f"{self.work}/data"
        )
        os.chdir(self.work / "app")
        subprocess.run("mount -t tmpfs none /run && ip link set lo up", shell=True, check=True)
        shell("ip link add uplink type bridge && ip address add 192.0.2.1/24 dev uplink && ip link set uplink up")

    def start(self) -> None:
        if self.is_docker:
            os.environ["DOCKER_HOST"] = f"unix://{self.work}/docker.sock"
            options = [f"--host={os.environ['DOCKER_HOST']}", f"--cgroup-parent=/{self.docker_cgroup}"]
            options.append("--default-address-pool=base=10.128.0.0/12,size=24")
            command = [str(ROOT / "tests/docker/dockerd"), str(self.work / "docker"), *options]
            self.daemon = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        else:
            printed = subprocess.check_output('eval "$(orc docker env)"; echo "$DOCKER_HOST"', shell=True, text=True)
            os.environ["DOCKER_HOST"] = printed.strip()
        wait_for("docker version")
        if self.front_end.endswith("ssh"):
            self.start_ssh()
        # The first request to orc's Docker API starts a watch, for which the other front ends should not pay.
        shell(f"fixture box && {'docker' if self.is_docker else 'orc'} image load -i box.tar")

    def start_ssh(self) -> None:
        options = [f"IdentityFile {self.work}/key", "StrictHostKeyChecking no", "UserKnownHostsFile /dev/null"]
        (self.work / "ssh_config").write_text("\n".join([*options, "LogLevel error", ""]))
        shell("cd .. && ssh-keygen -qt ed25519 -N '' -f key && cp key.pub authorized_keys")
        shell("mount --bind ../ssh_config /etc/ssh/ssh_config")
        command = [str(ROOT / "tests/git/ssh-server"), str(self.work), "127.0.0.1:22"]
        # Docker Compose opens a connection for each container at once.
        os.environ["SSHD_MAX_STARTUPS"] = "1000"
        self.ssh_server = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
        wait_for("ssh root@127.0.0.1 true")

    def stop(self) -> None:
        """Stops all containers. The end of the PID namespace would kill them too, but leave their cgroups."""
        if self.daemon:
            self.daemon.terminate()
            self.daemon.wait()
            cgroup = self.docker_cgroup
        else:
            shell("orc engine shutdown")
            cgroup = f"orc/{(self.work / 'data/engine.id').read_text().strip()}"
        shell(f"find /sys/fs/cgroup/{cgroup} /sys/fs/cgroup/*/{cgroup} -depth -type d -delete || true")

    def expand(self, cell: str, front_end: str) -> str:
        """Turns a cell into a shell command."""
        program, arguments = cell.split(maxsplit=1)
        remote = f"ssh://root@127.0.0.1{self.work}"
        programs = {
            "ssh": dict.fromkeys(("orc", "compose"), f"unset ORC_DATA_DIR; orc -H {remote}/data"),
            "compose": {"compose": f"{self.work}/as-compose/docker-compose"},
            "docker": {"compose": "docker-compose"},
            "docker-ssh": {
                "compose": f"DOCKER_HOST={remote}/docker.sock docker-compose",
                "docker": f"docker -H {remote}/docker.sock",
            },
        }
        replacements = {"compose": "orc", "dockerd:": ""} | programs.get(front_end, {})
        command = f"{replacements.get(program, program)} {arguments}".replace("{n}", str(self.size))
        if program == "api":
            command = command.replace("/", "http://docker/v1.45/", 1)
        numbers = [str(number) for number in range(1, self.size + 1)]
        command = re.sub(r"\S*\{\*\}\S*", lambda word: " ".join(word[0].replace("{*}", n) for n in numbers), command)
        if "{i}" in command:
            return "\n".join(command.replace("{i}", number) for number in numbers)
        return command

    def measure(self, command: str, kind: str = "read") -> Cost:
        total_before = self.clock.settle(QUIET_SECONDS["read"])
        bytes_before = written_bytes()
        client_clock = CpuClock()
        began = time.monotonic()
        try:
            shell(command)
            elapsed_ms = (time.monotonic() - began) * 1000
            total_ms = self.clock.settle(QUIET_SECONDS[kind]) - total_before
            client_ms = client_clock.milliseconds()
        finally:
            client_clock.close()
        written = max(written_bytes() - bytes_before, 0)
        return Cost(max(client_ms - self.shell_ms, 0), max(total_ms - client_ms, 0), elapsed_ms, written)

    def run(self, step: Step, is_wanted: bool) -> Cost | None:
        """Measures a step, or only brings about the change that later steps need."""
        if is_wanted and (cell := step.command(self.front_end)):
            command = self.expand(cell, self.front_end)
            costs = [self.measure(command, step.kind)]
            if step.kind == "read" and costs[0].elapsed_ms < SLOW_READ_MS:
                costs += [self.measure(command) for _ in range(READS - 1)]
            return sorted(costs, key=lambda cost: cost.client_ms + cost.daemon_ms)[len(costs) // 2]
        if step.kind == "shell":
            shell(step.cells[0].replace("{n}", str(self.size)))
        elif step.kind != "read":
            for front_end in ["docker"] if self.is_docker else [self.front_end, "cli", "api"]:
                if cell := step.command(front_end):
                    shell(self.expand(cell, front_end))
                    self.clock.settle(QUIET_SECONDS["change"])
                    break
        return None


def main(work: str, name: str, size: str, front_end: str, *wanted: str) -> None:
    scene = next(scene for scene in read_table()[0] if scene.name == name)
    machine = Machine(Path(work), int(size), front_end)
    try:
        machine.start()
        for index, step in enumerate(scene.steps[: int(wanted[-1]) + 1]):
            if cost := machine.run(step, str(index) in wanted):
                print(json.dumps([index, asdict(cost)]), flush=True)
    except StepError as error:
        sys.exit(f"{name} of {size} {scene.unit}, {front_end}: {error}")
    finally:
        machine.stop()


if __name__ == "__main__":
    main(*sys.argv[1:])
