#!/usr/bin/env bash
# Builds the Python wheel and the Go module, with their generated stubs. It needs python3-venv and Go.
#   clients.sh FOLDER
set -euo pipefail
[ $# = 1 ] || { sed -n '2,3p' "$0" >&2; exit 2; }
command -v go >/dev/null || { echo "clients: the Go module needs \`go\` in PATH" >&2; exit 1; }
mkdir -p "$1"
FOLDER=$(realpath "$1")
cd "$(dirname "$0")/.."
VERSION=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)
VENV=$(deploy/venv.sh grpc-clients client/python/requirements.txt)
WORK=$(mktemp -d)
trap 'rm -rf "$WORK"' EXIT
PATH=$VENV/bin:$WORK/bin:$PATH

cp -r client/python "$WORK/python"
cp -r client/go "$WORK/berth-go"
cp LICENSE "$WORK/python"
cp LICENSE "$WORK/berth-go"
go -C "$WORK/berth-go" build -o "$WORK/bin/" tool
python -m grpc_tools.protoc -I proto --{python,grpc_python}_out="$WORK/python" --{mypy,mypy_grpc}_out="quiet:$WORK/python" \
    --{go,go-grpc}_out="module=berth:$WORK/berth-go" proto/berth/*/*/*.proto

find "$WORK/python/berth" -type d -exec touch {}/__init__.py \;
sed -i "s/^version = .*/version = \"$VERSION\"/" "$WORK/python/pyproject.toml"
python -m flit_core.wheel --outdir "$FOLDER" "$WORK/python" >&2
# `berth install` would take a .tar.gz in the folder of a release for a package.
python -m zipfile --create "$FOLDER/berth-go-$VERSION.zip" "$WORK/berth-go"
