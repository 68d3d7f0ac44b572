"""Runs the commands of a guide, and compares what they print with what the guide shows: transcript.py PAGE [SHELL...]

With BERTH_UPDATE=1, it writes the output into the page instead, unless a command has failed.
These comments in the page direct it, in their order:

    <!-- recorded: CLUSTER -->   The next block has `$ command` lines, each followed by its output. CLUSTER is `simulated`,
                                 `containers`, `dev` or `machines`, and guides.rs starts it
    <!-- file: NAME -->          The next block is written to that file
    <!-- unseen: COMMAND -->     A step that the reader does not need, such as waiting

A line `...` stands for any number of lines. A command may fail only if the next one is `echo $?`. Each command has its own
shell, without a terminal, in a folder named `shop`. SHELL runs the commands on another machine, with each in place of `{}`.
"""

import difflib
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
STEP = re.compile(
    r"^<!-- (?P<kind>recorded|file|unseen): (?P<argument>[^\n]*) -->\n"
    r"(?:\n?```\w+\n(?P<block>.*?)^```$)?",
    re.M | re.S,
)
SKIP = "..."
TIMEOUT_SECONDS = 400
# Every command that changes something prints this line. docs/README.md says that the guides leave it out.
PROFILE_NOTE = "Using profile "
# What differs between two runs or two machines. Counts, names, states and all other words must be equal.
MASKS = [
    (r"(?<!\S)(?=\S*[A-Z])[\w-]{21}(?!\S)", "DEPLOYMENT"),
    (r"\bBK[A-Z0-9]{6}\b", "KEY"),
    (r"(:secret:\S+)-[A-Za-z0-9]{6}(?=:|$)", r"\1"),
    (r"\bagent-\d +[abc]\b|\b[abc] +agent-\d", "HOST"),
    (r"(fullest is on|upgrading|upgraded|waiting for) m\d", r"\1 HOST"),
    (r"\d{8}T\d{6}Z", "TIME"),
    (r"\b\d{3,} of \d{3,}\b", "CAPACITY"),
    (r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d(\.\d+)?)?Z?|\b\d\d:\d\d:\d\d\b|\b\d{4}-\d\d-\d\d\b", "TIME"),
    (r"\b\d+\.\d+\.\d+\.\d+:\d{5}\b|\b(?!127\.0\.0\.1\b|0\.0\.0\.0\b)\d+\.\d+\.\d+\.\d+\b", "ADDRESS"),
    (r"\b\d+\.\d+\.\d+( \([\w+-]+\))?", "VERSION"),
    (r"\b[0-9a-f]{8,}(-[0-9a-f]{4,})*\b", "ID"),
    (r"\b\d{5}->", "PORT->"),
    (r"\b\d+(\.\d+)? ?(ms|s|m|h|d)( ?\d+(s|m|h))*\b", "DURATION"),
    (r"\b\d+(\.\d+)? ?([KMGT]iB|B)\b", "SIZE"),
    (r"\b\d+(\.\d+)?%", "SHARE"),
    (r"\s+", " "),
]


def mask(line):
    for pattern, name in MASKS:
        line = re.sub(pattern, name, line)
    return line.strip()


def matches(shown, printed):
    pattern = "".join(r"(?:.*\n)*" if line == SKIP else re.escape(mask(line)) + "\n" for line in shown)
    return re.fullmatch(pattern, "".join(mask(line) + "\n" for line in printed)) is not None


def excerpt(shown, printed):
    """Returns the printed lines that are most like the shown ones, with `...` in the same places."""
    if SKIP not in shown:
        return printed
    parts = [[]]
    for line in shown:
        if line == SKIP:
            parts.append([])
        else:
            parts[-1].append(mask(line))
    first, *middle, last = parts
    result = printed[: len(first)]
    position = len(first)
    end = max(position, len(printed) - len(last))
    for part in middle:
        start = most_alike(part, printed[:end], position)
        position = min(start + len(part), end)
        result += [SKIP, *printed[start:position]]
    return [*result, SKIP, *printed[end:]]


