#!/usr/bin/env bash
# A Debian with systemd, sshd and a container engine in namespaces of this machine, which takes seconds where tests/vm.sh takes
# minutes:
#   container.sh disk [SUITE]                      prints where its files are; they are made of Debian's packages if there are none.
#                                                  The suite is trixie (the default), bookworm, or dnf: bookworm with dnf, rpm and tcsh
#   container.sh boot DISK FOLDER ID               runs it alone: it is 10.0.0.1, and sees this repository at /mnt
#   container.sh start DISK FOLDER ID COMMAND...   runs it in the caller's network, with this first process (see site.sh)
#   container.sh enter PID COMMAND...              runs a command in the machine whose first process this is
# What it writes is in the folder, and the id is that of its control groups. It ends with its first process.
# Each line of FOLDER/mounts, if there is one, is a path of this machine, a tab, and where that is seen read-only.
set -euo pipefail
REPOSITORY=$(cd "$(dirname "$0")/../.." && pwd)
TARGET=${BERTH_CACHE:-${CARGO_TARGET_DIR:-$REPOSITORY/target}}
CGROUPS=/sys/fs/cgroup
# The clock and the kernel are this machine's, so root may not change them there.
CONFINED=(setpriv --bounding-set '-sys_time,-sys_module,-sys_rawio' env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin)

# What somebody gets with the package, and what every installed Debian has.
packages() {
    sed -n 's/^Recommends: //p' "$REPOSITORY/tools/debian/control" | sed 's/ | [^,]*//g; s/ //g'
    echo systemd-sysv,dbus,procps,man-db,openssh-server,sudo,curl
    # The machines have no way out, so they cannot install these later.
    echo wireguard-tools,wireguard-go
    # Firewalls that other distributions begin with. They are off until somebody starts them.
    echo ufw,firewalld
}

# Debian 13 gets the Docker of testing, with the image store that is the default from Docker 29. The systemd of testing would
# not boot on cgroup v1.
add_recent_docker() {
    echo 'deb http://deb.debian.org/debian forky main' >"$1/etc/apt/sources.list.d/forky.list"
    printf 'Package: *\nPin: release n=forky\nPin-Priority: 100\n\nPackage: docker.io docker-cli docker-buildx containerd runc\nPin: release n=forky\nPin-Priority: 900\n' \
        >"$1/etc/apt/preferences.d/docker"
    mkdir -p "$1/etc/docker"
    echo '{"features": {"containerd-snapshotter": true}}' >"$1/etc/docker/daemon.json"
}

# `add_mirror DISK`: an apt repository on the disk, so that a test can remove Docker and have it installed again.
add_mirror() {
    local file names=(docker.io containerd runc)
    [ ! -f "$1/var/lib/dpkg/info/docker-cli.list" ] || names+=(docker-cli)
    mkdir "$1/var/local/mirror"
    cd "$1/var/local/mirror"
    APT_CONFIG=${MMDEBSTRAP_APT_CONFIG:?} apt-get -qq -o APT::Sandbox::User=root download "${names[@]}"
    for file in *.deb; do
        dpkg-deb --field "$file"
        printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' "$file" "$(stat -c %s "$file")" "$(sha256sum "$file" | cut -c -64)"
    done >Packages
}

