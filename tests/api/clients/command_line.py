"""Runs the `berth` program that BERTH names."""

import os
import subprocess


def berth(line: str, code: int = 0) -> str:
    """Returns both outputs of a command, which must exit with `code`."""
    done = subprocess.run([os.environ["BERTH"], *line.split()], capture_output=True, text=True, check=False)
    assert done.returncode == code, f"berth {line}: {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout + done.stderr
