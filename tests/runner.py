"""Runs the jobs of tiers.txt: compiled tests from one queue, longest first, and then scripts. Called by run.sh.

The last line is `N passed, N failed, N skipped`.
"""

import argparse
import contextlib
import json
import os
import random
import re
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, as_completed
from dataclasses import dataclass, replace
from pathlib import Path

import subjects
import tiers
from tiers import BUILD, SCRIPT, TESTS, Entry

TARGET = TESTS.parent / os.environ.get("CARGO_TARGET_DIR", "target")
# The last slice that passed in this machine's rotation.
LAST_SLICE = Path(os.environ.get("BERTH_CACHE") or TARGET, "last-slice")
CORES = len(os.sched_getaffinity(0))
SLOTS = int(os.environ.get("BERTH_TEST_SLOTS", tiers.SLOTS))
# Each test of these binaries is a job of its own. Any other binary is one job.
CLUSTER_BINARIES = {"api", "e2e"}
# These use no real time, so they run at idle priority, on whatever CPU time the other tests leave.
IDLE_BINARIES = {"berth_planners", "berth_scheduler", "berth_state", "berth_types", "berth_validation", "footprint", "sim", "simulation"}
# These tests boot several machines with systemd. Three of them at once spend two cores on heartbeats, and hardly advance.
SITE_TESTS = ("build::only_changes", "compose_commands::", "doctor::", "install::", "operator::")
# How many seeds `--seeds` gives each simulation of a binary. The scheduler's are quick, and whole controllers have many scenarios.
SEED_COUNTS = {"sim": 200, "simulation": 3}
DEFAULT_SEED_COUNT = 10
# What `--all` runs at once.
QUEUES = {"sites": max(1, SLOTS // 2), "tests": SLOTS - SLOTS // 2, SCRIPT: 1}
# In CI, nobody is there to interrupt a test that hangs.
TIMEOUT_SECONDS = 3600 if os.environ.get("CI") else None
# Only one cluster can own the host's task network. `lock_task_network` in e2e/demo.rs locks this file too.
TASK_NETWORK_LOCK = Path(tempfile.gettempdir(), "berth-test-locks", "task-network")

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

    @property
    def is_script(self) -> bool:
        return self.binary in (SCRIPT, BUILD)


@dataclass
class Outcome:
    job: Job
    output: str
    seconds: float
    passed: int
    failed: int
    skipped: list[str]
    note: str = ""


def first_words(path: Path) -> dict[str, str]:
    """Reads a list with comments, and maps the first word of each line to the rest."""
    lines = (line.partition(" ") for line in path.read_text().splitlines() if line and not line.startswith("#"))
    return {first: rest.strip() for first, _, rest in lines}


def git(*arguments: str) -> str:
    return subprocess.run(["git", "-C", TESTS, *arguments], check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def binaries(target: str | None) -> Iterable[Job]:
    build = ["cargo", "test", "--locked", "--workspace", "--no-run", "--quiet", "--message-format=json-render-diagnostics"]
    build += ["--test", target] if target else ["--tests"]
    for line in subprocess.run(build, check=True, stdout=subprocess.PIPE, text=True).stdout.splitlines():
        artifact = json.loads(line)
        if artifact.get("executable") and artifact["profile"]["test"]:
            yield Job(artifact["target"]["name"], (artifact["executable"],), Path(artifact["manifest_path"]).parent)


def compiled_jobs(target: str | None, filters: list[str]) -> Iterable[Job]:
    for binary in binaries(target):
        listed = subprocess.run([*binary.command, "--list", *filters], check=True, stdout=subprocess.PIPE, text=True).stdout
        tests = re.findall(r"^(\S+): test$", listed, re.MULTILINE)
        if binary.binary in CLUSTER_BINARIES:
            yield from (Job(binary.binary, (*binary.command, "--exact", test), binary.directory, test) for test in tests)
        elif tests:
            yield Job(binary.binary, (*binary.command, *filters), binary.directory)


def script_job(entry: Entry) -> Job:
    kind, command = entry.job.split(" ", 1)
    # All users of the machine share these locks, as in src/harness/lock.rs.
    with contextlib.suppress(FileExistsError):
        TASK_NETWORK_LOCK.parent.mkdir()
        TASK_NETWORK_LOCK.parent.chmod(0o777)
    with contextlib.suppress(FileExistsError):
        TASK_NETWORK_LOCK.touch(exist_ok=False)
        TASK_NETWORK_LOCK.chmod(0o644)
    # A timeout kills flock, and setpriv passes that on to the script.
    locked = ("flock", "--close", str(TASK_NETWORK_LOCK), "setpriv", "--pdeathsig", "KILL")
    return Job(kind, (*locked, "bash", "-c", command), TESTS.parent, command)


def all_jobs(entries: list[Entry]) -> dict[str, Job]:
    """Returns the job of each entry by its name. Exits unless the entries are exactly the tests that exist."""
    compiled = list(compiled_jobs(None, []))
    jobs = {job.name: job for job in compiled}
    objections = tiers.objections(entries, jobs, tiers.scripts()) + tiers.slice_objections(entries)
    objections += [f"two test binaries are called {job.name}" for job in compiled if jobs[job.name] is not job]
    if objections:
        print("tests/tiers.txt must list every test:", *objections, sep="\n  ")
        print("0 passed, 1 failed, 0 skipped")
        sys.exit(1)
    return jobs | {entry.job: script_job(entry) for entry in entries if entry.is_script}


def longest_first(entries: Iterable[Entry], jobs: dict[str, Job]) -> list[Job]:
    return [jobs[entry.job] for entry in sorted(entries, key=lambda entry: -entry.seconds)]


def run(job: Job) -> Outcome:
    is_idle = job.binary in IDLE_BINARIES
    command = [*(["chrt", "--idle", "0"] if is_idle else []), *job.command]
    # Not a pipe: a process that a test leaves behind would keep it open.
    with tempfile.TemporaryFile("w+", errors="replace") as log, tempfile.NamedTemporaryFile("r") as skips:
        threads = str(max(CORES, 2) if is_idle else 2)
        environment = {"RUST_TEST_THREADS": threads, **os.environ, "BERTH_SKIP_LIST": skips.name}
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
    # A script counts as one test, and its exit status is the result.
    results = [(1, 0, 0)] * (status == 0) if job.is_script else RESULT.findall(output)
    passed, failed, ignored = map(int, results[-1]) if results else (0, 0, 0)
    # A binary that crashes or exits early reports no failed test.
    if failed == 0 and (status != 0 or not results):
        failed = 1
        output += f"\n---- {job.name.replace(' ', '_')} stdout ----\nthread main panicked at exit: status {status}\n{output[-2000:]}\nfailures:\n"
    # A test that skips itself returns normally, so it was counted as passed.
    return Outcome(job, output, seconds, max(0, passed - len(skipped)), failed, skipped + [f"ignored: a test of {job.name}"] * ignored)


def report(outcome: Outcome) -> Outcome:
    verdict = "FAILED" if outcome.failed else "skipped" if not outcome.passed else "ok"
    count = "" if outcome.job.test else f" ({outcome.passed + outcome.failed} tests)"
    print(f"{outcome.seconds:7.1f} s  {verdict:7} {outcome.job.name}{count}", flush=True)
    if outcome.failed:
        print(outcome.output, flush=True)
    return outcome


def run_queues(queues: list[tuple[int, list[Job]]], on_outcome: Callable[[Outcome], None], later: Sequence[Job] = ()) -> list[Outcome]:
    """Runs the queues beside each other. Each is a number of slots, and jobs that start in their order.

    The `later` jobs get the slots of the first queue once all of its jobs have ended.
    """
    outcomes, failed = [], []

    def finish(outcome: Outcome) -> None:
        outcomes.append(outcome)
        on_outcome(outcome)

    def collect(futures: list[Future[Outcome]]) -> None:
        for future in as_completed(futures):
            outcome = report(future.result())
            (failed.append if outcome.failed else finish)(outcome)

    pools = [ThreadPoolExecutor(slots) for slots, _ in queues]
    try:
        started = [[pool.submit(run, job) for job in jobs] for pool, (_, jobs) in zip(pools, queues, strict=True)]
        if later:
            collect(started[0])
            started[0] = [pools[0].submit(run, job) for job in later]
        collect([future for futures in started for future in futures])
    finally:
        # After Ctrl-C, which the running jobs get too, start no others.
        for pool in pools:
            pool.shutdown(wait=False, cancel_futures=True)
    for outcome in failed:
        finish(retry(outcome))
    return outcomes


def run_all(jobs: list[Job], on_outcome: Callable[[Outcome], None] = lambda _: None) -> list[Outcome]:
    """Runs the tests together, and then each script alone, because the counts of `berth-bench budgets` need a quiet machine.

    Tests on several machines wait for the others: beside unit tests that fill all cores, their controllers cannot keep a leader.
    """
    idle = [job for job in jobs if job.binary in IDLE_BINARIES]
    scripts = [job for job in jobs if job.is_script]
    sites = [job for job in jobs if job.test.startswith(SITE_TESTS)]
    tests = [job for job in jobs if job not in idle + scripts + sites]
    return run_queues([(SLOTS, tests), (1, idle)], on_outcome, later=sites) + run_queues([(1, scripts)], on_outcome)


def run_slices(jobs: list[Job], on_outcome: Callable[[Outcome], None]) -> list[Outcome]:
    """Runs the jobs of many slices, which overlap. Otherwise the longest job of each would leave the other slots empty."""

    def queue(job: Job) -> str:
        return job.binary if job.is_script else "sites" if job.test.startswith(SITE_TESTS) else "tests"

    queues = [(slots, [job for job in jobs if queue(job) == name]) for name, slots in QUEUES.items()]
    return run_queues(queues, on_outcome) + run_all([job for job in jobs if job.binary == BUILD], on_outcome)


def release_programs() -> str:
    """Builds the programs that users get, and returns their folder."""
    if subprocess.run([TESTS.parent / "tools/package.sh", "archive"], check=False).returncode != 0:
        sys.exit("the release programs could not be built; BERTH_BIN_DIR can name a folder of other programs")
    return str(TARGET / "release")


def retry(outcome: Outcome) -> Outcome:
    """Runs a failed test again, alone, if retries.txt allows it."""
    reason = first_words(TESTS / "retries.txt").get(outcome.job.test)
    if not reason:
        return outcome
    again = report(run(outcome.job))
    if not again.failed:
        again.note = f"FLAKY (passed only on retry): {outcome.job.test}: {reason}"
    return again


def run_everything(entries: list[Entry], jobs: dict[str, Job], progress: Path) -> list[Outcome]:
    """Runs all tiers, slice by slice. The file `progress` lists the jobs that have passed, and is deleted once all have."""
    passed = dict(reversed(line.split(" ", 1)) for line in progress.read_text().splitlines()) if progress.exists() else {}
    commit = git("describe", "--always", "--dirty") if (TESTS.parent / ".git").exists() else "unknown"

    def record(outcome: Outcome) -> None:
        # A job that skipped tests runs again, so that the summary of the last run names every test that did not run.
        if not outcome.failed and not outcome.skipped:
            with progress.open("a") as file:
                file.write(f"{commit} {outcome.job.name}\n")

    def left(part: Iterable[Entry]) -> list[Job]:
        return longest_first((entry for entry in part if entry.job not in passed), jobs)

    quick = left(entry for entry in entries if entry.tier == "quick")
    unsliced = [entry for entry in entries if entry.tier != "quick" and not entry.slice]
    slow = [job for part in (*tiers.slices(entries).values(), unsliced) for job in left(part)]
    print(f"{len(quick) + len(slow)} of {len(entries)} jobs are left", flush=True)
    # The budgets of the quick tier are those of this clone's unoptimised programs.
    given_programs = os.environ.pop("BERTH_BIN_DIR", None)
    outcomes = run_all(quick, record)
    if slow:
        os.environ["BERTH_BIN_DIR"] = given_programs or release_programs()
        outcomes += run_slices(slow, record)
    if passed:
        commits = ", ".join(sorted(set(passed.values())))
        print(f"\n{len(passed)} jobs passed in earlier runs, at {commits}. To repeat them, delete {progress}")
    if not any(outcome.failed for outcome in outcomes):
        progress.unlink(missing_ok=True)
    return outcomes


def next_slice(numbers: list[int]) -> int:
    """Nothing in a commit affects this. Without a record the hour decides, so that new machines also take the slices in turn."""
    try:
        last = int(LAST_SLICE.read_text())
    except (FileNotFoundError, ValueError):
        return numbers[int(time.time() // 3600) % len(numbers)]
    return next((number for number in numbers if number > last), numbers[0])


def run_with_slice(entries: list[Entry], jobs: dict[str, Job], others: list[Entry], wanted: str) -> list[Outcome]:
    slices = tiers.slices(entries)
    # Existing scripts ask for the slice of CI by the name `commit`.
    wanted = "next" if wanted == "commit" else wanted
    if wanted not in ("next", *map(str, slices)):
        sys.exit(f"there is no slice {wanted}: give a number from 1 to {max(slices)}, or `next`")
    number = next_slice(list(slices)) if wanted == "next" else int(wanted)
    print(f"with slice {number} of {len(slices)}; `tests/run.sh --slice {number}` repeats it", flush=True)
    outcomes = run_all(longest_first(dict.fromkeys(others + slices[number]), jobs))
    if wanted == "next":
        # A failed run repeats its slice, so that trying again cannot avoid the failure.
        LAST_SLICE.parent.mkdir(parents=True, exist_ok=True)
        LAST_SLICE.write_text(f"{number - 1 if any(outcome.failed for outcome in outcomes) else number}\n")
    return outcomes


def run_seeds(jobs: Iterable[Job], first: int) -> list[Outcome]:
    """Runs every binary that is one job, so that a new simulation or property test cannot be forgotten."""
    seeded = []
    for job in jobs:
        if not job.test:
            variables = (f"BERTH_SEEDS={first}..{first + SEED_COUNTS.get(job.binary, DEFAULT_SEED_COUNT)}", f"PROPTEST_RNG_SEED={first}")
            print(*variables, job.name, flush=True)
            seeded.append(replace(job, command=("env", *variables, *job.command)))
    outcomes = run_all(seeded)
    print(f"\n`make test-seeds SEED={first}` repeats these seeds")
    return outcomes


def run_chosen(arguments: argparse.Namespace, entries: list[Entry]) -> list[Outcome]:
    if arguments.names or arguments.test:
        named = list(compiled_jobs(arguments.test, arguments.names))
        if not named:
            sys.exit(f"no test matches {' '.join(arguments.names)}")
        seconds = {entry.job: entry.seconds for entry in entries}
        return run_all(sorted(named, key=lambda job: -seconds.get(job.name, 0)))
    jobs = all_jobs(entries)
    if arguments.all:
        return run_everything(entries, jobs, TARGET / "test-all.progress")
    if arguments.seeds is not None:
        return run_seeds(longest_first(entries, jobs), arguments.seeds)
    if arguments.changed is not None:
        changed = subjects.changed_since(entries, arguments.changed)
        print(f"{len(changed)} slow jobs have a subject that changed since {arguments.changed}", flush=True)
        return run_slices(longest_first(changed, jobs), lambda _: None)
    tier = arguments.tier or (None if arguments.slice else "quick")
    chosen = [entry for entry in entries if entry.tier == tier]
    return run_with_slice(entries, jobs, chosen, arguments.slice) if arguments.slice else run_all(longest_first(chosen, jobs))


def summarise(outcomes: list[Outcome], steps: str, skipped_steps: list[str], seconds: float) -> None:
    print("\n== the slowest jobs")
    for outcome in [outcome for outcome in outcomes if outcome.job.binary not in IDLE_BINARIES][:20]:
        print(f"{outcome.seconds:7.1f} s  {outcome.job.name}")
    print(f"\n== steps\n{steps}", end="")
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    print(f"{seconds:7.0f} s  tests ({usage.ru_utime + usage.ru_stime:.0f} s of CPU time in their own processes)\n")
    skipped = skipped_steps + [line for outcome in outcomes for line in outcome.skipped]
    left_out = ["== left out", *sorted(set(skipped))] if skipped else []
    print(*(outcome.note for outcome in outcomes if outcome.note), *left_out, sep="\n", flush=True)
    failures = "".join(outcome.output for outcome in outcomes if outcome.failed)
    subprocess.run(["awk", "-f", TESTS / "failures.awk"], input=failures, text=True, check=True)
    passed, failed = sum(outcome.passed for outcome in outcomes), sum(outcome.failed for outcome in outcomes)
    print(f"{passed} passed, {failed} failed, {len(skipped)} skipped")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tier", choices=tiers.TIERS, help="run this tier; without any option, the quick one")
    parser.add_argument("--compat", action="store_const", const="compat", dest="tier", help="short for --tier compat")
    parser.add_argument("--slice", help="run the slice with this number, or `next` for the one after the last that passed here")
    parser.add_argument("--changed", metavar="COMMIT", help="run the slow jobs whose subject has changed since this commit")
    parser.add_argument("--seeds", type=int, nargs="?", const=random.randrange(2**31), help="run the simulations from this seed or a new one")
    parser.add_argument("--all", action="store_true", help="run every job that has not passed since the last complete run")
    parser.add_argument("--test", help="run only tests of this test binary, such as e2e")
    parser.add_argument("--write-durations", action="store_true", help="store the seconds that the jobs took in tiers.txt")
    parser.add_argument("--steps", type=Path, default=os.devnull, help="a file with the durations of earlier steps, for the summary")
    parser.add_argument("--skips", type=Path, default=os.devnull, help="a file with what earlier steps skipped, for the summary")
    parser.add_argument("names", nargs="*", help="run only the tests whose names contain one of these")
    arguments = parser.parse_args()
    try:
        entries = tiers.parse(tiers.LIST.read_text())
    except ValueError as error:
        sys.exit(str(error))

    began = time.monotonic()
    outcomes = sorted(run_chosen(arguments, entries), key=lambda outcome: -outcome.seconds)
    if arguments.write_durations:
        complete = [outcome for outcome in outcomes if not outcome.failed and not outcome.skipped]
        # A name selects only some tests of a binary that is one job.
        seconds = {outcome.job.name: outcome.seconds for outcome in complete if outcome.job.test or not arguments.names}
        tiers.LIST.write_text(tiers.with_durations(tiers.LIST.read_text(), seconds))
    summarise(outcomes, arguments.steps.read_text(), arguments.skips.read_text().splitlines(), time.monotonic() - began)
    return 1 if any(outcome.failed for outcome in outcomes) else 0


if __name__ == "__main__":
    sys.exit(main())
