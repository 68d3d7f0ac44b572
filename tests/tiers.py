"""The list of all tests and jobs, tiers.txt: reads it, checks that it is complete, and cuts it into slices."""

import math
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

    @property
    def is_script(self) -> bool:
        return self.job.startswith((f"{SCRIPT} ", f"{BUILD} "))


def parse(text: str) -> list[Entry]:
    entries: dict[str, Entry] = {}
    for number, line in enumerate(text.splitlines(), 1):
        if not line.strip() or line.startswith("#"):
            continue
        words = line.split(maxsplit=2)
        if len(words) != 3 or words[0] not in TIERS or not words[1].isdecimal():
            raise ValueError(f"{LIST.name}:{number}: expected TIER SECONDS JOB, with one of the tiers {', '.join(TIERS)}")
        entry = Entry(words[0], int(words[1]), words[2].strip())
        if entries.setdefault(entry.job, entry) is not entry:
            raise ValueError(f"{LIST.name}:{number}: {entry.job} is listed twice")
    return list(entries.values())


def with_durations(text: str, seconds: Mapping[str, float]) -> str:
    """Returns the list with new durations for some jobs. Comments and the order stay."""

    def updated(line: str) -> str:
        measured = [entry for entry in parse(line) if entry.job in seconds]
        return f"{measured[0].tier:7} {math.ceil(seconds[measured[0].job]):4} {measured[0].job}" if measured else line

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


def slices(entries: list[Entry]) -> list[list[Entry]]:
    """Cuts the sliced tiers into parts of similar length. A job that is longer than a slice gets one of its own."""

    def cost(entry: Entry) -> float:
        return min(entry.seconds if entry.is_script else entry.seconds / SLOTS, SLICE_SECONDS)

    sliced = [entry for entry in entries if entry.tier in SLICED_TIERS]
    parts: list[list[Entry]] = [[] for _ in range(max(1, math.ceil(sum(map(cost, sliced)) / SLICE_SECONDS)))]
    for entry in sorted(sliced, key=lambda entry: (-cost(entry), entry.job)):
        min(parts, key=lambda part: sum(map(cost, part))).append(entry)
    return parts
