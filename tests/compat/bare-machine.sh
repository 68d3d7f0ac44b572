#!/usr/bin/env bash
# A newcomer's machine: Debian 13 in namespaces, with only Rust, Git and make, and a user with sudo who has a clone of HEAD. Needs root.
#   bare-machine.sh                     tests set-up and the lints of scripts there, with uncommitted changes, and compiles nothing
#   bare-machine.sh start               boots a machine that stays
#   bare-machine.sh run LINE            runs a shell line in the clone. `git pull` brings later commits
#   bare-machine.sh unprivileged LINE   the same, but sudo fails, so that there is neither root nor an engine
#   bare-machine.sh stop                ends the machine, and deletes its files
# It reaches package mirrors through slirp4netns, so its Docker changes nothing in this machine's network.
# shellcheck disable=SC2016 # The machine expands the lines.
set -euo pipefail
cd "$(dirname "$0")/../.."
CACHE=$(realpath -m "${BERTH_CACHE:-${CARGO_TARGET_DIR:-target}}/vm")
NAME=berth-bare-test
[ $# = 0 ] || NAME=berth-bare
FOLDER=$CACHE/$NAME

die() { printf 'bare-machine: %s\n' "$*" >&2; exit 1; }

make_disk() {
    rm -rf "$CACHE"/bare-*
    # A mirror may be a dated snapshot.
    mmdebstrap --quiet --variant=minbase --aptopt='Acquire::Check-Valid-Until "false"' --dpkgopt=force-unsafe-io \
        --include=systemd-sysv,dbus,sudo,ca-certificates,git,make trixie "$1.new"
    # They would change this machine's kernel, and hold apt's lock.
    chroot "$1.new" systemctl --quiet mask systemd-sysctl.service systemd-binfmt.service apt-daily.timer apt-daily-upgrade.timer
    chroot "$1.new" useradd --create-home --home-dir /var/newcomer --shell /bin/bash newcomer
    chroot "$1.new" git config --system safe.directory /srv/berth.git
    echo 'newcomer ALL=(ALL) NOPASSWD: ALL' >"$1.new/etc/sudoers.d/newcomer"
    echo bare >"$1.new/etc/hostname"
    echo '127.0.0.1 localhost bare' >"$1.new/etc/hosts"
    # The resolver of slirp4netns.
    rm -f "$1.new/etc/resolv.conf"
    echo 'nameserver 10.0.2.3' >"$1.new/etc/resolv.conf"
    mv "$1.new" "$1"
}

# Fails until the machine has its own root directory, and if another process has taken the recorded PID.
first_process() {
    local pid
    [ -f "$FOLDER/pid" ] && pid=$(cat "$FOLDER/pid") && grep -qszxF "$FOLDER" "/proc/$pid/cmdline" &&
        pid=$(pgrep --parent "$pid") && grep -qsz '^container=berth-test$' "/proc/$pid/environ" && echo "$pid"
}

enter() {
    local pid
    pid=$(first_process) || die "the machine is not running"
    tests/vm/container.sh enter "$pid" "$@"
}

# `run LINE [SETPRIV_FLAG]`. TMPDIR differs because tests outside the machine kill every process that names one of their folders.
run() {
    enter setpriv --reuid newcomer --regid newcomer --init-groups "${@:2}" env --chdir /var/newcomer/berth TMPDIR=/tmp/bare \
        HOME=/var/newcomer USER=newcomer LANG=C.UTF-8 PATH=/opt/rust/bin:/usr/local/bin:/usr/bin:/bin bash -o pipefail -ec "$1"
}

unprivileged() { run "$1" --no-new-privs; }

start() {
    local disk deadline
    ! first_process >/dev/null || die "the machine is already running"
    disk=$CACHE/bare-$(declare -f make_disk | sha256sum | cut -c -16)
    mkdir -p "$FOLDER"
    [ -d "$disk" ] || make_disk "$disk"
    # A mirror may have a certificate of a private authority.
    printf '%s\t%s\n' "$(rustc --print sysroot)" /opt/rust "$(realpath "$(git rev-parse --git-common-dir)")" /srv/berth.git \
        /usr/local/share/ca-certificates /usr/local/share/ca-certificates >>"$FOLDER/mounts"
    setsid unshare --net tests/vm/container.sh start "$disk" "$FOLDER" $NAME /sbin/init >"$FOLDER/log" 2>&1 </dev/null &
    echo $! >"$FOLDER/pid"
    disown
    deadline=$((SECONDS + 180))
    until [[ $(enter systemctl is-system-running 2>&1) =~ ^(running|degraded)$ ]]; do
        [ $SECONDS -lt $deadline ] || die "the machine does not boot: $(tail "$FOLDER/log")"
        sleep 0.5
    done
    # The pipe closes when the machine ends, and slirp4netns then exits.
    setsid --fork sh -c 'tail --pid "$0" -f /dev/null | slirp4netns --configure --mtu 65520 --disable-host-loopback --exit-fd 0 "$0" eth0' \
        "$(first_process)" >>"$FOLDER/log" 2>&1 </dev/null
    enter timeout 60 sh -c 'until grep -q eth0 /proc/net/route; do sleep 0.2; done' || die "the machine has no network: $(tail "$FOLDER/log")"
    enter update-ca-certificates >/dev/null
    enter install -d -o newcomer -g newcomer /var/newcomer/berth /tmp/bare
    run '[ -d .git ] || git clone --quiet /srv/berth.git .'
}

stop() {
    local pid
    if pid=$(first_process); then
        kill -KILL "$pid"
        tail --pid "$pid" -f /dev/null
    fi
    rm -rf --one-file-system "$FOLDER"
    find /sys/fs/cgroup -depth -type d \( -name $NAME -o -path "*/$NAME/*" \) -delete 2>/dev/null || true
}

# `expect passes|fails PATTERN COMMAND...`
expect() {
    local output result=passes
    echo "$SECONDS s: ${*:3}"
    output=$("${@:3}" 2>&1 </dev/null) || result=fails
    [[ $result == "$1" && $output =~ $2 ]] || die "$output"$'\n'"'${*:3}' $result; expected that it $1 with '$2'"
}

test_without_root() {
    expect fails 'missing gcc libc6-dev python3: .*needs root' unprivileged 'make test'
    expect passes '' run 'make build-tools; test ! -e /usr/sbin/dockerd'
    # Debian's shellcheck is not the pinned one.
    expect passes '' run 'sudo apt-get install -y --no-install-recommends python3 shellcheck'
    expect passes 'no container engine' unprivileged 'make test-tools'
    expect fails 'needs root' unprivileged 'CI=true make test-tools'
    expect passes 'skipped: ruff.*skipped: shellcheck.*skipped: ESLint' unprivileged tests/lint.sh
    for name in release schema training; do expect passes 'skipped: ' unprivileged "tests/${name}_test.sh"; done
}

# Docker Desktop has a client that conflicts with Debian's packages, and no dockerd.
test_beside_another_engine() {
    expect passes '' run 'cd /tmp; mkdir -p client/DEBIAN client/usr/bin; ln -s true client/usr/bin/docker
        printf "%s\n" "Package: docker-ce-cli" "Version: 1" "Architecture: all" "Conflicts: docker.io" >client/DEBIAN/control
        dpkg-deb --build client; sudo dpkg --install client.deb'
    expect passes '' run 'make setup; test ! -e /usr/sbin/dockerd'
    expect fails 'missing docker.io' run 'sudo ln -sf false /usr/bin/docker; make setup'
    expect passes 'Removing docker-ce-cli' run 'sudo dpkg --purge docker-ce-cli'
}

test_with_sudo() {
    # CI=true requires every package and the engine.
    expect passes 'reaches Docker through sudo' run 'CI=true tools/setup.sh tests; tools/aws-clients.sh; tools/named.sh'
    expect passes 'newcomer: a b$' run 'tar -C target/fetched/busybox-static -c . | tools/with-engine.sh docker import - box
        KEPT="a b" tools/with-engine.sh sh -c "docker run --rm box busybox echo \$(id -un): \$KEPT"'
    expect fails 'permission denied' run 'docker version'
    expect passes 'ruff: [0-9]+ files.*skipped: shellcheck' run tests/lint.sh
    expect passes '' run 'before=$(dpkg --list); tools/setup.sh tests; [ "$(dpkg --list)" = "$before" ]; make demo-down'
    expect passes 'no container engine' unprivileged 'make test-tools'
}

case ${1:-} in
'')
    { [ "$(id -u)" = 0 ] && hash mmdebstrap slirp4netns; } || exec tests/skip.sh "bare-machine.sh needs root, mmdebstrap and slirp4netns"
    stop
    trap stop EXIT
    start
    git ls-files -z --cached --others --exclude-standard | tar --create --null --ignore-failed-read --files-from - | run 'rm -r ./*; tar -x'
    test_without_root
    test_beside_another_engine
    test_with_sudo
    ;;
start | stop) "$1" ;;
run | unprivileged) "$1" "${2:?give a shell line}" ;;
*) sed -n '2,8p' "$0"; exit 2 ;;
esac
