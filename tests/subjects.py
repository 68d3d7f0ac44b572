"""Chooses the slow jobs whose subject has changed, by subjects.txt. `subjects.py COMMIT` lists them without running them."""

import re
import subprocess
import sys
from collections.abc import Iterable
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import cache

import tiers
from tiers import TESTS, Entry

LIST = TESTS / "subjects.txt"
# Only a subject that starts at the root can name these. A changed unit test or page does not change the product.
NOT_PRODUCT = re.compile(r"/(docs|tests|benches)[/.]")


@dataclass(frozen=True)
class Rule:
    jobs: list[str]
    subjects: list[str]


def parse(text: str) -> list[Rule]:
    rules = []
    for number, line in enumerate(text.splitlines(), 1):
        if line.strip() and not line.startswith("#"):
            jobs, _, subjects = line.partition(" = ")
            if not subjects.strip():
                raise ValueError(f"{LIST.name}:{number}: expected JOBS = SUBJECTS")
            rules.append(Rule(jobs.split(), subjects.split()))
    return rules


def names_job(pattern: str, entry: Entry) -> bool:
    return any(fnmatchcase(f"{word}::", f"{pattern}::*") for word in entry.job.split()[1:])


def names_any(subject: str, paths: Iterable[str]) -> bool:
    is_rooted = subject.startswith("/")
    pattern = f"{subject}[/.]*" if is_rooted else f"*/{subject}[/.]*"
    return any(fnmatchcase(f"/{path}/", pattern) and (is_rooted or not NOT_PRODUCT.search(f"/{path}")) for path in paths)


def listed_subjects(entry: Entry, rules: list[Rule]) -> list[str]:
    return [subject for rule in rules if any(names_job(pattern, entry) for pattern in rule.jobs) for subject in rule.subjects]


def own_files(entry: Entry) -> list[str]:
    """Returns a script with the folder of its name, or a test's module with the Python clients that it names."""
    binary, *words = entry.job.split()
    if entry.is_script:
        return [f"/{word.removesuffix('.sh')}" for word in words if word.endswith(".sh")]
    module = words[0].split("::")[0] if "::" in entry.job else "main"
    source = TESTS / binary / f"{module}.rs"
    clients = re.findall(r'(\w+\.py)"', source.read_text()) if source.exists() else []
    return [f"/tests/{binary}/{module}", *(f"/tests/*/{name}" for name in clients)]


def affected(entries: list[Entry], rules: list[Rule], paths: list[str]) -> list[Entry]:
    has_changed = cache(lambda subject: names_any(subject, paths))
    return [entry for entry in entries if entry.tier != "quick" and any(map(has_changed, listed_subjects(entry, rules) + own_files(entry)))]


def objections(entries: list[Entry], rules: list[Rule], paths: list[str]) -> list[str]:
    slow = [entry for entry in entries if entry.tier != "quick"]
    patterns = {pattern for rule in rules for pattern in rule.jobs}
    subjects = {subject for rule in rules for subject in rule.subjects}
    return [
        *(f"has no subject: {entry.job}" for entry in slow if not listed_subjects(entry, rules)),
        *(f"names no slow job: {pattern}" for pattern in sorted(patterns) if not any(names_job(pattern, entry) for entry in slow)),
        *(f"names no file: {subject}" for subject in sorted(subjects) if not names_any(subject, paths)),
    ]


def git_paths(command: str, *arguments: str) -> list[str]:
    result = subprocess.run(["git", "-C", TESTS.parent, command, "-z", *arguments], capture_output=True, text=True)
    if result.returncode != 0:
        sys.exit(f"git {command} failed: {result.stderr.strip()}")
    return result.stdout.split("\0")[:-1]


def changed_paths(commit: str) -> list[str]:
    """Includes uncommitted and untracked files, and both names of a moved file."""
    tracked = git_paths("diff", "--name-only", "--no-renames", "--merge-base", commit, "--")
    return tracked + git_paths("ls-files", "--others", "--exclude-standard")


def changed_since(entries: list[Entry], commit: str) -> list[Entry]:
    return affected(entries, parse(LIST.read_text()), changed_paths(commit))


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    chosen = changed_since(tiers.parse(tiers.LIST.read_text()), sys.argv[1])
    total = f"{len(chosen)} slow jobs have a changed subject, and take about {tiers.duration(chosen) / 60:.0f} minutes"
    print(*(entry.job for entry in chosen), total, sep="\n")
