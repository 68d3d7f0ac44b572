"""Runs the compiled tests from one queue, longest first. Called by run.sh.

    runner.py [--compat] [NAME...]

Without arguments it runs all tests except those in compat/tests.txt. The last line is `N passed, N failed, N skipped`.
"""

import argparse
import json
import os
import re
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass
from pathlib import Path

TESTS = Path(__file__).resolve().parent
DURATIONS = TESTS / "durations.txt"
CORES = len(os.sched_getaffinity(0))

# Three jobs and the idle-priority tests keep two cores busy. A fourth shortens nothing, and brings tests closer to their timeouts.
SLOTS = int(os.environ.get("BERTH_TEST_SLOTS", 3))
# Each test of these binaries is a job of its own. Any other binary is one job.
CLUSTER_BINARIES = {"api", "e2e"}
# These use no real time, so they run at idle priority, on whatever CPU time the other tests leave.
IDLE_BINARIES = {"berth_model", "footprint", "sim", "simulation"}
# Shorter jobs are not listed in durations.txt, because their order does not matter.
LONG_SECONDS = 20
# In CI, nobody is there to interrupt a test that hangs.
TIMEOUT_SECONDS = 3600 if os.environ.get("CI") else None

RESULT = re.compile(r"^test result: \w+\. (\d+) passed; (\d+) failed; (\d+) ignored", re.MULTILINE)


@dataclass(frozen=True)
class Job:
    binary: str
    command: tuple[str, ...]
    directory: Path
    test: str = ""

    @property
    def name(self) -> str:
        return f"{self.binary} {self.test}".strip()


@dataclass
class Outcome:
    job: Job
    output: str
    seconds: float
    passed: int
    failed: int
    skipped: list[str]


def first_words(path: Path) -> dict[str, str]:
    """Reads a list with comments, and maps the first word of each line to the rest."""
    lines = (line.partition(" ") for line in path.read_text().splitlines() if line and not line.startswith("#"))
    return {first: rest.strip() for first, _, rest in lines}


def binaries() -> Iterable[Job]:
    build = ["cargo", "test", "--locked", "--workspace", "--tests", "--no-run", "--quiet", "--message-format=json-render-diagnostics"]
    for line in subprocess.run(build, check=True, stdout=subprocess.PIPE, text=True).stdout.splitlines():
        artifact = json.loads(line)
        if artifact.get("executable") and artifact["profile"]["test"]:
            yield Job(artifact["target"]["name"], (artifact["executable"],), Path(artifact["manifest_path"]).parent)


def plan(filters: list[str], is_compat: bool) -> list[Job]:
    compat, jobs = set(first_words(TESTS / "compat/tests.txt")), []
    for binary in binaries():
        listed = subprocess.run([*binary.command, "--list", *filters], check=True, stdout=subprocess.PIPE, text=True).stdout
        tests = re.findall(r"^(\S+): test$", listed, re.MULTILINE)
        if binary.binary in CLUSTER_BINARIES:
            tests = [test for test in tests if (test in compat) == is_compat or (filters and not is_compat)]
            jobs += [Job(binary.binary, (*binary.command, "--exact", test), binary.directory, test) for test in tests]
        elif tests and not is_compat:
            jobs.append(Job(binary.binary, (*binary.command, *filters), binary.directory))
    missing = compat - {job.test for job in jobs} if is_compat and not filters else set()
    if missing or not jobs:
        sys.exit(f"no test matches {' '.join(sorted(missing) or filters)}")
    seconds = {name: int(seconds) for seconds, name in (line.split(maxsplit=1) for line in DURATIONS.read_text().splitlines()[1:])}
    return sorted(jobs, key=lambda job: -seconds.get(job.name, 0))


