#!/usr/bin/env bash
# Runs `make ARGUMENTS` in the Debian container of make.yml.
set -euo pipefail
export CARGO_HOME=/opt/cargo RUSTUP_HOME=/opt/rustup PATH=/opt/cargo/bin:/usr/local/go/bin:$PATH:$CONDA/condabin
export CI=true PROPTEST_RNG_SEED=1
# Debian's Python is older than the client library needs.
conda create --yes --quiet --prefix /opt/python --override-channels --channel conda-forge python=3.15
PATH=/opt/python/bin:$PATH
git config --global --add safe.directory "$PWD"
if [[ $ARGUMENTS == *TIER=release* ]]; then
    apt-get update
    apt-get install -y --no-remove --no-install-recommends qemu-system-x86 qemu-utils qemu-user-static libc6-arm64-cross \
        libvirt-daemon-system libvirt-clients dnsmasq-base genisoimage grub-pc-bin fdisk
fi
# The programs that release.yml has built.
if [ -d target/built ]; then
    for machine in x86_64 aarch64; do tar -C target/built -xzf "target/built/$machine.tar.gz" --one-top-level; done
    export BERTH_BIN_DIR=$PWD/target/built/x86_64 BERTH_CROSS_BIN_DIR=$PWD/target/built/aarch64
    # A slice can have three tests that each boot several machines, and these hardly advance together.
    export BERTH_TEST_SLOTS=2
fi
read -ra words <<<"$ARGUMENTS"
exec make "${words[@]}"
