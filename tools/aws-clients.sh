#!/usr/bin/env bash
# Installs the AWS CLI and boto3, in the versions that the tests were written against, into a folder of the build, and
# prints that folder. Quick when they are there.
set -euo pipefail
cd "$(dirname "$0")/.."

WANTED=tests/api/clients/requirements.txt
FOLDER=${BERTH_CACHE:-${CARGO_TARGET_DIR:-$PWD/target}}/aws-clients

mkdir -p "$(dirname "$FOLDER")"
# Several test binaries may ask at once; one installs, the others wait for it.
exec 9>"$FOLDER.lock"
flock 9
if ! cat "$WANTED" tools/aws-clients.sh | cmp -s - "$FOLDER/made-from"; then
    rm -rf "$FOLDER"
    python3 -m venv "$FOLDER" >&2
    "$FOLDER/bin/pip" install --quiet --disable-pip-version-check --requirement "$WANTED" >&2
    # They run for seconds, and would spend a quarter of that looking for garbage among the models that they load.
    start='import atexit, gc; gc.set_threshold(1_000_000); atexit.register(gc.freeze)'
    for packages in "$FOLDER"/lib/*/site-packages; do echo "$start" >"$packages/garbage.pth"; done
    # Last: what is half installed is installed again.
    cat "$WANTED" tools/aws-clients.sh >"$FOLDER/made-from"
fi
echo "$FOLDER"
