#!/usr/bin/env bash
# Installs what is missing beside Rust, and starts a container engine if none answers:
#   setup.sh         what a build and a cluster on this machine need
#   setup.sh tests   and what the tests need
# Safe to repeat, and quick when nothing is missing. Needs root, or sudo, only when something is missing.
set -euo pipefail
cd "$(dirname "$0")"

FOR=${1:-running}

DOCKER_LOG=/var/log/berth-dockerd.log
PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin

say() { printf '%s\n' "setup: $*" >&2; }
die() { say "$*"; exit 1; }

# Runs as root: directly, or through sudo.
root() {
    if [ "$(id -u)" = 0 ]; then "$@"
    elif command -v sudo >/dev/null; then sudo "$@"
    else die "'$*' needs root: run 'make setup' as root, or install sudo"
    fi
}

# `command package`: the package that brings a command.
tools() {
    cat <<'TOOLS'
cc gcc
curl curl
ip iproute2
iptables iptables
nft nftables
docker docker.io
dockerd docker.io
TOOLS
    [ "$FOR" = tests ] || return 0
    cat <<'TOOLS'
git git
faketime faketime
h2load nghttp2-client
jq jq
nsupdate bind9-dnsutils
openssl openssl
restic restic
skopeo skopeo
ssh openssh-client
tc iproute2
musl-gcc musl-tools
nsenter util-linux
setpriv util-linux
flock util-linux
chrt util-linux
ps procps
mmdebstrap mmdebstrap
mold mold
python3 python3
chromium chromium
mkfs.btrfs btrfs-progs
mkfs.xfs xfsprogs
wg wireguard-tools
wireguard-go wireguard-go
TOOLS
}

# Since Debian 13 the client is a package of its own.
package_for() {
    if [ "$1" = docker ] && apt-cache show docker-cli >/dev/null 2>&1; then echo docker-cli; else echo "$2"; fi
}

missing_packages() {
    tools | while read -r command package; do
        command -v "$command" >/dev/null || package_for "$command" "$package"
    done | sort -u
    # Debian's Python comes without what makes a venv.
    [ "$FOR" != tests ] || python3 -c 'import ensurepip' 2>/dev/null || echo python3-venv
    # The tests run sshd without installing it, which would start it on port 22.
    [ "$FOR" != tests ] || [ -e "/usr/lib/$(uname -m)-linux-gnu/libwrap.so.0" ] || ! command -v apt-get >/dev/null || echo libwrap0
    # The test image is one static file, so it is linked against the C library's archive.
    [ -n "$(cc -print-file-name=libc.a 2>/dev/null | grep / || true)" ] || echo libc6-dev
}

install_packages() {
    local missing
    missing=$(missing_packages)
    [ -n "$missing" ] || return 0
    command -v apt-get >/dev/null ||
        die "missing: $(echo $missing). apt is not available: install them manually and run 'make setup' again"
    say "installing $(echo $missing)"
    root apt-get update -qq || say "apt-get update failed; using the existing package lists"
    # Names may have become known only now.
    missing=$(missing_packages)
    root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends $missing >/dev/null ||
        die "apt could not install: $(echo $missing)"
    missing=$(missing_packages)
    [ -z "$missing" ] || die "still missing after the installation: $(echo $missing)"
}

check_rust() {
    command -v cargo >/dev/null || die "cargo is not installed: install Rust from https://rustup.rs and run 'make setup' again"
}

engine_answers() { docker version --format '{{.Server.Version}}' >/dev/null 2>&1; }

# On cgroup v2, processes in the root of a container's cgroup namespace keep it from handing controllers down.
prepare_cgroups() {
    local root=/sys/fs/cgroup pid
    [ -f $root/cgroup.controllers ] && [ -f $root/cgroup.type ] || return 0
    root sh -c '
        cd /sys/fs/cgroup && mkdir -p init
        for pid in $(cat cgroup.procs); do echo "$pid" >init/cgroup.procs 2>/dev/null || :; done
        for controller in $(cat cgroup.controllers); do
            echo "+$controller" >cgroup.subtree_control 2>/dev/null || :
        done'
}

