"""The release of a Copilot workspace outlives its CLI and the leader, and a rollback deletes nothing."""

import os
import signal
import subprocess
import tempfile
from pathlib import Path

from berth import until
from command_line import berth

PROJECT = "--cluster shop-test compose -p copilot/shop"
API = "name: api\ntype: Backend Service\nimage: {location: 'api:1'}\n"
SECRET = "Resources: {Key: {Type: 'AWS::SecretsManager::Secret', Properties: {Name: only-copy, GenerateSecretString: {}}}}"


def write(name: str, text: str) -> None:
    path = Path("copilot", name)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def output(line: str) -> str:
    """Returns standard output, which is empty while there is no leader."""
    return subprocess.run([os.environ["BERTH"], *line.split()], stdout=subprocess.PIPE, text=True, check=False).stdout


folder = tempfile.TemporaryDirectory()
os.chdir(folder.name)
write(".workspace", "application: shop")
write("environments/test/manifest.yml", "name: test")
write("api/manifest.yml", API)
write("report/manifest.yml", "name: report\ntype: Scheduled Job\nimage: {location: report}\non: {schedule: '@yearly'}")

# Without a host, the stack of the service stays in progress.
hosts = " ".join(output("instance list -o name").split())
berth(f"instance drain {hosts}")
with subprocess.Popen([os.environ["BERTH"], "apply"], stderr=subprocess.PIPE, text=True) as cli:
    assert any("waiting for the stack shop-test-api" in line for line in cli.stderr)
    cli.kill()
os.kill(int(os.environ["LEADER"]), signal.SIGKILL)
until("the hosts are active", lambda: output(f"instance activate {hosts} -o json"))
until("the release succeeds", lambda: "SUCCEEDED" in output(f"{PROJECT} history -o json"))
assert "shop-test-report" in output("--cluster shop-test schedule list")
assert "No changes" in berth("apply")

# A later workload stays, and so does the load balancer that came with it.
write("api/manifest.yml", API.replace("api:1", "api:2"))
write("web/manifest.yml", "name: web\ntype: Load Balanced Web Service\nhttp: {path: /}\nimage: {location: web, port: 80}\ncount: 0")
berth("apply")
assert "api:1 -> api:2" in output(f"{PROJECT} history -o json")
berth(f"{PROJECT} rollback")
assert output("apply --dry-run -o name").split() == ["shop-test-api"]

berth("apply --delete-data")
write("api/addons/key.yml", SECRET)
berth("apply")
assert "would delete data" in berth(f"{PROJECT} rollback", 1)
assert "only-copy" in output("secret list")
