#!/usr/bin/env bash
# A Debian 12 with systemd and a container engine in namespaces of this machine, which takes seconds where tests/vm.sh takes
# minutes:
#   container.sh disk                  prints where its files are; they are made of Debian's packages if there are none
#   container.sh boot DISK FOLDER ID   runs it; what it writes is in the folder, and the id is that of its control groups
# It is 10.0.0.1 in a network without anybody else, and sees this repository at /mnt. It ends with its first process.
set -euo pipefail
REPOSITORY=$(cd "$(dirname "$0")/../.." && pwd)
TARGET=${BERTH_CACHE:-${CARGO_TARGET_DIR:-$REPOSITORY/target}}
CGROUPS=/sys/fs/cgroup

# What somebody gets with the package, and what every installed Debian has.
packages() {
    sed -n 's/^Recommends: //p' "$REPOSITORY/deploy/debian/control" | sed 's/ | [^,]*//g; s/ //g'
    echo systemd-sysv,dbus,procps,man-db
    # Firewalls that other distributions begin with. They are off until somebody starts them.
    echo ufw,firewalld
}

make_disk() {
    local disk=$1
    command -v mmdebstrap >/dev/null || { apt-get update -qq && apt-get install -y -qq --no-install-recommends mmdebstrap; } >&2
    rm -rf "$TARGET"/vm/container-*
    mmdebstrap --quiet --variant=minbase --include="$(packages | paste -sd,)" bookworm "$disk.new" >&2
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
    local disk
    disk=$TARGET/vm/container-$({ packages; declare -f make_disk; } | sha256sum | cut -c -16)
    mkdir -p "$TARGET/vm"
    exec 9>"$TARGET/vm/container.lock"
    flock 9
    [ -d "$disk" ] || make_disk "$disk"
    echo "$disk"
}

# Each tree of control groups that this machine has: its folder, its type and what it has.
trees() {
    awk -v top="$CGROUPS" 'index($2, top) == 1 && $3 ~ /^cgroup/ { print $2, $3, $4 }' /proc/mounts
}

# The control groups of the machine are below one of this id.
enter_groups() {
    local tree _
    while read -r tree _; do
        mkdir -p "$tree/$1"
        for file in cpuset.cpus cpuset.mems; do [ ! -f "$tree/tasks" ] || [ ! -f "$tree/$file" ] || cat "$tree/$file" >"$tree/$1/$file"; done
        echo $$ >"$tree/$1/cgroup.procs"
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
    mkdir dev/pts dev/shm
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
    local disk=$1 folder=$2
    mkdir -p "$folder"/{upper,work,root,docker}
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
    mkdir -p var/lib/docker
    # Docker has layers of its own, which cannot lie on others.
    mount --bind "$folder/docker" var/lib/docker
    mount --bind "$REPOSITORY" mnt
    mount -o remount,bind,ro mnt
    ip link set lo up
    ip link add eth0 type veth peer name wire
    ip link set wire up
    ip address add 10.0.0.1/32 dev eth0
    ip link set eth0 up
    mkdir -p old
    pivot_root . old
    umount -l old
    # Services get their credentials as mounts.
    mount --make-rshared /
    exec env -i container=berth-test PATH=/usr/sbin:/usr/bin:/sbin:/bin /sbin/init
}

case ${1:-} in
disk) disk ;;
boot)
    enter_groups "$4"
    exec unshare --cgroup --mount --propagation private --pid --fork --kill-child --net --uts --ipc "$0" inside "$2" "$3"
    ;;
inside) boot_inside "$2" "$3" ;;
*) sed -n '2,6p' "$0"; exit 2 ;;
esac
