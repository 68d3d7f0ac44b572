"""Builds the gRPC examples in WORK, from a wheel, a module folder and a dependency by path."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

SOURCE, WORK = Path(__file__).resolve().parents[3], Path(os.environ["WORK"])


def run(*words, folder=".", **variables):
    environment = {name: value for name, value in os.environ.items() if "RUSTC" not in name} | variables
    return subprocess.run(words, cwd=WORK / folder, env=environment, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


shutil.copytree(SOURCE / "deploy/examples/grpc", WORK, dirs_exist_ok=True)
for example in ("python/create_service.py", "python/project.py", "go/main.go", "go/project/main.go", "rust/src/main.rs"):
    assert len((WORK / example).read_text().splitlines()) < 60, example
run(SOURCE / "tools/clients.sh", WORK)

run(sys.executable, "-m", "venv", "venv")
run("venv/bin/pip", "install", f"{next(WORK.glob('*.whl'))}[types]")
mypy = run(SOURCE / "tools/venv.sh", "python-linters", "tests/lint/requirements.txt") + "/bin/mypy"
(WORK / "wrong.py").write_text("from berth.ecs.v1.service_pb2 import Service\nService(desired_count='two')  # type: ignore[arg-type]\n")
subprocess.run([mypy, "--strict", "--python-executable", "venv/bin/python", "python", "wrong.py"], cwd=WORK, check=True)

shutil.unpack_archive(next(WORK.glob("berth-go-*")), WORK / "go")
run("go", "build", "-mod=mod", "-o", "example", ".", folder="go")
run("go", "build", "-o", "project/example", "./project", folder="go")
run("go", "vet", "./...", "berth", folder="go")
assert not run("gofmt", "-l", SOURCE / "client/go", "go/main.go", "go/project")

manifest = WORK / "rust/Cargo.toml"
manifest.write_text(manifest.read_text().replace("../../../..", str(SOURCE)))
for name in ("Cargo.lock", "rust-toolchain.toml"):
    shutil.copy(SOURCE / name, WORK / "rust")
target = Path(os.environ.get("BERTH_CACHE", WORK)) / "rust-example"
run("cargo", "build", "--quiet", folder="rust", CARGO_TARGET_DIR=str(target), CARGO_PROFILE_DEV_DEBUG="none", CARGO_INCREMENTAL="0")
shutil.copy(target / "debug/example", WORK / "rust")
locked = (WORK / "rust/Cargo.lock").read_text()
assert not [name for name in ("berth-types", "berth-controller", "berth-agent", "berth-proxy", "openraft", "sled", "bollard") if name in locked]
