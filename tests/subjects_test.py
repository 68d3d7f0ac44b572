"""Tests the choice of slow jobs by changed files, and that subjects.txt is current."""

import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import subjects
import tiers

ENTRIES = tiers.parse("quick 1 e2e backups::opens\nslow 1 e2e backups::restores\nslow 1 api acme::renews\nslow 1 script tests/vm.sh test")
RULES = subjects.parse("backups = backup /docs/backups\nacme tests/vm.sh = services/aws/acm")


class Subjects(unittest.TestCase):
    def test_a_change_chooses_only_the_slow_jobs_of_its_subject(self) -> None:
        for path, chosen in {
            "model/src/backup.rs": [1],
            "model/state/src/backup/apply.rs": [1],
            "docs/backups.md": [1],
            "tests/e2e/backups/databases.rs": [1],
            "tests/api/clients/acme_renewal.py": [2],
            "tests/vm/services.sh": [3],
            "controller/src/services/aws/acm/key.rs": [2, 3],
            "controller/src/services/aws/acme.rs": [],
            "backup/src/tests.rs": [],
            "docs/backup.md": [],
        }.items():
            self.assertEqual(subjects.affected(ENTRIES, RULES, [path]), [ENTRIES[index] for index in chosen], path)

    def test_missing_and_stale_subjects_are_named(self) -> None:
        self.assertEqual(
            subjects.objections(ENTRIES, subjects.parse("backups acme gone = backup moved"), ["backup/src/lib.rs"]),
            ["has no subject: script tests/vm.sh test", "names no slow job: gone", "names no file: moved"],
        )

    def test_the_list_is_current(self) -> None:
        root = tiers.TESTS.parent
        if not (root / ".git").exists():
            self.skipTest("not a Git repository")
        paths = [path for path in subjects.git_paths("ls-files", "--cached", "--others", "--exclude-standard") if (root / path).exists()]
        found = subjects.objections(tiers.parse(tiers.LIST.read_text()), subjects.parse(subjects.LIST.read_text()), paths)
        self.assertFalse(found, "tests/subjects.txt is outdated")

    def test_changed_stored_types_choose_the_upgrade_from_the_last_release(self) -> None:
        last = [entry for entry in tiers.parse(tiers.LIST.read_text()) if "tests/upgrade.sh" in entry.job][-1]
        self.assertEqual(subjects.affected([last], subjects.parse(subjects.LIST.read_text()), ["tests/tidy/stored.lock"]), [last])

    def test_committed_uncommitted_moved_and_new_files_count_as_changed(self) -> None:
        script = """git init -q; git config user.name test; git config user.email test@example.com
            for name in same moved edited; do echo $name >$name; done; git add .; git commit -qnm first --no-gpg-sign
            git mv moved renamed; git commit -qnm second --no-gpg-sign; echo >edited; touch new"""
        with tempfile.TemporaryDirectory() as folder, mock.patch.object(subjects, "TESTS", Path(folder, "tests")):
            subprocess.run(["sh", "-ec", script], cwd=folder, check=True)
            self.assertCountEqual(subjects.changed_paths("HEAD~"), ["moved", "renamed", "edited", "new"])
            with self.assertRaisesRegex(SystemExit, "unknown-commit"):
                subjects.changed_paths("unknown-commit")


if __name__ == "__main__":
    unittest.main()
