#!/usr/bin/env bash
# `static.sh RUSTC ARGUMENT…`: compiles a crate of ours, for cargo. A program is made once more, static and stripped, in the
# folder `static` beside the other. Cargo itself would compile all that it depends on once more for that.
set -euo pipefail
"$@"
[ -n "${CARGO_BIN_NAME:-}" ] || exit 0

again=()
while [ $# != 0 ]; do
    case $1 in
    --out-dir) folder=$(dirname "$2")/static; again+=(--out-dir "$folder"); shift ;;
    # Cargo has heard what it waits for.
    --emit=* | --json=* | --error-format=*) ;;
    *) again+=("$1") ;;
    esac
    shift
done
mkdir -p "$folder"
exec "${again[@]}" --emit="link=$folder/$CARGO_BIN_NAME" -C target-feature=+crt-static -C debuginfo=0 -C strip=symbols