def run(job: Job) -> Outcome:
    is_idle = job.binary in IDLE_BINARIES
    command = [*(["chrt", "--idle", "0"] if is_idle else []), *job.command]
    # Not a pipe: a process that a test leaves behind would keep it open.
    with tempfile.TemporaryFile("w+", errors="replace") as log, tempfile.NamedTemporaryFile("r") as skips:
        threads = str(max(CORES, 2) if is_idle else 2)
        environment = {"RUST_TEST_THREADS": threads, **os.environ, "BERTH_SKIP_LIST": skips.name, "CARGO_MANIFEST_DIR": str(job.directory)}
        # Tests that compile something use the ordinary compiler.
        environment.pop("RUSTC_WORKSPACE_WRAPPER", None)
        began = time.monotonic()
        process = subprocess.Popen(command, cwd=job.directory, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        try:
            process.wait(TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            process.kill()
        status, seconds = process.wait(), time.monotonic() - began
        log.seek(0)
        output, skipped = log.read(), skips.read().splitlines()
    results = RESULT.findall(output)
    passed, failed, ignored = map(int, results[-1]) if results else (0, 0, 0)
    # A binary that crashes or exits early reports no failed test.
    if failed == 0 and (status != 0 or not results):
        failed = 1
        output += f"\n---- {job.test or job.binary} stdout ----\nthread main panicked at exit: status {status}\n{output[-2000:]}\nfailures:\n"
    # A test that skips itself returns normally, so it was counted as passed.
    return Outcome(job, output, seconds, passed - len(skipped), failed, skipped + [f"ignored: a test of {job.name}"] * ignored)


def report(outcome: Outcome) -> Outcome:
    verdict = "FAILED" if outcome.failed else "skipped" if not outcome.passed else "ok"
    count = "" if outcome.job.test else f" ({outcome.passed + outcome.failed} tests)"
    print(f"{outcome.seconds:7.1f} s  {verdict:7} {outcome.job.name}{count}", flush=True)
    if outcome.failed:
        print(outcome.output, flush=True)
    return outcome


def run_all(jobs: list[Job]) -> list[Outcome]:
    with ThreadPoolExecutor(SLOTS) as queue, ThreadPoolExecutor(1) as idle:
        try:
            started = [(idle if job.binary in IDLE_BINARIES else queue).submit(run, job) for job in jobs]
            return [report(future.result()) for future in as_completed(started)]
        finally:
            # After Ctrl-C, which the running tests get too, start no others.
            for pool in (queue, idle):
                pool.shutdown(wait=False, cancel_futures=True)


def retry(outcome: Outcome, notes: list[str]) -> Outcome:
    """Runs a failed test again, alone, if retries.txt allows it."""
    reason = first_words(TESTS / "retries.txt").get(outcome.job.test)
    if not outcome.failed or not reason:
        return outcome
    again = report(run(outcome.job))
    if not again.failed:
        notes.append(f"FLAKY (passed only on retry): {outcome.job.test}: {reason}")
    return again


def store_durations(outcomes: list[Outcome]) -> None:
    lines = [f"{outcome.seconds:.0f} {outcome.job.name}" for outcome in outcomes if outcome.seconds >= LONG_SECONDS]
    DURATIONS.write_text("\n".join([DURATIONS.read_text().splitlines()[0], *lines, ""]))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--compat", action="store_true", help="run the tests in compat/tests.txt")
    parser.add_argument("--steps", type=Path, help="a file with the durations of earlier steps, for the summary")
    parser.add_argument("names", nargs="*", help="run only the tests whose names contain one of these")
    arguments = parser.parse_args()

    began = time.monotonic()
    notes: list[str] = []
    outcomes = [retry(outcome, notes) for outcome in run_all(plan(arguments.names, arguments.compat))]
    outcomes.sort(key=lambda outcome: -outcome.seconds)
    if os.environ.get("BERTH_UPDATE_DURATIONS") and not arguments.names and not arguments.compat:
        store_durations(outcomes)

    print("\n== the slowest jobs")
    for outcome in [outcome for outcome in outcomes if outcome.job.binary not in IDLE_BINARIES][:20]:
        print(f"{outcome.seconds:7.1f} s  {outcome.job.name}")
    print("\n== steps")
    print(arguments.steps.read_text() if arguments.steps else "", end="")
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    print(f"{time.monotonic() - began:7.0f} s  tests ({usage.ru_utime + usage.ru_stime:.0f} s of CPU time in their own processes)\n")
    skipped = [line for outcome in outcomes for line in outcome.skipped]
    print(*notes, *sorted(set(skipped)), sep="\n", flush=True)
    failures = "".join(outcome.output for outcome in outcomes if outcome.failed)
    subprocess.run(["awk", "-f", TESTS / "failures.awk"], input=failures, text=True, check=True)
    passed, failed = sum(outcome.passed for outcome in outcomes), sum(outcome.failed for outcome in outcomes)
    print(f"{passed} passed, {failed} failed, {len(skipped)} skipped")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