start_engine() {
    if [ -d /run/systemd/system ]; then
        say "starting docker.service"
        root systemctl enable --now docker
    else
        say "starting dockerd, its log is $DOCKER_LOG"
        prepare_cgroups
        # A session of its own and no terminal: it outlives this script and make.
        # It starts its own program anew for every container, which takes half as long again when garbage is collected.
        root setsid --fork sh -c "GOGC=400 exec dockerd --log-level warn >>$DOCKER_LOG 2>&1 </dev/null"
    fi
}

wait_for_engine() {
    local tries
    for tries in $(seq 300); do
        if root docker version >/dev/null 2>&1; then return 0; fi
        sleep 0.2
    done
    root tail -n 20 "$DOCKER_LOG" >&2 || true
    die "no container engine responded within a minute"
}

ensure_engine() {
    if engine_answers; then return 0; fi
    # An engine of somebody else's (DOCKER_HOST) is theirs to start.
    [ -z "${DOCKER_HOST:-}" ] || die "no container engine responds at DOCKER_HOST=$DOCKER_HOST"
    root docker version >/dev/null 2>&1 || start_engine
    wait_for_engine
    engine_answers || die "the engine is running, but $(id -un) has no permission to use it: join the group 'docker' \
(sudo usermod -aG docker $(id -un), then log in again) or work as root"
}

# One that hangs still tells its version.
check_engine() {
    timeout 30 docker info >/dev/null 2>&1 || [ $? != 124 ] ||
        die "the container engine is not responding: 'docker info' timed out after 30 s. Restart it; see docs/operations.md"
}

build_tools_of_tests() {
    ./go-program.sh session-manager-plugin >/dev/null ||
        say "AWS's session-manager-plugin could not be built, which needs Go: the test that needs it will be skipped"
    for program in pebble h2spec oci-conformance; do
        ./go-program.sh "$program" >/dev/null ||
            say "$program could not be built, which needs Go: the test that needs it will be skipped"
    done
}

# Only root can boot them.
build_test_machines() {
    [ "$(id -u)" != 0 ] || ../tests/vm/container.sh disk >/dev/null ||
        say "the root file system of the test machines could not be built: the tests that need it will be skipped"
}

# What tests can also bring themselves, each in a folder of the build.
bring_tools_of_tests() {
    # While the others are downloaded.
    build_tools_of_tests &
    build_test_machines &
    ./fetch.sh docker-registry docker-registry >/dev/null ||
        say "the image registry could not be fetched: the tests that need it will be skipped"
    ./fetch.sh busybox-static busybox >/dev/null ||
        say "busybox could not be fetched: the tests that need it will be skipped"
    ./named.sh >/dev/null || say "bind9 could not be fetched: the tests of domains will be skipped"
    [ -x /usr/sbin/sshd ] || ./fetch.sh openssh-server sshd >/dev/null ||
        say "sshd could not be fetched: the test of the ssh driver will be skipped"
    ./conda-program.sh docker-compose docker-compose >/dev/null ||
        say "Docker Compose could not be installed: the tests that compare with it will be skipped"
    ./conda-program.sh seaweedfs=4.09 weed >/dev/null ||
        say "SeaweedFS could not be installed: the test of the S3-compatible blob store will be skipped"
    ./conda-program.sh opentofu=1.11.5 tofu >/dev/null ||
        say "OpenTofu could not be installed: the test of its S3 backend will be skipped"
    ./axe.sh >/dev/null || say "axe-core could not be fetched, which needs npm: the test of the console will be skipped"
    ./oidc-provider.sh >/dev/null || say "oidc-provider could not be installed, which needs npm: the login tests will be skipped"
    ./aws-clients.sh >/dev/null || say "the AWS clients could not be installed: the tests that need them will be skipped"
    wait
}

check_rust
install_packages
ensure_engine
check_engine
[ "$FOR" != tests ] || bring_tools_of_tests
