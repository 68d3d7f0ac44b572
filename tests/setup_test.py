"""Tests set-up and skipping with stubs for apt, sudo, Docker and Rust. compat/bare-machine.sh uses the real ones."""

import os
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
REAL = "bash cat cc as cut dirname env flock grep make mkdir mktemp paste realpath rm sort tee timeout true"


class Setup(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.folder)
        for name in REAL.split():
            os.symlink(shutil.which(name) or name, self.folder / name)
        for name in ("cargo", "ip", "iptables", "nft", "curl", "docker"):
            self.stub(name, "")
        self.stub("id", "echo 0")
        self.stub("apt-cache", "echo Package")
        self.stub("apt-get", 'echo "apt-get $*" >&2')

    def stub(self, name: str, line: str) -> None:
        path = self.folder / name
        path.unlink(missing_ok=True)
        path.write_text(f"#!/bin/sh\n{line}\n")
        path.chmod(0o755)

    def shell(self, line: str, status: int = 0) -> str:
        environment = {"PATH": str(self.folder), "BERTH_CACHE": str(self.folder / "cache")}
        result = subprocess.run(["/bin/sh", "-c", line], cwd=ROOT, env=environment, input="", capture_output=True, text=True)
        self.assertEqual(result.returncode, status, result.stdout + result.stderr)
        return result.stdout + result.stderr

    def test_a_complete_machine_is_left_alone(self) -> None:
        self.assertEqual(self.shell("tools/setup.sh"), "")

    def test_apt_may_remove_nothing(self) -> None:
        (self.folder / "curl").unlink()
        self.assertRegex(self.shell("tools/setup.sh", 1), r"apt-get install .*--no-remove .* curl\n.*missing curl")

    def test_compiling_needs_no_engine(self) -> None:
        self.stub("docker", "echo docker was called >&2; exit 1")
        self.assertEqual(self.shell("tools/setup.sh build"), "")
        commands = self.shell("make --dry-run build lint doc package fuzz")
        self.assertEqual(re.findall(r"tools/setup.*", commands), ["tools/setup.sh build"])

    def test_the_workflows_name_existing_targets(self) -> None:
        text = "".join(path.read_text() for path in ROOT.glob(".github/workflows/*.yml"))
        targets = {call.split()[0] for calls in re.findall(r"arguments: \[?([a-z][^\]\n]*)", text) for call in calls.split(",")}
        self.assertLess({"test", "test-slice", "test-seeds", "advisories"}, targets)
        for target in targets:
            self.assertNotIn("Nothing to be done", self.shell(f"make --dry-run {target}"))

    def test_sudo_asks_for_no_password_without_a_terminal(self) -> None:
        self.stub("id", "echo 1000")
        self.stub("sudo", 'case $1 in -n*) echo "a password is required" >&2; exit 1 ;; esac')
        self.assertEqual(self.shell("tools/root.sh true", 1), "")

    def test_the_engine_of_a_docker_context_is_used_and_never_replaced(self) -> None:
        self.stub("docker", 'case $* in *Endpoints*) echo unix:///desktop.sock ;; context*) echo desktop ;; *) exit 1 ;; esac')
        self.assertIn("context 'desktop' does not respond", self.shell("tools/setup.sh", 1))
        self.assertIn("DOCKER_HOST=unix:///desktop.sock", self.shell("tools/with-engine.sh env"))

    def test_only_the_pinned_version_on_path_is_used(self) -> None:
        for version, status in (("0.11.0", 0), ("v0.11.0", 0), ("0.10.0", 1), ("10.11.0", 1), ("0.11.0.1", 1)):
            self.stub("linter", f"echo version: {version}")
            self.shell("tools/conda-program.sh linter=0.11.0 linter", status)

    def test_missing_linters_reach_the_summary_and_fail_only_in_ci(self) -> None:
        self.stub("rustc", "echo rustc 1.0.0")
        self.stub("git", "")
        self.stub("sha256sum", "")
        # Prints the file of --skips, and cannot create a virtual environment.
        self.stub("python3", '[ "$4" = --skips ] && cat "$5"')
        summary = self.shell("BERTH_CACHE= CARGO_TARGET_DIR=$PATH tests/run.sh 2>/dev/null")
        skipped = ["clippy-driver", "rustfmt", "ruff", "shellcheck", "actionlint", "cargo-deny", "ESLint"]
        self.assertEqual(re.findall(r"skipped: (\S+)", summary), skipped)
        for script in ("run", "lint", "schema_test", "release_test", "training_test"):
            self.assertIn("CI may skip nothing", self.shell(f"CI=true tests/{script}.sh", 1))


if __name__ == "__main__":
    unittest.main()
