"""Tests the list of tiers, and the choice of jobs from it."""

import os
import random
import shutil
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import runner
import tiers
from tiers import Entry

TEXT = """# A comment
quick      3 e2e agents::restart
slow     100 e2e shop::orders

compat   200 script tests/compat/terraform.sh dns
"""


def random_entries(dice):
    kinds = ["e2e test_", "script tests/job_"]
    return [
        Entry(dice.choice(tiers.TIERS), dice.randrange(1, 300), f"{dice.choices(kinds, [9, 1])[0]}{number}")
        for number in range(dice.randrange(400))
    ]


class Tiers(unittest.TestCase):
    def test_a_job_in_no_tier_and_a_missing_job_are_named(self):
        entries = tiers.parse(TEXT)
        self.assertEqual(tiers.objections(entries, ["e2e agents::restart", "e2e shop::orders"], ["terraform.sh", "dns"]), [])
        self.assertEqual(
            tiers.objections(entries, ["e2e agents::restart", "sim"], ["terraform.sh", "cdk.sh"]),
            ["in no tier: cdk.sh", "in no tier: sim", "listed, but does not exist: e2e shop::orders"],
        )

    def test_a_bad_line_is_rejected_with_its_number(self):
        for line in ["later 3 sim", "quick sim", "quick soon sim", "quick -1 sim", "slow 5 e2e shop::orders"]:
            with self.assertRaisesRegex(ValueError, "tiers.txt:6: "):
                tiers.parse(TEXT + line)

    def test_new_durations_change_nothing_else(self):
        self.assertEqual(tiers.with_durations(TEXT, {"e2e shop::orders": 6.2}), TEXT.replace(" 100 ", "   7 "))

    def test_every_sliced_job_is_in_one_slice_of_bounded_length(self):
        for seed in range(100):
            entries = random_entries(random.Random(seed))
            parts = tiers.slices(tiers.parse("".join(f"{entry.tier} {entry.seconds} {entry.job}\n" for entry in entries)))
            sliced = [entry for entry in entries if entry.tier in tiers.SLICED_TIERS]
            self.assertCountEqual([entry for part in parts for entry in part], sliced)
            self.assertLess(max(map(tiers.duration, parts)), 2 * tiers.SLICE_SECONDS)

    def test_a_long_job_gets_a_slice_of_its_own(self):
        long = Entry("upgrade", 5 * tiers.SLICE_SECONDS, "script upgrade.sh")
        self.assertEqual(tiers.slices([*tiers.parse(TEXT), long])[0], [long])


class AllJobs(unittest.TestCase):
    def setUp(self):
        # The runner that started these tests holds the real lock.
        self.folder = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.folder)
        self.addCleanup(mock.patch.stopall)
        mock.patch.object(runner, "TASK_NETWORK_LOCK", self.folder / "lock").start()
        mock.patch.dict(os.environ, BERTH_BIN_DIR="given").start()

    def failures(self, entries):
        jobs = {entry.job: runner.script_job(entry) for entry in entries}
        return sum(outcome.failed for outcome in runner.run_everything(entries, jobs, self.folder / "progress"))

    def test_a_script_runs_beside_the_tests_and_a_build_after_both(self):
        pipe = self.folder / "pipe"
        os.mkfifo(pipe)
        command = f"timeout 60 cat {pipe} && rm {pipe} && echo 'test result: ok. 1 passed; 0 failed; 0 ignored'"
        test = runner.Job("e2e", ("bash", "-c", command), self.folder, "shop::orders")
        scripts = [runner.script_job(Entry("slow", 1, job)) for job in (f"build test ! -e {pipe}", f"script timeout 60 tee {pipe}")]
        self.assertEqual([outcome.passed for outcome in runner.run_slices([*scripts, test], lambda _: None)], [1, 1, 1])

    def test_a_script_holds_the_task_network(self):
        self.assertEqual(self.failures([Entry("slow", 1, f"script ! flock --nonblock {runner.TASK_NETWORK_LOCK} true")]), 0)

    def test_a_job_gets_no_new_cargo_variable(self):
        # The build script of ring watches them, so a job that calls cargo would compile most crates again.
        mock.patch.dict(os.environ, PATH=os.environ["PATH"], clear=True).start()
        self.assertEqual(self.failures([Entry("quick", 1, "script [[ -z ${!CARGO_*} ]]")]), 0)

    def test_only_slow_jobs_get_the_release_programs(self):
        (self.folder / "deploy").mkdir()
        (self.folder / "deploy/package.sh").symlink_to(shutil.which("true"))
        mock.patch.object(runner, "TESTS", self.folder / "tests").start()
        del os.environ["BERTH_BIN_DIR"]
        entries = [Entry("quick", 1, "script [[ -z $BERTH_BIN_DIR ]]"), Entry("slow", 1, "script [[ $BERTH_BIN_DIR == /*/release ]]")]
        self.assertEqual(self.failures(entries), 0)

    def test_only_slow_jobs_get_the_given_programs(self):
        entries = [Entry("quick", 1, "script [[ -z $BERTH_BIN_DIR ]]"), Entry("slow", 1, "script [[ $BERTH_BIN_DIR == given ]]")]
        self.assertEqual(self.failures(entries), 0)

    def test_tests_with_several_machines_have_their_own_queue(self):
        site, other = (runner.Job("e2e", (), self.folder, test) for test in ("install::reboots", "shop::orders"))
        run_queues = mock.patch.object(runner, "run_queues", return_value=[]).start()
        runner.run_slices([site, other], lambda _: None)
        self.assertIn((runner.QUEUES["sites"], [site]), run_queues.call_args_list[0].args[0])

    def test_a_skipped_job_is_not_noted_as_passed(self):
        jobs = ["script true", "script echo skipped >>$BERTH_SKIP_LIST", "script false"]
        self.assertEqual(self.failures([Entry("slow", 1, job) for job in jobs]), 1)
        self.assertEqual((self.folder / "progress").read_text().split()[1:], ["script", "true"])

    def test_a_second_run_repeats_only_what_did_not_pass_and_a_third_starts_again(self):
        log, fixed = self.folder / "log", self.folder / "fixed"
        entries = [
            Entry("quick", 1, f"script echo quick >>{log}"),
            Entry("slow", 1, f"script echo slow >>{log}; test -e {fixed}"),
            Entry("release", 1, f"script echo release >>{log}"),
        ]

        def run():
            log.write_text("")
            failed = self.failures(entries)
            return log.read_text().split(), failed

        self.assertEqual(run(), (["quick", "slow", "release"], 1))
        fixed.touch()
        self.assertEqual(run(), (["slow"], 0))
        self.assertEqual(run(), (["quick", "slow", "release"], 0))


if __name__ == "__main__":
    unittest.main(buffer=True)
