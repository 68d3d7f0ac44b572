#!/usr/bin/env bash
# Installs npm's oidc-provider for the login tests into a folder of the build, and prints that folder. Quick when it is there.
set -euo pipefail
cd "$(dirname "$0")/.."

FOLDER=$(realpath -m "${BERTH_CACHE:-${CARGO_TARGET_DIR:-target}}/oidc-provider")

mkdir -p "$FOLDER"
exec 9>"$FOLDER.lock"
flock 9
if ! cmp -s tests/oidc/package-lock.json "$FOLDER/installed"; then
    cp tests/oidc/package{,-lock}.json "$FOLDER"
    cd "$FOLDER"
    npm ci --ignore-scripts --no-audit --no-fund --loglevel error >&2
    cp package-lock.json installed
fi
echo "$FOLDER"
