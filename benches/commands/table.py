"""Reads `table.txt`. As a program, it fails if the table leaves out a command, a route or a page."""

import re
import sys
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]

# The first words of the cells that each front end runs.
PROGRAMS = {
    "cli": ("orc", "compose"),
    "ssh": ("orc", "compose"),
    "compose": ("compose",),
    "api": ("docker", "api"),
    "dashboard": ("page",),
    "docker": ("dockerd:", "compose", "docker", "api"),
    "docker-ssh": ("dockerd:", "compose", "docker"),
}
# The front end of Docker that each of orc's is compared with.
PEERS = {"cli": "docker", "compose": "docker", "api": "docker", "ssh": "docker-ssh"}
ROUTE = re.compile(r"(GET|POST|PUT|DELETE) /")


@dataclass
class Step:
    """A line of a scene."""

    kind: str
    cells: list[str]

    def command(self, front_end: str) -> str | None:
        """Returns the cell that a front end runs."""
        return next((cell for cell in self.cells if cell.split()[0] in PROGRAMS[front_end]), None)

    def is_measured(self) -> bool:
        return self.kind in ("read", "change")


@dataclass
class Scene:
    """Steps that run in order on a new machine."""

    name: str
    size: int
    unit: str
    front_ends: list[str]
    steps: list[Step] = field(default_factory=list)


def read_table() -> tuple[list[Scene], list[str]]:
    """Returns the scenes, and the operations that are not timed."""
    scenes: list[Scene] = []
    skipped: list[str] = []
    for line in Path(__file__).with_name("table.txt").read_text().splitlines():
        if not line or line.startswith("#"):
            continue
        kind, rest = line.split(maxsplit=1)
        if kind == "scene":
            name, size, unit, *front_ends = rest.split()
            scenes.append(Scene(name, int(size), unit, front_ends))
        elif kind == "skip":
            operations, _reason = rest.split(": ", maxsplit=1)
            skipped += operations.split(", ")
        elif kind == "shell":
            scenes[-1].steps.append(Step(kind, [rest]))
        elif kind in ("setup", "read", "change"):
            scenes[-1].steps.append(Step(kind, [cell.strip() for cell in rest.split(" | ")]))
        else:
            sys.exit(f"table.txt has a line of an unknown kind: {line}")
    return scenes, skipped


def defined_operations() -> set[str]:
    """Returns all commands, routes and pages. A test keeps `cli.md` equal to the definition of the command line."""
    reference = (ROOT / "docs/reference/cli.md").read_text()
    usages = re.findall(r"^```text\n(orc[a-z -]+?) \[OPTIONS\](.*)", reference, re.MULTILINE)
    commands = {name for name, arguments in usages if arguments != " <COMMAND>"}
    router = (ROOT / "docker-api/src/routes.rs").read_text()
    routes = {f"{method} {path}" for method, path in re.findall(r'([A-Z]+) "(/.*)" =>', router)}
    tabs = (ROOT / "dashboard/src/place.rs").read_text().split("enum Tab {")[1].split("}")[0]
    pages = {f"page {tab.lower()}" for tab in re.findall(r"(\w+),", tabs)}
    return commands | routes | pages


def operation_of(cell: str, defined: set[str]) -> str | None:
    """Returns the command, route or page that a cell stands for."""
    program, *words = cell.split()
    if ROUTE.match(cell):
        return cell
    if program == "page":
        path = re.sub(r"^/(stacks/\w+/?)?", "", words[0].strip("'").split("?")[0])
        return f"page {path or 'overview'}"
    if program in ("orc", "compose"):
        names = (" ".join(["orc", *words[:length]]) for length in (3, 2, 1))
        return next((name for name in names if name in defined), cell)
    return None


def check_coverage() -> None:
    scenes, skipped = read_table()
    defined = defined_operations()
    cells = [cell for scene in scenes for step in scene.steps if step.is_measured() for cell in step.cells]
    timed = {operation for cell in cells if (operation := operation_of(cell, defined))}
    problems = [f"add a row for `{name}`, or a reason to skip it" for name in defined - timed - set(skipped)]
    problems += [f"`{name}` does not exist" for name in (timed | set(skipped)) - defined]
    problems += [f"`{name}` is both timed and skipped" for name in timed & set(skipped)]
    if problems:
        sys.exit("\n".join(f"benches/commands/table.txt: {problem}" for problem in sorted(problems)))


if __name__ == "__main__":
    check_coverage()