def most_alike(part, printed, earliest):
    def likeness(start):
        lines = map(mask, printed[start : start + len(part)])
        return difflib.SequenceMatcher(None, "\n".join(part), "\n".join(lines), autojunk=False).ratio()

    return max(range(earliest, len(printed)), key=likeness, default=earliest)


class Reader:
    """Follows one page. It goes on after a problem, so that the page's own commands clean up."""

    def __init__(self, home, shell):
        self.shell = shell or ["bash", "-o", "pipefail", "-c", "{}"]
        self.folder = home / "shop"
        self.folder.mkdir()
        self.status = 0
        self.problems = []
        self.environment = {
            **os.environ,
            "HOME": str(home),
            "PATH": os.environ["BERTH_BIN_DIR"] + os.pathsep + os.environ["PATH"],
            "SOURCE": str(ROOT),
            "NO_COLOR": "1",
        }
        # The reader's own paths take the place of the test's.
        self.paths = {os.environ.get("BERTH_HOME"): "~/.config/berth", str(home): "~", "/var/admin": "~"}
        settings = ["silent", "show-error", 'noproxy = "*"']
        if "PROXY_ADDRESS" in os.environ:
            settings.append(f'connect-to = "::{os.environ["PROXY_ADDRESS"]}:"')
        (home / ".curlrc").write_text("\n".join(settings) + "\n")

    def run(self, command, may_fail=False):
        line = f"echo {self.status}" if command == "echo $?" else command
        arguments = [line if word == "{}" else word for word in self.shell]
        # A pipe would stay open for as long as the servers that `berth dev --detach` starts.
        with tempfile.TemporaryFile("w+") as screen:
            self.status = subprocess.call(
                ["timeout", "--foreground", str(TIMEOUT_SECONDS), *arguments],
                cwd=self.folder,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=screen,
                stderr=screen,
            )
            screen.seek(0)
            output = screen.read()
        print(f"$ {command}\n{output}", end="", file=sys.stderr, flush=True)
        if self.status != 0 and not may_fail:
            self.problems.append(f"`{command}` exited with {self.status}")
        for path, name in self.paths.items():
            output = output.replace(path, name) if path else output
        return [line.rstrip() for line in output.rstrip().splitlines() if not line.startswith(PROFILE_NOTE)]

    def record(self, block):
        """Returns the block as it should be, which is unchanged where only masked values differ."""
        entries = [entry.splitlines() for entry in re.split(r"^\$ ", block, flags=re.M)[1:]]
        lines = []
        for index, (command, *shown) in enumerate(entries):
            may_fail = index + 1 < len(entries) and entries[index + 1][0] == "echo $?"
            printed = self.run(command, may_fail)
            if not matches(shown, printed):
                shown = excerpt(shown, printed)
            if any(path in line for line in shown for path in [str(ROOT), tempfile.gettempdir() + "/"]):
                self.problems.append(f"the output of `{command}` names a path of this machine")
            lines += [f"$ {command}", *shown]
        return "".join(line + "\n" for line in lines)

    def follow(self, step):
        if step["kind"] == "unseen":
            self.run(step["argument"])
        elif step["block"] is None:
            self.problems.append(f"no block follows {step[0]}")
        elif step["kind"] == "file":
            (self.folder / step["argument"]).write_text(step["block"])
        else:
            return step[0].replace(step["block"], self.record(step["block"]))
        return step[0]


def main(page, *shell):
    file = ROOT / page
    text = file.read_text()
    if "<!-- recorded: " not in text:
        sys.exit(f"{page} has no recorded block")
    with tempfile.TemporaryDirectory() as home:
        reader = Reader(Path(home), shell)
        updated = STEP.sub(reader.follow, text)
    if os.environ.get("BERTH_UPDATE") == "1" and not reader.problems:
        file.write_text(updated)
    elif updated != text:
        difference = difflib.unified_diff(text.splitlines(), updated.splitlines(), "shown", "printed", lineterm="")
        reader.problems.append("the output has changed. BERTH_UPDATE=1 rewrites the page:\n" + "\n".join(difference))
    if reader.problems:
        sys.exit("\n".join(f"{page}: {problem}" for problem in reader.problems))


if __name__ == "__main__":
    main(*sys.argv[1:])
