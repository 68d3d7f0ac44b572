#!/usr/bin/env bash
# Checks that the CLI compiles for macOS. Linking it needs Apple's SDK, so only the release workflow does that.
set -euo pipefail
cd "$(dirname "$0")/../.."
if tools/cross.sh macos true; then
    tools/cross.sh macos cargo check --locked --package berth
else
    echo "skipped: Zig, or Rust's library for macOS, could not be installed" | tee --append "${BERTH_SKIP_LIST:-/dev/null}"
fi
