#!/usr/bin/env bash
# A machine of its own: Debian 12 with systemd, cgroup v2 and Debian's kernel, in QEMU.
#   vm.sh test         runs in it what other machines skip or see only half of, and stops it
#   vm.sh test-if-kvm  the same, but skipped without KVM, where it takes ten times as long
#   vm.sh services     only installs the package, and tests it with cgroup v2, firewalls and a reboot
#   vm.sh small-host   with 1 GiB of memory, only fills the host, and runs the shop, a backup and a leak
#   vm.sh libvirt      tests the libvirt driver with guests of its own; `test` ends with this
#   vm.sh disk         builds its disk from Debian's packages, if there is none
#   vm.sh start        starts it and waits until it answers
#   vm.sh run COMMAND  runs a command line in it as root, in this folder if it is shared
#   vm.sh wait         waits until it answers, after a reboot
#   vm.sh stop         ends it; the next start begins with a new disk
# BERTH_VM_SHARE is a folder that it has at the same path (this repository): what was built here runs there.
# BERTH_VM_DISK is where the disk is, which several machines can begin with; BERTH_VM_STATE is the folder of one machine.
set -euo pipefail
SHARE=${BERTH_VM_SHARE:-$(cd "$(dirname "$0")/.." && pwd)}
TARGET=${CARGO_TARGET_DIR:-$SHARE/target}
DISK=${BERTH_VM_DISK:-$TARGET/vm/disk}
STATE=${BERTH_VM_STATE:-$TARGET/vm/machine}
MEMORY=${BERTH_VM_MEMORY:-4G}
PATH=$PATH:/usr/sbin:/sbin

PACKAGES=systemd-sysv,udev,dbus,kmod,apparmor,openssh-server,ca-certificates,netbase,procps,psmisc,curl,iputils-ping,python3
PACKAGES+=,docker.io,iproute2,iptables,nftables,nfs-kernel-server,nfs-common,wireguard-tools,xfsprogs,btrfs-progs,e2fsprogs
PACKAGES+=,linux-image-cloud-amd64,man-db,ufw,firewalld

# What depends on the kernel and on services of the machine.
TESTS=(storage:: task_network::encryption:: journal task_endpoint::a_container_can_read task_endpoint::task_usage shared_resources:: faults::)

say() { printf '%s\n' "vm: $*" >&2; }
die() { say "$*"; exit 1; }

# `need COMMAND PACKAGE`
need() { command -v "$1" >/dev/null || die "there is no $1: apt-get install $2"; }

# What the machine has beside its packages: a name, a network, and somebody who may come in.
configure() {
    local root=$1
    echo berth-vm >"$root/etc/hostname"
    printf '127.0.0.1 localhost berth-vm\n::1 localhost\n' >"$root/etc/hosts"
    echo 'nameserver 10.0.2.3' >"$root/etc/resolv.conf"
    # QEMU's own network. Nothing is waited for that it does not have.
    printf '%s\n' '[Match]' 'Name=en*' '[Network]' 'Address=10.0.2.15/24' 'Gateway=10.0.2.2' 'LinkLocalAddressing=no' \
        'IPv6AcceptRA=no' 'Address=10.0.0.1/24' >"$root/etc/systemd/network/lan.network"
    echo 'APT::Get::Assume-Yes "true";' >"$root/etc/apt/apt.conf.d/yes"
    echo '/dev/nvme0n1 / ext4 defaults 0 1' >"$root/etc/fstab"
    chroot "$root" systemctl enable systemd-networkd 2>/dev/null
    chroot "$root" systemctl --quiet disable ufw firewalld
    install -m 644 "$DISK/key.pub" "$root/etc/ssh/authorized_keys"
    echo 'AuthorizedKeysFile /etc/ssh/authorized_keys' >"$root/etc/ssh/sshd_config.d/keys.conf"
}

# Some machines have a /dev/kvm behind which nothing answers. This kernel ends at once, for it has no disk.
accelerator() {
    if [ -w /dev/kvm ] && timeout --kill-after=1 10 qemu-system-x86_64 -accel kvm -cpu max -m 256 -display none \
        -no-reboot -kernel "$1" -append panic=-1; then echo kvm; else echo tcg,thread=multi; fi
}

