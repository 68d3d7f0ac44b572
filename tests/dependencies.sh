#!/usr/bin/env bash
# Compiled dependencies that clones have in common, in the folder BERTH_CACHE; without that variable there is nothing to do.
#   dependencies.sh restore   gives them to a clone that has compiled nothing yet
#   dependencies.sh keep      keeps those of this clone, if there are none
# Only what comes from the registry is kept, which no change of the source reaches, and copies are handed out: clones may
# build at the same time and never see each other's work.
set -euo pipefail
cd "$(dirname "$0")/.."

[ -n "${BERTH_CACHE:-}" ] || exit 0
TARGET=${CARGO_TARGET_DIR:-target}/debug
# Whatever decides what cargo would compile.
KEY=$({ rustc -vV; cat Cargo.lock Cargo.toml ./*/Cargo.toml {model,controller,crates}/*/Cargo.toml; echo "${RUSTFLAGS:-}"; } | sha256sum | cut -c1-16)
KEPT=$BERTH_CACHE/dependencies/$KEY

# Names below the target folder of what was made from the registry's packages.
files() { find build -mindepth 1 -maxdepth 1 ! -name 'berth*'; }

case ${1:-} in
restore)
    if [ -d "$KEPT" ] && [ ! -d "$TARGET" ]; then
        mkdir -p "$TARGET"
        cp --archive --reflink=auto "$KEPT/." "$TARGET"
    fi
    ;;
keep)
    if [ ! -d "$KEPT" ]; then
        mkdir -p "$BERTH_CACHE/dependencies"
        scratch=$(mktemp -d "$BERTH_CACHE/dependencies/new.XXXXXX")
        (cd "$TARGET" && files | tar --create --files-from -) | tar --extract --directory "$scratch"
        # Those of other versions have had their time.
        find "$BERTH_CACHE/dependencies" -mindepth 1 -maxdepth 1 ! -path "$scratch" -exec rm -rf {} +
        mv --no-target-directory "$scratch" "$KEPT" || rm -rf "$scratch"
    fi
    ;;
*) sed -n '2,6p' "$0"; exit 2 ;;
esac
