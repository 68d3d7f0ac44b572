#!/usr/bin/env bash
# Runs the tier TIER in the Debian container of release.yml.
set -euo pipefail
export CARGO_HOME=/opt/cargo RUSTUP_HOME=/opt/rustup PATH=/opt/cargo/bin:/usr/local/go/bin:$PATH:$CONDA/condabin
export CI=true CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=none PROPTEST_RNG_SEED=1
git config --global --add safe.directory "$PWD"
make test-tools
[ "$TIER" != release ] || apt-get install -y --no-install-recommends qemu-system-x86 qemu-utils qemu-user-static libc6-arm64-cross \
    libvirt-daemon-system libvirt-clients dnsmasq-base genisoimage grub-pc-bin fdisk
tests/run.sh --tier "$TIER"
