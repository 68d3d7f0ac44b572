#!/usr/bin/env bash
# Runs `make ARGUMENTS` in the Debian container of make.yml.
set -euo pipefail
export CARGO_HOME=/opt/cargo RUSTUP_HOME=/opt/rustup PATH=/opt/cargo/bin:/usr/local/go/bin:$PATH:$CONDA/condabin
export CI=true PROPTEST_RNG_SEED=1
git config --global --add safe.directory "$PWD"
if [[ $ARGUMENTS == *TIER=release* ]]; then
    apt-get update
    apt-get install -y --no-remove --no-install-recommends qemu-system-x86 qemu-utils qemu-user-static libc6-arm64-cross \
        libvirt-daemon-system libvirt-clients dnsmasq-base genisoimage grub-pc-bin fdisk
fi
read -ra words <<<"$ARGUMENTS"
exec make "${words[@]}"
