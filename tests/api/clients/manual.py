"""Runs the manual's examples that are marked `<!-- tested: SUITE -->`, in one shell and with the real programs.

SUITE is `api` or `grpc` (simulated agents) or `traffic` (containers and a proxy, with LISTENER_PORT in place of port 8088).
"""

import os
import pathlib
import re
import shlex
import subprocess
import sys
import tempfile

DOCS = pathlib.Path(__file__).parents[3] / "docs"
BLOCK = re.compile(r"^<!-- tested: ([a-z ]+) -->\n```(sh|python)\n(.*?)^```$", re.M | re.S)
# Other pages use the resources that these create.
FIRST = [DOCS / "aws/clients.md", DOCS / "network/load-balancing.md"]

commands = []
for page in FIRST + sorted(set(DOCS.glob("*/*.md")) - set(FIRST)):
    source = page.read_text()
    blocks = BLOCK.findall(source)
    assert len(blocks) == source.count("<!-- tested"), f"{page.name}: a marker has no sh or python block"
    for suites, language, text in blocks:
        assert set(suites.split()) <= {"api", "grpc", "traffic"}, f"{page.name}: unknown suite in {suites}"
        if os.environ["SUITE"] in suites.split():
            commands.append(text if language == "sh" else shlex.join([sys.executable, "-c", text]))
assert len(commands) >= 3, commands

script = "\n".join(commands).replace("8088", os.environ["LISTENER_PORT"])
path = os.pathsep.join([os.path.dirname(sys.executable), os.environ["BERTH_BIN_DIR"], os.environ["PATH"]])
environment = {**os.environ, "PATH": path, "SOURCE": str(DOCS.parent), "no_proxy": "localhost,127.0.0.1"}
with tempfile.TemporaryDirectory() as folder:
    sys.exit(subprocess.run(["bash", "-euxo", "pipefail", "-c", script], cwd=folder, env=environment, check=False).returncode)
