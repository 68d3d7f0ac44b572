"""Runs the `run` steps of a workflow for one event, as GitHub's runner would: workflow.py FILE NAME=VALUE...

The pairs are the contexts, such as `github.event_name=push`. Like GitHub, it pastes expressions into scripts unquoted."""

import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

CONTEXTS = dict(pair.split("=", 1) for pair in sys.argv[2:])


def evaluate(expression):
    """Knows the operators that the example uses, without parentheses."""
    for operator, combine in (
        ("||", lambda left, right: left or right),
        ("&&", lambda left, right: left and right),
        ("==", lambda left, right: left == right),
        ("!=", lambda left, right: left != right),
    ):
        if operator in expression:
            return combine(*map(evaluate, expression.split(operator, 1)))
    word = expression.strip()
    if not re.fullmatch(r"'[^']*'|(github|vars|secrets)\.[\w.]+", word):
        sys.exit(f"cannot evaluate {word}")
    return word[1:-1] if word.startswith("'") else CONTEXTS.get(word, "")


def expand(text):
    return re.sub(r"\$\{\{(.*?)\}\}", lambda found: str(evaluate(found[1])), text)


def variables(owner):
    return {name: expand(value) for name, value in owner.get("env", {}).items()}


def is_selected(owner):
    return "if" not in owner or evaluate(owner["if"])


def run(workflow, job, folder):
    paths = folder / "paths"
    paths.touch()
    for step in job["steps"]:
        if "run" not in step or not is_selected(step):
            continue
        # Neither the test's CLI nor its administrator's key is within reach.
        runner = {
            "PATH": ":".join([*paths.read_text().split(), "/usr/local/bin:/usr/bin:/bin"]),
            "HOME": str(folder),
            "RUNNER_TEMP": str(folder),
            "GITHUB_PATH": str(paths),
            "GITHUB_STEP_SUMMARY": "/dev/stdout",
        }
        engine = {name: value for name, value in os.environ.items() if name.startswith("DOCKER_")}
        environment = runner | engine | variables(workflow) | variables(job) | variables(step)
        code = subprocess.run(["bash", "-ec", expand(step["run"])], env=environment, check=False).returncode
        if code:
            sys.exit(code)


def main():
    # The CLI reads YAML, which Python's library does not.
    workflow = json.loads(subprocess.check_output(["berth", "apply", "-f", sys.argv[1], "--print-config"]))
    trigger = workflow["on"][CONTEXTS["github.event_name"]]
    if "types" in trigger and CONTEXTS["github.event.action"] not in trigger["types"]:
        return
    for job in filter(is_selected, workflow["jobs"].values()):
        with tempfile.TemporaryDirectory() as folder:
            run(workflow, job, Path(folder))


main()
