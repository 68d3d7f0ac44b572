#!/usr/bin/env bash
# `rustc.sh RUSTC ARGUMENT...`: compiles a crate of the workspace for package.sh.
# Cargo has one LTO setting for all programs. With ThinLTO, the proxy needs more CPU for each request (docs/design/build-and-tests.md).
[ "${CARGO_BIN_NAME:-}" != berth-proxy ] || exec "$@" -C lto=fat
exec "$@"
