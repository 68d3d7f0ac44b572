#!/usr/bin/env bash
# Installs pinned Python packages into a virtual environment in the build cache, and prints its directory:
#   venv.sh NAME REQUIREMENTS...    (paths relative to the repository)
set -euo pipefail
[ $# -ge 2 ] || { sed -n '2,3p' "$0" >&2; exit 2; }
cd "$(dirname "$0")/.."
FOLDER=$(realpath -m "${BERTH_CACHE:-${CARGO_TARGET_DIR:-target}}/$1")
shift

mkdir -p "$(dirname "$FOLDER")"
exec 9>"$FOLDER.lock"
flock 9
if ! cat "$@" | cmp -s - "$FOLDER/installed"; then
    python3 -m venv --clear "$FOLDER" >&2
    "$FOLDER/bin/pip" install --quiet --no-compile --disable-pip-version-check "${@/#/--requirement=}" >&2
    # Written last, so that an interrupted installation is repeated.
    cat "$@" >"$FOLDER/installed"
fi
echo "$FOLDER"
