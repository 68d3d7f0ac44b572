#!/usr/bin/env bash
# `rustc.sh RUSTC ARGUMENT...`: compiles a crate of the workspace for package.sh. A program gets a static copy in the folder
# `static` beside it.
set -euo pipefail
case ${CARGO_BIN_NAME:-} in
# Cargo has one LTO setting for all programs. With ThinLTO, the proxy needs more CPU for each request (ADR 24).
berth-proxy) set -- "$@" -C lto=fat ;;
berth | berth-controller | berth-agent) ;;
*) exec "$@" ;;
esac

export BERTH_LINKER=cc
previous=
for argument; do
    [ "$previous" != --out-dir ] || export BERTH_STATIC_PROGRAM=${argument%/*}/static/$CARGO_BIN_NAME
    # A cross build names its linker.
    [[ $argument != linker=* ]] || BERTH_LINKER=${argument#linker=}
    previous=$argument
done
exec "$@" -C linker="${0%/*}/both-forms.sh"