disk() {
    [ ! -f "$DISK/disk.img" ] || return 0
    [ "$(id -u)" = 0 ] || die "needs root, to make a disk with everybody's files"
    need mmdebstrap mmdebstrap
    need mke2fs e2fsprogs
    say "building $DISK from Debian's packages"
    local root=$DISK/root
    mkdir -p "$DISK"
    rm -rf "$root" "$DISK"/key*
    ssh-keygen -q -t ed25519 -N '' -C berth-vm -f "$DISK/key"
    mmdebstrap --quiet --variant=minbase --include="$PACKAGES" bookworm "$root"
    configure "$root"
    cp "$root"/boot/vmlinuz-* "$DISK/kernel"
    accelerator "$DISK/kernel" >"$DISK/accelerator"
    truncate -s 16G "$DISK/new.img"
    mke2fs -q -t ext4 -d "$root" "$DISK/new.img"
    rm -rf "$root"
    mv "$DISK/new.img" "$DISK/disk.img"
}

has_kvm() { [ -w /dev/kvm ] && command -v qemu-system-x86_64 >/dev/null && "$0" disk && [ "$(cat "$DISK/accelerator")" = kvm ]; }

is_running() { [ -f "$STATE/pid" ] && kill -0 "$(cat "$STATE/pid")" 2>/dev/null; }

free_port() { python3 -c 'import socket; s = socket.create_server(("127.0.0.1", 0)); print(s.getsockname()[1])'; }

# The kernel finds its disk without an initrd: of all disks, NVMe is built in.
boot() {
    rm -rf "$STATE"
    mkdir -p "$STATE"
    free_port >"$STATE/port"
    qemu-img create -q -f qcow2 -F raw -b "$DISK/disk.img" "$STATE/disk.qcow2"
    /usr/lib/qemu/virtiofsd --socket-path="$STATE/share" -o source="$SHARE" >"$STATE/share.log" 2>&1 &
    until [ -S "$STATE/share" ]; do
        kill -0 $! || die "the folder cannot be shared: $(tail -n 5 "$STATE/share.log")"
        sleep 0.1
    done
    local cpu=max tuning=
    # These are slow to emulate: the HPET clock, byte-wise copies, five-level page tables, and code at changing addresses.
    [ "$(cat "$DISK/accelerator")" = kvm ] || cpu=max,erms=off,la57=off tuning='tsc=reliable norandmaps init_on_alloc=0'
    qemu-system-x86_64 -accel "$(cat "$DISK/accelerator")" -cpu $cpu -smp 2 -m "$MEMORY" \
        -object "memory-backend-memfd,id=memory,size=$MEMORY,share=on" -machine memory-backend=memory \
        -kernel "$DISK/kernel" -append "root=/dev/nvme0n1 rw console=ttyS0 quiet $tuning" \
        -drive "file=$STATE/disk.qcow2,if=none,id=disk,cache=unsafe" -device nvme,serial=berth,drive=disk \
        -netdev "user,id=lan,restrict=on,hostfwd=tcp:127.0.0.1:$(cat "$STATE/port")-:22" \
        -device virtio-net-pci,netdev=lan \
        -chardev "socket,id=share,path=$STATE/share" -device vhost-user-fs-pci,chardev=share,tag=share \
        -nodefaults -display none -serial "file:$STATE/console.log" -daemonize -pidfile "$STATE/pid"
}

come_in() {
    ssh -q -i "$DISK/key" -p "$(cat "$STATE/port")" -o BatchMode=yes -o ConnectTimeout=120 -o ServerAliveInterval=30 \
        -o ControlMaster=auto -o ControlPath="$STATE/ssh" -o ControlPersist=600 -o KexAlgorithms=curve25519-sha256 \
        -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null root@127.0.0.1 "$@"
}

# Mounts the shared folder, which a machine that has just started does not have.
wait_for_it() {
    local deadline=$((SECONDS + 600)) ready
    ready=$(printf 'mkdir -p %q; mountpoint -q %q || mount -t virtiofs share %q && docker version' "$SHARE" "$SHARE" "$SHARE")
    until come_in "$ready" >/dev/null 2>&1; do
        is_running || die "it ended: $(tail -n 5 "$STATE/console.log")"
        [ $SECONDS -lt $deadline ] || die "it does not answer; its console is $STATE/console.log"
        sleep 1
    done
}