make_disk() {
    local suite=$1 disk=$2 more=()
    [ "$suite" != dnf ] || more=("--include=dnf,rpm,createrepo-c,tcsh")
    [ "$suite" != trixie ] || more=("--include=docker-cli,docker-buildx" --setup-hook="$(printf %q "$0") add-recent-docker \"\$1\"")
    command -v mmdebstrap >/dev/null || { apt-get update -qq && apt-get install -y -qq --no-install-recommends mmdebstrap; } >&2
    rm -rf "$TARGET/vm/container-$suite"-*
    # A mirror may be a dated snapshot.
    mmdebstrap --quiet --variant=minbase --aptopt='Acquire::Check-Valid-Until "false"' --dpkgopt=force-unsafe-io \
        --customize-hook="$(printf %q "$0") add-mirror \"\$1\"" \
        --include="$(packages | paste -sd,)" "${more[@]}" "${suite/dnf/bookworm}" "$disk.new" >&2
    rm -f "$disk.new"/etc/apt/sources.list.d/*
    echo 'deb [trusted=yes] file:/var/local/mirror ./' >"$disk.new/etc/apt/sources.list"
    echo berth-test >"$disk.new/etc/hostname"
    printf '127.0.0.1 localhost berth-test\n' >"$disk.new/etc/hosts"
    : >"$disk.new/etc/resolv.conf"
    echo 'APT::Get::Assume-Yes "true";' >"$disk.new/etc/apt/apt.conf.d/yes"
    # They would change this machine's kernel, and hold apt's lock.
    chroot "$disk.new" systemctl --quiet mask systemd-sysctl.service apt-daily.timer apt-daily-upgrade.timer
    chroot "$disk.new" systemctl --quiet disable ufw firewalld
    mv "$disk.new" "$disk"
}

disk() {
    local suite=$1 disk
    disk=$TARGET/vm/container-$suite-$({ packages; declare -f make_disk add_recent_docker add_mirror; } | sha256sum | cut -c -16)
    mkdir -p "$TARGET/vm"
    exec 9>"$TARGET/vm/container-$suite.lock"
    flock 9
    [ -d "$disk" ] || make_disk "$suite" "$disk"
    echo "$disk"
}

# Each tree of control groups that this machine has: its folder, its type and what it has.
trees() {
    awk -v top="$CGROUPS" 'index($2, top) == 1 && $3 ~ /^cgroup/ { print $2, $3, $4 }' /proc/mounts
}

# The control groups of the machine are below one of this id.
enter_groups() {
    local group name file _
    while read -r group _; do
        for name in ${1//\// }; do
            mkdir -p "$group/$name"
            for file in cpuset.cpus cpuset.mems; do [ ! -f "$group/tasks" ] || [ ! -f "$group/$file" ] || cat "$group/$file" >"$group/$name/$file"; done
            group=$group/$name
        done
        # What an earlier boot has left.
        find "$group" -mindepth 1 -depth -type d -exec rmdir {} + 2>/dev/null || true
        echo $$ >"$group/cgroup.procs"
    done < <(trees)
}

mount_groups() {
    local tree type options
    while read -r tree type options; do
        mkdir -p ".$tree"
        # Of the options, those that say which tree it is.
        options=$(tr , '\n' <<<"$options" | grep -E '^(name=.*|cpu|cpuacct|cpuset|memory|devices|freezer|blkio|pids|net_cls|net_prio|perf_event|hugetlb|rdma|misc)$' | paste -sd,) || true
        mount -t "$type" ${options:+-o "$options"} "$type" ".$tree"
    done < <(trees)
}

mount_devices() {
    local device
    mount -t tmpfs -o mode=755 tmpfs dev
    mkdir dev/pts dev/shm dev/net
    mknod -m 666 dev/net/tun c 10 200
    for device in null zero full random urandom tty; do
        touch "dev/$device"
        mount --bind "/dev/$device" "dev/$device"
    done
    mount -t devpts -o newinstance,ptmxmode=0666,mode=620,gid=5 devpts dev/pts
    ln -s pts/ptmx dev/ptmx
    ln -s /proc/self/fd dev/fd
}

# Becomes the first process of the machine.
boot_inside() {
    local disk=$1 folder=$2 name from to
    shift 2
    mkdir -p "$folder"/{upper,work,root,docker,containerd}
    mount -t overlay -o "lowerdir=$disk,upperdir=$folder/upper,workdir=$folder/work" overlay "$folder/root"
    cd "$folder/root"
    mount -t proc proc proc
    # Settings of the kernel are this machine's, but for those of the network.
    mount --bind proc/sys proc/sys
    mount --bind proc/sys/net proc/sys/net
    mount -o remount,bind,ro proc/sys
    mount -t sysfs sysfs sys
    [ -f "$CGROUPS/cgroup.controllers" ] || mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
    mount_groups
    mount_devices
    mount -t tmpfs -o mode=755 tmpfs run
    # Programs recognise a restart of their machine by this.
    cat /proc/sys/kernel/random/uuid >run/boot_id
    mount --bind run/boot_id proc/sys/kernel/random/boot_id
    # Docker has layers of its own, which cannot lie on others.
    for name in docker containerd; do
        mkdir -p "var/lib/$name"
        mount --bind "$folder/$name" "var/lib/$name"
    done
    touch "$folder/mounts"
    while IFS=$'\t' read -r from to; do
        if [ -d "$from" ]; then mkdir -p ".$to"; else install -D /dev/null ".$to"; fi
        mount --bind -o ro "$from" ".$to"
    done <"$folder/mounts"
    mkdir -p old
    pivot_root . old
    umount -l old
    # Services get their credentials as mounts.
    mount --make-rshared /
    exec "${CONFINED[@]}" container=berth-test "$@"
}

boot_alone() {
    ip link set lo up
    ip link add eth0 type veth peer name wire
    ip link set wire up
    ip address add 10.0.0.1/32 dev eth0
    ip link set eth0 up
    mkdir -p "$2"
    printf '%s\t/mnt\n' "$REPOSITORY" >"$2/mounts"
    exec "$0" start "$@" /sbin/init
}

case ${1:-} in
disk) disk "${2:-trixie}" ;;
add-recent-docker) add_recent_docker "$2" ;;
add-mirror) add_mirror "$2" ;;
boot) exec unshare --net "$0" alone "${@:2}" ;;
alone) boot_alone "${@:2}" ;;
start)
    enter_groups "$4"
    exec unshare --cgroup --mount --propagation private --pid --fork --kill-child --uts --ipc "$0" inside "$2" "$3" "${@:5}"
    ;;
inside) boot_inside "${@:2}" ;;
enter) exec nsenter --target "$2" --all -- "${CONFINED[@]}" HOME=/root "${@:3}" ;;
*) sed -n '2,10p' "$0"; exit 2 ;;
esac
