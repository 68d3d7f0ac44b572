"""Unpacks the wheel and builds the Go driver in WORK, for faults.py. Checks that `go get` finds the module under a publisher's name."""

import os
import shutil
import subprocess
from pathlib import Path

HERE, WORK = Path(__file__).resolve().parent, Path(os.environ["WORK"])
SOURCE, MODULE = HERE.parents[3], "example.test/Team/berth"


def run(*words, folder=".", **variables):
    return subprocess.run(words, cwd=WORK / folder, env=os.environ | variables, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


run(SOURCE / "tools/clients.sh", WORK, BERTH_GO_MODULE=MODULE)
shutil.unpack_archive(next(WORK.glob("*.whl")), WORK / "python", "zip")

shutil.copytree(HERE / "driver", WORK / "driver")
for name in ("go.mod", "go.sum"):
    shutil.copy(SOURCE / "deploy/examples/grpc/go" / name, WORK / "driver")
shutil.unpack_archive(next(WORK.glob("berth-go-*")), WORK / "driver")
# With -trimpath, Go's cache also serves a build in another folder.
run("go", "build", "-mod=mod", "-trimpath", "-o", "driver", ".", folder="driver")
assert not run("gofmt", "-l", SOURCE / "client/go", HERE / "driver")

(WORK / "user").mkdir()
(WORK / "user/main.go").write_text((HERE / "driver/main.go").read_text().replace('"berth', f'"{MODULE}'))
# A cache of its own, because the shared one would keep this version's first content. That one supplies the other modules.
proxies = f"file://{WORK}/go,file://{run('go', 'env', 'GOMODCACHE')}/cache/download,{run('go', 'env', 'GOPROXY')}"
variables = {"GOPROXY": proxies, "GOSUMDB": "off", "GOMODCACHE": str(WORK / "modules"), "GOFLAGS": "-modcacherw"}
for words in (["mod", "init", "user"], ["get", MODULE]):
    run("go", *words, folder="user", **variables)
assert f"{MODULE}/exceptions" in run("go", "list", "-deps", ".", folder="user", **variables).split()
