"""Tests the list of tiers, and the choice of jobs from it."""

import os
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
slow:1      100 e2e shop::orders

compat:2    200 script tests/compat/terraform.sh dns
"""


class Tiers(unittest.TestCase):
    def test_a_job_in_no_tier_and_a_missing_job_are_named(self):
        entries = tiers.parse(TEXT)
        self.assertEqual(tiers.objections(entries, ["e2e agents::restart", "e2e shop::orders"], ["terraform.sh", "dns"]), [])
        self.assertEqual(
            tiers.objections(entries, ["e2e agents::restart", "sim"], ["terraform.sh", "cdk.sh"]),
            ["in no tier: cdk.sh", "in no tier: sim", "listed, but does not exist: e2e shop::orders"],
        )

    def test_a_bad_line_is_rejected_with_its_number(self):
        for line in ["later 3 sim", "quick sim", "quick soon sim", "quick -1 sim", "quick:1 3 sim", "slow:0 3 sim", "slow 5 e2e shop::orders"]:
            with self.assertRaisesRegex(ValueError, "tiers.txt:6: "):
                tiers.parse(TEXT + line)

    def test_new_durations_change_nothing_else(self):
        self.assertEqual(tiers.with_durations(TEXT, {"e2e shop::orders": 6.2}), TEXT.replace(" 100 ", "   7 "))

    def test_a_new_job_is_offered_a_slice_with_room_and_moves_no_other(self):
        entries = tiers.parse(TEXT + "slow 30 e2e short\nslow 900 e2e long")
        self.assertEqual(tiers.slices(entries), tiers.slices(tiers.parse(TEXT)))
        offers = ["in no slice, write slow:1 for: e2e short", "in no slice, write slow:3 for: e2e long"]
        self.assertEqual(tiers.slice_objections(entries), offers)

    def test_only_a_single_job_may_make_a_slice_too_long(self):
        self.assertEqual(tiers.slice_objections(tiers.parse(TEXT + "slow:1 900 e2e long")), [])
        self.assertEqual(tiers.slice_objections(tiers.parse(TEXT + "slow:2 500 e2e long")), ["slice 2 takes 700 s: move a job out of it"])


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

    def test_slices_take_turns_and_a_failed_one_is_repeated(self):
        mock.patch.object(runner, "LAST_SLICE", self.folder / "last").start()
        clock = mock.patch.object(runner.time, "time", side_effect=[0, 3600, 7200]).start()
        self.assertEqual([runner.next_slice([1, 2, 4]) for _ in range(3)], [1, 2, 4])
        clock.side_effect = lambda: 3600
        entries = [Entry("slow", 1, f"script test -e {self.folder}/fixed # {number}", number) for number in (1, 2, 4)]
        jobs = {entry.job: runner.script_job(entry) for entry in entries}

        def run(*wanted):
            return "".join(runner.run_with_slice(entries, jobs, [], name)[0].job.name[-1] for name in wanted)

        self.assertEqual(run("next", "next"), "22")
        (self.folder / "fixed").touch()
        self.assertEqual(run("next", "1", "next", "next"), "2141")

    def test_new_seeds_replace_those_of_ci(self):
        os.environ["PROPTEST_RNG_SEED"] = "1"
        command = ("printenv", "BERTH_SEEDS", "PROPTEST_RNG_SEED")
        jobs = [runner.Job("berth_new", command, self.folder), runner.Job("e2e", command, self.folder, "shop::orders")]
        self.assertEqual([outcome.output.split()[:2] for outcome in runner.run_seeds(jobs, 70)], [["70..80", "70"]])

    def test_a_script_holds_the_task_network(self):
        self.assertEqual(self.failures([Entry("slow", 1, f"script ! flock --nonblock {runner.TASK_NETWORK_LOCK} true")]), 0)

    def test_a_job_gets_no_new_cargo_variable(self):
        # The build script of ring watches them, so a job that calls cargo would compile most crates again.
        mock.patch.dict(os.environ, PATH=os.environ["PATH"], clear=True).start()
        self.assertEqual(self.failures([Entry("quick", 1, "script [[ -z ${!CARGO_*} ]]")]), 0)

    def test_only_slow_jobs_get_the_release_programs(self):
        (self.folder / "tools").mkdir()
        (self.folder / "tools/package.sh").symlink_to(shutil.which("true"))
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

    def test_machines_boot_only_after_the_other_tests_have_ended(self):
        ended, result = self.folder / "ended", "echo 'test result: ok. 1 passed; 0 failed; 0 ignored'"
        site = runner.Job("e2e", ("bash", "-c", f"test -e {ended} && {result}"), self.folder, "install::reboots")
        unit = runner.Job("berth_new", ("bash", "-c", f"touch {ended} && {result}"), self.folder)
        mock.patch.object(runner, "SLOTS", 1).start()
        self.assertEqual([outcome.failed for outcome in runner.run_all([site, unit])], [0, 0])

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
