#!/usr/bin/env bash
# Installs what is missing beside Rust, and removes nothing:
#   setup.sh build   what the compiler needs
#   setup.sh         and what a cluster on this machine needs, with a container engine if none responds
#   setup.sh tests   and what the tests need. Only the C compiler and Python are required, except under CI=true
# Safe to repeat, and quick when nothing is missing. Needs root, or sudo, only when something is missing.
set -euo pipefail
cd "$(dirname "$0")"

FOR=${1:-running}

DOCKER_LOG=/var/log/berth-dockerd.log
PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin

say() { printf '%s\n' "setup: $*" >&2; }
die() { say "$*"; exit 1; }

root() { ./root.sh "$@"; }

# Remembers the answer, so that sudo asks only once for a password that the user does not give.
has_root() {
    [ -n "${HAS_ROOT:-}" ] || if root true; then HAS_ROOT=true; else HAS_ROOT=false; fi
    $HAS_ROOT
}

# Reports something that tests can be skipped for.
lack() {
    [ "$FOR" = tests ] && [ "${CI:-}" != true ] || die "$*"
    say "$*. The tests that need this will be skipped"
}

# `command package`: the package that brings a command.
tools() {
    cat <<'TOOLS'
curl curl
ip iproute2
iptables iptables
nft nftables
TOOLS
    [ "$FOR" = tests ] || return 0
    # The browser is large, and its tests also need npm.
    ! command -v npm >/dev/null || echo chromium chromium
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
slirp4netns slirp4netns
mkfs.btrfs btrfs-progs
mkfs.xfs xfsprogs
wg wireguard-tools
wireguard-go wireguard-go
TOOLS
}

# Not true of a virtual package, such as Ubuntu's chromium, which would install snapd.
is_package() { [ -n "$(apt-cache show "$1" 2>/dev/null)" ]; }

missing_essentials() {
    command -v cc >/dev/null || echo gcc
    [[ $(cc -print-file-name=crt1.o 2>/dev/null) == /* ]] || echo libc6-dev
    [ "$FOR" != tests ] || command -v python3 >/dev/null || echo python3
}

missing_engine() {
    # A socket without a local dockerd is that of another engine, such as the host's in a dev container.
    command -v dockerd >/dev/null || [ -S /var/run/docker.sock ] || echo docker.io
    # Since Debian 13 the client is a package of its own.
    command -v docker >/dev/null || ! is_package docker-cli || echo docker-cli
}

missing_packages() {
    tools | while read -r command package; do
        command -v "$command" >/dev/null || echo "$package"
    done | sort -u
    # Debian's Python comes without what makes a venv.
    [ "$FOR" != tests ] || python3 -c 'import ensurepip' 2>/dev/null || echo python3-venv
    # The tests run sshd without installing it, which would start it on port 22.
    [ "$FOR" != tests ] || [ -e "/usr/lib/$(uname -m)-linux-gnu/libwrap.so.0" ] || ! command -v apt-get >/dev/null || echo libwrap0
    # The test image is one static file, so it is linked against the C library's archive.
    [ -n "$(cc -print-file-name=libc.a 2>/dev/null | grep / || true)" ] || echo libc6-dev
}

apt_install() {
    root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-remove --no-upgrade --no-install-recommends \
        -o DPkg::Lock::Timeout=300 "$@" >/dev/null
}

# `install_packages FUNCTION`: installs the packages that the function prints. If some remain, fails and sets PROBLEM.
install_packages() {
    local package packages=() reason="apt cannot add these packages"
    [ -n "$($1)" ] || return 0
    if ! command -v apt-get >/dev/null; then reason="there is no apt, so install your distribution's equivalents"
    elif ! has_root; then reason="installing needs root, or sudo at a terminal"
    else
        [ -n "${UPDATED:-}" ] || root apt-get update -qq || say "apt-get update failed; using the existing package lists"
        UPDATED=true
        for package in $($1); do ! is_package "$package" || packages+=("$package"); done
        if [ ${#packages[@]} != 0 ]; then
            say "installing ${packages[*]}"
            # One package with a conflict must not keep the others out.
            apt_install "${packages[@]}" || for package in "${packages[@]}"; do apt_install "$package" || true; done
        fi
    fi
    PROBLEM="missing $($1 | paste -sd' '): $reason"
    [ -z "$($1)" ]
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
        root systemctl start docker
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
    return 1
}

# If no engine can be used, fails and sets PROBLEM.
ensure_engine() {
    local context
    if engine_answers; then return 0; fi
    # An engine of somebody else's (DOCKER_HOST) is theirs to start.
    PROBLEM="no container engine responds at DOCKER_HOST=${DOCKER_HOST:-}"
    [ -z "${DOCKER_HOST:-}" ] || return 1
    context=$(docker context inspect --format '{{.Name}}' 2>/dev/null) || context=default
    PROBLEM="the container engine of the Docker context '$context' does not respond"
    [ "$context" = default ] || return 1
    PROBLEM="no container engine responds to $(id -un), and setting one up needs root, or sudo at a terminal"
    has_root || return 1
    if ! root docker version >/dev/null 2>&1; then
        PROBLEM="a container engine cannot run here, because root may not create namespaces"
        [ -S /var/run/docker.sock ] || root unshare --net --mount true 2>/dev/null || return 1
        install_packages missing_engine || return 1
        PROBLEM="Docker's client is missing, or its engine could not be started"
        root docker version >/dev/null 2>&1 ||
            { command -v docker >/dev/null && command -v dockerd >/dev/null && start_engine && wait_for_engine; } || return 1
    fi
    if engine_answers; then return 0; fi
    PROBLEM="only root may use the container engine"
    ./with-engine.sh docker version >/dev/null || return 1
    say "make reaches Docker through sudo. To use 'docker' or 'berth dev' yourself: sudo usermod -aG docker $(id -un) && newgrp docker"
}

# One that hangs still tells its version.
check_engine() {
    timeout 30 docker info >/dev/null 2>&1 || [ $? != 124 ] ||
        die "the container engine is not responding: 'docker info' timed out after 30 s. Restart it; see docs/operate/controllers.md"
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
    ./conda-program.sh docker-compose=5.5.1 docker-compose >/dev/null ||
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
install_packages missing_essentials || die "$PROBLEM"
[ "$FOR" != build ] || exit 0
install_packages missing_packages || lack "$PROBLEM"
ensure_engine || lack "$PROBLEM"
check_engine
[ "$FOR" != tests ] || bring_tools_of_tests
