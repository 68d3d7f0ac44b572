"""The list of all tests and jobs, tiers.txt: reads it, and checks it. As a program, prints the numbers of its slices as JSON."""

import math
import re
import sys
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

TESTS = Path(__file__).resolve().parent
LIST = TESTS / "tiers.txt"

TIERS = ("quick", "slow", "compat", "upgrade", "release")
SLICED_TIERS = ("slow", "compat", "upgrade")
# The first word of a job that is a shell command, and not a test binary.
SCRIPT = "script"
# Likewise for a shell command that compiles or computes for minutes, and therefore always runs alone.
BUILD = "build"
# The scripts and folders that hold tests. A command of the list must name each.
SCRIPT_PATTERNS = ("compat/*.sh", "compat/terraform/*", "*_test.py", "*_test.sh", "upgrade.sh", "vm.sh")

# With `make test`, a slice of this length stays well within CI's 40 minutes on two cores.
SLICE_SECONDS = 600
# Three tests and the idle-priority ones keep two cores busy. A fourth shortens nothing, and brings tests closer to their timeouts.
SLOTS = 3


@dataclass(frozen=True)
class Entry:
    tier: str
    seconds: int
    job: str
    slice: int | None = None

    @property
    def label(self) -> str:
        return f"{self.tier}:{self.slice}" if self.slice else self.tier

    @property
    def is_script(self) -> bool:
        return self.job.startswith((f"{SCRIPT} ", f"{BUILD} "))


def parse(text: str) -> list[Entry]:
    entries: dict[str, Entry] = {}
    for number, line in enumerate(text.splitlines(), 1):
        if not line.strip() or line.startswith("#"):
            continue
        words = re.fullmatch(r"(\w+)(?::([1-9]\d*))?\s+(\d+)\s+(.+)", line.strip())
        if not words or words[1] not in (SLICED_TIERS if words[2] else TIERS):
            raise ValueError(f"{LIST.name}:{number}: expected TIER[:SLICE] SECONDS JOB, with one of the tiers {', '.join(TIERS)}")
        entry = Entry(words[1], int(words[3]), words[4], int(words[2]) if words[2] else None)
        if entries.setdefault(entry.job, entry) is not entry:
            raise ValueError(f"{LIST.name}:{number}: {entry.job} is listed twice")
    return list(entries.values())


def with_durations(text: str, seconds: Mapping[str, float]) -> str:
    """Returns the list with new durations for some jobs. Comments and the order stay."""

    def updated(line: str) -> str:
        measured = [entry for entry in parse(line) if entry.job in seconds]
        return f"{measured[0].label:10} {math.ceil(seconds[measured[0].job]):4} {measured[0].job}" if measured else line

    return "".join(f"{updated(line)}\n" for line in text.splitlines())


def scripts() -> list[str]:
    return sorted(path.name for pattern in SCRIPT_PATTERNS for path in TESTS.glob(pattern))


def objections(entries: list[Entry], compiled: Iterable[str], script_names: Iterable[str]) -> list[str]:
    """Names each compiled job and each script that is in no tier, and each listed job that does not exist."""
    listed, existing = {entry.job for entry in entries if not entry.is_script}, set(compiled)
    named = {Path(word).name for entry in entries if entry.is_script for word in entry.job.split()}
    return [
        *(f"in no tier: {job}" for job in sorted((existing - listed) | (set(script_names) - named))),
        *(f"listed, but does not exist: {job}" for job in sorted(listed - existing)),
    ]


def duration(entries: Iterable[Entry]) -> float:
    """Estimates how long the jobs take together. Tests share the slots, and then each script runs alone."""
    tests = [entry.seconds for entry in entries if not entry.is_script]
    return max([sum(tests) / SLOTS, *tests]) + sum(entry.seconds for entry in entries if entry.is_script)


def slices(entries: list[Entry]) -> dict[int, list[Entry]]:
    numbers = sorted({entry.slice for entry in entries if entry.slice})
    return {number: [entry for entry in entries if entry.slice == number] for number in numbers}


def fits(part: list[Entry]) -> bool:
    """A job may be longer than a slice, but no other job may then add to that."""
    return duration(part) <= max(SLICE_SECONDS, *(entry.seconds for entry in part))


def slice_objections(entries: list[Entry]) -> list[str]:
    """Names each slice that is too long, and a slice with room for each job that lacks one."""
    parts = slices(entries)
    found = [f"slice {number} takes {duration(part):.0f} s: move a job out of it" for number, part in parts.items() if not fits(part)]
    for entry in entries:
        if entry.tier in SLICED_TIERS and not entry.slice:
            lengths = {number: duration([*part, entry]) for number, part in parts.items()}
            with_room = [number for number, seconds in lengths.items() if seconds <= SLICE_SECONDS]
            number = min(with_room, key=lengths.__getitem__, default=max(parts, default=0) + 1)
            parts.setdefault(number, []).append(entry)
            found.append(f"in no slice, write {entry.tier}:{number} for: {entry.job}")
    return found


if __name__ == "__main__":
    everything = parse(LIST.read_text())
    if problems := slice_objections(everything):
        sys.exit("\n".join(problems))
    print(list(slices(everything)))
