#!/usr/bin/env bash
# `rustc.sh RUSTC ARGUMENT...`: compiles a crate of the workspace for package.sh. A program gets a static copy in the folder
# `static` beside it.
set -euo pipefail
[ -n "${CARGO_BIN_NAME:-}" ] || exec "$@"

export BERTH_LINKER=cc
previous=
for argument; do
    [ "$previous" != --out-dir ] || export BERTH_STATIC_PROGRAM=${argument%/*}/static/$CARGO_BIN_NAME
    # A cross build names its linker.
    [[ $argument != linker=* ]] || BERTH_LINKER=${argument#linker=}
    previous=$argument
done
exec "$@" -C linker="${0%/*}/both-forms.sh"
