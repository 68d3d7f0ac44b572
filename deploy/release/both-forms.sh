#!/usr/bin/env bash
# The linker of rustc.sh. It links a program as usual, and makes BERTH_STATIC_PROGRAM from the same object files, static and
# stripped. Asking the compiler for a static program would repeat the program's optimisation, which takes minutes.
set -euo pipefail
"$BERTH_LINKER" "$@"

# These are the arguments in which rustc's own static link differs.
static=()
for argument; do
    case $argument in
    -Wl,-Bdynamic | -lgcc_s) ;;
    -pie) static+=(-static-pie) ;;
    -lc) static+=("-Wl,--start-group" -lc -lgcc_eh -lgcc "-Wl,--end-group") ;;
    *) static+=("$argument") ;;
    esac
done
mkdir -p "${BERTH_STATIC_PROGRAM%/*}"
exec "$BERTH_LINKER" "${static[@]}" -Wl,--strip-all -o "$BERTH_STATIC_PROGRAM"
