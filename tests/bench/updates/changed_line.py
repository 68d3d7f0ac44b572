"""`changed_line.py ROUND ADDRESS PROGRAM...`: changes one line of three services that share a build on a base of 1 GB.

Round 0 builds the base and deploys the first version. It prints the figures as a JSON object.
"""

import json
import os
import subprocess
import sys
import time
import urllib.request
from contextlib import suppress
from pathlib import Path

ROUND, ADDRESS, *PROGRAM = sys.argv[1:]
FOLDER = Path("/var/tmp/changed-line")
PORTS = (8001, 8002, 8003)
TIMEOUT_SECONDS = 900
UP = [*PROGRAM, "up", "--build", "--detach"]
# Random text compresses to three quarters of its size.
BUILD_BASE = """
mkdir base; head -c 750000000 /dev/urandom | base64 >base/libraries
printf 'FROM berth-shop:1\\nCOPY libraries /\\n' >base/Dockerfile
docker build --quiet --tag base:1 base; rm -r base
"""
DOCKERFILE = """FROM base:1
COPY index.html /www/
CMD ["python3", "-m", "http.server", "--directory", "/www", "8000"]
"""


def seconds_of(command: list[str]) -> float:
    began = time.monotonic()
    subprocess.run(command, check=True, stdout=sys.stderr)
    return time.monotonic() - began


def is_served(port: int) -> bool:
    with suppress(OSError), urllib.request.urlopen(f"http://{ADDRESS}:{port}/", timeout=1) as response:
        return bool(response.read().decode() == ROUND)
    return False


def deploy() -> float:
    """Returns the time until every service has responded with the new line."""
    Path("index.html").write_text(ROUND)
    os.sync()
    began = time.monotonic()
    with subprocess.Popen(UP, stdout=sys.stderr) as up:
        for port in PORTS:
            while not is_served(port):
                if up.poll() or time.monotonic() - began > TIMEOUT_SECONDS:
                    sys.exit(f"port {port} does not serve round {ROUND}")
                time.sleep(0.03)
        return time.monotonic() - began


def prepare() -> None:
    subprocess.run(["bash", "-e", "-c", BUILD_BASE], check=True, stdout=sys.stderr)
    Path("Dockerfile").write_text(DOCKERFILE)
    services = {f"web{port}": {"build": ".", "init": True, "restart": "always", "ports": [f"{port}:8000"]} for port in PORTS}
    Path("compose.yaml").write_text(json.dumps({"services": services}))


def until_settled() -> None:
    """Lets the old containers go, so that they disturb neither the next figure nor the other contender."""
    while subprocess.check_output(["docker", "ps", "--no-trunc"], text=True).count("http.server") > len(PORTS):
        time.sleep(0.5)


FOLDER.mkdir(exist_ok=True)
os.chdir(FOLDER)
# Without Buildx, Docker Compose builds only if it is told to use the legacy builder.
if subprocess.run(["docker", "buildx", "version"], check=False, capture_output=True).returncode:
    os.environ["DOCKER_BUILDKIT"] = "0"

if ROUND == "0":
    prepare()
    figures = {"first deployment, s": deploy()}
else:
    figures = {"until served, s": deploy()}
until_settled()
if ROUND != "0":
    figures["unchanged up --build, s"] = seconds_of(UP)
    figures["cached docker build, s"] = seconds_of(["docker", "build", "."])
print(json.dumps(figures))
