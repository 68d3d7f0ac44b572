#!/usr/bin/env bash
# Fails if an unoptimised program has more machine code than its budget. Compile time follows this size, and generic code
# multiplies it unnoticed. tools/README.md, "Compile time", says how to find the cause.
set -euo pipefail
cd "$(dirname "$0")/.."
PROGRAMS=${CARGO_TARGET_DIR:-target}/debug

if [ "$(uname -m)" != x86_64 ]; then
    echo "skipped: the budgets for code size are for x86-64" | tee --append "${BERTH_SKIP_LIST:-/dev/null}"
    exit
fi

status=0
while read -r program budget_mb; do
    size_mb=$(size --format=sysv "$PROGRAMS/$program" | awk '$1 == ".text" { print int($2 / 1e6) + 1 }')
    echo "$program: $size_mb of $budget_mb MB"
    [ "$size_mb" -le "$budget_mb" ] || { echo "$program has more code than its budget" >&2; status=1; }
done <<'BUDGETS'
berth-controller 148
berth-agent 42
berth 47
berth-proxy 22
BUDGETS
exit "$status"
