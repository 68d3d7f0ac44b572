#!/usr/bin/env bash
# Builds the Python wheel and the Go module, with their generated stubs. It needs python3-venv and Go.
#   [BERTH_GO_MODULE=PATH] clients.sh FOLDER    With PATH, FOLDER/go is a GOPROXY that has the module under that name.
set -euo pipefail
[ $# = 1 ] || { sed -n '2,3p' "$0" >&2; exit 2; }
command -v go >/dev/null || { echo "clients: the Go module needs \`go\` in PATH" >&2; exit 1; }
mkdir -p "$1"
FOLDER=$(realpath "$1")
cd "$(dirname "$0")/.."
VERSION=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)
VENV=$(tools/venv.sh grpc-clients client/python/requirements.txt)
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
python -m grpc_tools.protoc -I "$WORK/python" --python_out="$WORK/python" --mypy_out="quiet:$WORK/python" berth/_status.proto
python tools/client_exceptions.py "$WORK/python/berth/exceptions.py" "$WORK/berth-go/exceptions/exceptions.go"

find "$WORK/python/berth" -type d -exec touch {}/__init__.py \;
sed -i "s/^version = .*/version = \"$VERSION\"/" "$WORK/python/pyproject.toml"
python -m flit_core.wheel --outdir "$FOLDER" "$WORK/python" >&2
# `berth install` would take a .tar.gz in the folder of a release for a package.
python -m zipfile --create "$FOLDER/berth-go-$VERSION.zip" "$WORK/berth-go"

[ -n "${BERTH_GO_MODULE:-}" ] || exit 0
[[ $BERTH_GO_MODULE =~ ^[a-z0-9-]+(\.[a-z0-9-]+)+(/[A-Za-z0-9._-]+)*$ ]] || { echo "clients: BERTH_GO_MODULE must be HOST/PATH" >&2; exit 2; }
MODULE=$WORK/$BERTH_GO_MODULE@v$VERSION
mkdir -p "${MODULE%/*}"
mv "$WORK/berth-go" "$MODULE"
go -C "$MODULE" mod edit -module "$BERTH_GO_MODULE"
find "$MODULE" -name '*.go' -exec sed -i -E "s#^(\t(\w+ )?\")berth((/[a-z0-9]+)+\")\$#\1$BERTH_GO_MODULE\3#" {} +
# A proxy spells a capital letter as ! and the small one.
VERSIONS=$FOLDER/go/$(sed -E 's/([A-Z])/!\L\1/g' <<<"$BERTH_GO_MODULE")/@v
mkdir -p "$VERSIONS"
cp "$MODULE/go.mod" "$VERSIONS/v$VERSION.mod"
echo "{\"Version\": \"v$VERSION\"}" >"$VERSIONS/v$VERSION.info"
echo "v$VERSION" >"$VERSIONS/list"
(cd "$WORK" && find "$BERTH_GO_MODULE@v$VERSION" -type f | python -c '
import sys, zipfile
with zipfile.ZipFile(sys.argv[1], "w", zipfile.ZIP_DEFLATED) as archive:
    for name in sys.stdin.read().splitlines():
        archive.write(name)' "$VERSIONS/v$VERSION.zip")