start() {
    need qemu-system-x86_64 qemu-system-x86
    need qemu-img qemu-utils
    disk
    is_running || boot
    wait_for_it
}

run() {
    is_running || die "it does not run: $0 start"
    come_in "cd $(printf %q "$PWD") 2>/dev/null; $(printf '%q ' "$@")"
}

stop() {
    ! is_running || kill "$(cat "$STATE/pid")"
    rm -rf "$STATE"
}

# Everything of it is built here: the machine has no compiler.
test_binary() {
    cargo test --locked --workspace --test e2e --no-run 2>&1 | tee /dev/stderr | sed -n 's/.*(\(.*\/e2e-[0-9a-f]*\)).*/\1/p'
}

# Of the same programs.
package() {
    BERTH_BIN_DIR=${BERTH_BIN_DIR:-$TARGET/debug} CARGO_TARGET_DIR=$TARGET/vm DPKG_DEB_COMPRESSOR_TYPE=none tools/package.sh deb
}

# What it emulates takes its time.
services() { run env BERTH_PATIENCE=600 tests/vm/services.sh "$@"; }

# `libvirt [PACKAGE]`. Its guests run on this computer, not in the machine above.
libvirt() {
    cd "$SHARE"
    local package=${1:-} kvm=false
    [ -n "$package" ] || package=$(package)
    docker image inspect berth-app:1 >/dev/null 2>&1 || tools/images.sh app
    mkdir -p "$TARGET/vm"
    BERTH_GUEST_BASE=$TARGET/vm/guest-base.tar deploy/guest-image.sh "$package" "$TARGET/vm/guest.qcow2"
    tar -xOf "$TARGET/vm/guest-base.tar" --wildcards './boot/vmlinuz-*' >"$TARGET/vm/guest-kernel"
    [ "$(accelerator "$TARGET/vm/guest-kernel")" != kvm ] || kvm=true
    BERTH_BIN_DIR=$TARGET/debug BERTH_VM_KVM=$kvm tests/vm/libvirt.sh test "$TARGET/vm/guest.qcow2"
}

start_with_images() {
    tools/images.sh
    tools/software-images.sh postgres redis shop
    trap stop EXIT
    start
    docker save berth-app:2 berth-{app,shell,postgres,redis,shop}:1 >"$TARGET/vm/images.tar"
    run docker load --quiet --input "$TARGET/vm/images.tar"
    rm "$TARGET/vm/images.tar"
}

# `test_small_host PACKAGE`
test_small_host() {
    MEMORY=1G start_with_images
    services first_host "$1"
    run tests/vm/full_host.sh
    run tests/vm/small_host.sh
    stop
}

# `test_services PACKAGE`
test_services() {
    start_with_images
    services install "$1"
    run env BERTH_PATIENCE=600 tests/vm/cgroup_v2.sh
    services firewalls
    services way_back
    run systemctl reboot || true
    sleep 5
    wait_for_it
    services rebooted
    stop
}

# The services last: they are a second owner of the machine's containers and network.
run_tests() {
    cd "$SHARE"
    local binary package name
    binary=$(test_binary)
    [ -n "$binary" ] || die "the end-to-end tests do not compile"
    for name in "${TESTS[@]}"; do [[ $("$binary" --list "$name") == *': test'* ]] || die "no test matches $name"; done
    package=$(package)
    start_with_images
    run env CI=true BERTH_VM=1 BERTH_PATIENCE=5 "$binary" "${TESTS[@]}"
    test_services "$package"
    test_small_host "$package"
    libvirt "$package"
}

case ${1:-} in
test) run_tests ;;
services) test_services "$(package)" ;;
small-host) test_small_host "$(package)" ;;
test-if-kvm) if has_kvm; then run_tests; else echo "skipped: \`make vm\` without QEMU and a working KVM" | tee --append "${BERTH_SKIP_LIST:-/dev/null}"; fi ;;
disk | start | stop | libvirt) "$1" ;;
wait) wait_for_it ;;
run) shift; run "$@" ;;
*) sed -n '2,14p' "$0"; exit 2 ;;
esac
