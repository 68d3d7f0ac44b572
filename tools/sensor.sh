#!/usr/bin/env bash
# Compiles the BPF program of Runtime Monitoring. The objects are committed, so that `cargo build` needs no clang.
#   sensor.sh          write the objects and their checksums; needs Debian's clang-14 and llvm-14
#   sensor.sh check    compare the checksums and, if that compiler is installed, the objects with a new compilation
set -euo pipefail
cd "$(dirname "$0")/../agent/src/monitor/bpf"

compile() {
    local architecture
    for architecture in x86_64 aarch64; do
        clang-14 -std=gnu2x -target bpfel -mcpu=v2 -O2 -g -Wall -Werror -nostdinc -fdebug-compilation-dir=. \
            "-DTARGET_$architecture" -c sensor.c -o "$1/$architecture.o"
        llvm-strip-14 --strip-debug "$1/$architecture.o"
    done
}

case ${1:-write} in
write)
    compile .
    sha256sum sensor.c events.h kernel.h x86_64.o aarch64.o >SHA256SUMS
    ;;
check)
    sha256sum --check --quiet SHA256SUMS || { echo "The sensor has changed: run tools/sensor.sh." >&2; exit 1; }
    if command -v llvm-strip-14 >/dev/null && [[ $(clang-14 --version 2>/dev/null) == "Debian clang version 14.0.6"* ]]; then
        fresh=$(mktemp -d)
        trap 'rm -r "$fresh"' EXIT
        compile "$fresh"
        for object in *.o; do cmp "$object" "$fresh/$object"; done
    fi
    ;;
*) echo "usage: sensor.sh [check]" >&2; exit 2 ;;
esac
