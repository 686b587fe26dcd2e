"""Measures the CPU time and the written bytes of a tree of processes.

Daemons move their helpers into other cgroups, and `/proc` rounds the time of exited children to 10 ms. An inherited
performance counter has neither problem.
"""

import ctypes
import os
import platform
import struct
import time
from pathlib import Path

PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241}[platform.machine()]
SOFTWARE_EVENT, TASK_CLOCK = 1, 1
DISABLED, INHERIT, ENABLE_ON_EXEC = 1 << 0, 1 << 1, 1 << 12
CLOSE_ON_EXEC = 8
ATTRIBUTE_BYTES = 64
# The share of a core below which the processes count as idle, and the longest wait for that.
IDLE_SHARE, SETTLE_SECONDS = 0.025, 5


def open_counter(flags: int) -> int:
    attributes = struct.pack("IIQ24xQ16x", SOFTWARE_EVENT, ATTRIBUTE_BYTES, TASK_CLOCK, flags)
    descriptor: int = ctypes.CDLL(None, use_errno=True).syscall(PERF_EVENT_OPEN, attributes, 0, -1, -1, CLOSE_ON_EXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), "cannot open a performance counter")
    return descriptor


class CpuClock:
    """Counts the CPU time of all programs that this process starts from now on, and of their descendants."""

    def __init__(self) -> None:
        # If a child inherits all counters, the kernel may swap them with the parent's, and later children go uncounted.
        self.not_inherited = open_counter(DISABLED)
        self.descriptor = open_counter(DISABLED | INHERIT | ENABLE_ON_EXEC)

    def milliseconds(self) -> float:
        nanoseconds: int = struct.unpack("Q", os.read(self.descriptor, 8))[0]
        return nanoseconds / 1e6

    def settle(self, quiet_seconds: float) -> float:
        """Waits for the work that a daemon does after its response, and returns the CPU time."""
        latest = self.milliseconds()
        deadline = time.monotonic() + SETTLE_SECONDS
        while time.monotonic() < deadline:
            time.sleep(quiet_seconds)
            previous, latest = latest, self.milliseconds()
            if (latest - previous) / 1000 < IDLE_SHARE * quiet_seconds:
                break
        return latest

    def close(self) -> None:
        os.close(self.descriptor)
        os.close(self.not_inherited)


def written_bytes() -> int:
    """Returns what the processes of this PID namespace have written to disks. A parent inherits the count of a child."""
    total = 0
    for path in Path("/proc").glob("[0-9]*/io"):
        try:
            total += int(path.read_text().split("\nwrite_bytes: ")[1].split()[0])
        except OSError:
            continue
    return total
