#!/usr/bin/env bash
# Whole machines (container.sh) on a network that is no kinder than a cloud's: it drops unknown source addresses, has an MTU of
# 1400 and no way out.
#   site.sh FOLDER serve DISK ID PROGRAMS   is the network. Every machine ends with this process
#   site.sh FOLDER on NAME...               boots machines, with the disk that they had, and waits for their services
#   site.sh FOLDER off NAME...              cuts their power, which loses what they have not synced
#   site.sh FOLDER wipe NAME...             cuts their power, and discards their disks
#   site.sh FOLDER copy FROM TO             gives a machine that is off a snapshot of another's disk
#   site.sh FOLDER renumber NAME NUMBER     gives a machine the address 10.0.0.NUMBER, at once if it is on
#   site.sh FOLDER nat NAME                 puts a machine behind a router that forwards only SSH, from its next boot
#   site.sh FOLDER public NAME...           adds a link in 203.0.113.0/24 with the default route
#   site.sh FOLDER run NAME LINE            runs a shell line: as root on a host, and as the operator on the client
#   site.sh FOLDER dualstack NAME...        adds a link in 192.168.6.0/24 and 2001:db8::/64, which allows virtual IPs
#   site.sh FOLDER beside NAME COMMAND...   runs a program of this machine in the network of that one
#   site.sh FOLDER load IMAGES NAME...      copies images, separated by commas, from this machine's engine
#   site.sh FOLDER journal NAME             prints the end of what Berth and the system have logged
# The hosts m1, m2, … are 10.0.0.11, 10.0.0.12, …, and accept the operator's key for root and for admin, who may use sudo.
# A host may reboot itself, or power itself off.
# The machine `client` is 10.0.0.100 and has no services. It has the folder PROGRAMS' binaries in /opt/berth, this repository
# at /mnt and FOLDER/shared at /srv. Only ~/ssh_config knows the hosts' names and the key.
set -euo pipefail
HERE=$(cd "$(dirname "$0")" && pwd)
FOLDER=${1:-}
MTU=1400
GATEWAY=10.0.0.1
# The file is sparse.
DISK_SIZE=64G
# Long enough for a host that reboots to be declared lost, as a real one is.
FIRMWARE_SECONDS=12
BOOT_SECONDS=$((180 * ${BERTH_PATIENCE:-1}))

die() { printf 'site: %s\n' "$*" >&2; exit 1; }
number() { if [ "$1" = client ]; then echo 100; else cat "$FOLDER/$1/number" 2>/dev/null || echo $((10 + ${1#m})); fi; }
first_process() { pgrep --parent "$(cat "$FOLDER/$1/pid")"; }

# Is the first process of the site, so that nothing outlives it.
serve() {
    printf '%s\n' "$@" >"$FOLDER/settings"
    mkdir -p "$FOLDER/shared"
    ssh-keygen -q -t ed25519 -N '' -f "$FOLDER/key"
    # For the names of network namespaces.
    mount -t tmpfs tmpfs /run
    ip link set lo up
    ip link add switch mtu $MTU type bridge
    ip address add $GATEWAY/24 dev switch
    ip link set switch up
    # The switch is no router, so its ports are all that filters.
    for name in /proc/sys/net/bridge/bridge-nf-call-*; do [ ! -f "$name" ] || echo 0 >"$name"; done
    echo 0 >/proc/sys/net/ipv4/ip_forward
    touch "$FOLDER/ready"
    while :; do sleep infinity & wait; done
}

# `configure NAMESPACE ADDRESS GATEWAY`. A machine keeps its MAC address, or its neighbours would not find it after a boot.
configure() {
    ip -n "$1" -batch - <<EOF
link set lo up
link set eth0 mtu $MTU address 02:00:00:00:00:$(printf %02x "${2##*.}") up
address add $2/24 dev eth0
route add default via $3
EOF
}

# `plug NAMESPACE NAME`: connects a namespace to the port of this machine.
plug() {
    local address
    address=10.0.0.$(number "$2")
    ip link add "to-$2" mtu $MTU master switch up type veth peer name eth0 netns "$1"
    configure "$1" "$address" $GATEWAY
    nft -f - <<EOF
table netdev $2 {
    chain source_check {
        type filter hook ingress device "to-$2" priority 0
        ip saddr != $address counter drop
    }
}
EOF
}

renumber() {
    echo "$2" >"$FOLDER/$1/number"
    [ -f "$FOLDER/$1/pid" ] || return 0
    nft "flush chain netdev $1 source_check; add rule netdev $1 source_check ip saddr != 10.0.0.$2 counter drop"
    ip -n "$1" -4 address flush dev eth0
    configure "$1" "10.0.0.$2" $GATEWAY
}

copy_disk() {
    [ ! -f "$FOLDER/$2/pid" ] || die "$2 is on"
    rm -rf --one-file-system "${FOLDER:?}/$2"
    mkdir "$FOLDER/$2"
    if mountpoint -q "$FOLDER/$1/disk"; then
        # Nothing can end the processes that wait for a frozen disk.
        # shellcheck disable=SC2064 # The arguments are gone by then.
        trap "fsfreeze --unfreeze $(printf %q "$FOLDER/$1/disk")" EXIT
        fsfreeze --freeze "$FOLDER/$1/disk"
    fi
    cp --reflink=auto "$FOLDER/$1/disk.ext4" "$FOLDER/$2"
}

# A host's disk is a file system of its own, so that a power cut can discard its page cache.
mount_disk() {
    mkdir -p "$1"
    [ -f "$1.ext4" ] || mkfs.ext4 -q -m 0 -E lazy_itable_init,lazy_journal_init "$1.ext4" $DISK_SIZE
    # What has reached the file survives a cut, so the file needs no barriers.
    mount -o loop,nobarrier,noinit_itable "$1.ext4" "$1"
}

unmount_disk() {
    umount --lazy "$1"
    # A machine that is just booting has a copy of the mount, and the next mount would share its stopped file system.
    while [ -n "$(losetup --associated "$1.ext4")" ]; do sleep 0.1; done
}

plug_behind_router() {
    local router=router-$1
    ip netns add "$router"
    plug "$router" "$1"
    ip -n "$router" link add inside mtu $MTU up type veth peer name eth0 netns "$1"
    ip -n "$router" address add 192.168.7.1/24 dev inside
    configure "$1" 192.168.7.2 192.168.7.1
    ip netns exec "$router" sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward && nft -f -' <<EOF
table ip router {
    chain incoming { type nat hook prerouting priority -100; iifname eth0 tcp dport 22 dnat to 192.168.7.2; }
    chain outgoing { type nat hook postrouting priority 100; oifname eth0 masquerade; }
    chain own { type filter hook input priority 0; iifname eth0 drop; }
}
EOF
}

plug_public() {
    touch "$FOLDER/$1/public"
    ip link show internet >/dev/null 2>&1 || ip link add internet up type bridge
    ip link add "public-$1" master internet up type veth peer name eth1 netns "$1"
    ip -n "$1" -batch - <<EOF
link set eth1 address 02:00:00:00:01:$(printf %02x "$(number "$1")") up
address add 203.0.113.$(number "$1")/24 dev eth1
route replace default via 203.0.113.1
EOF
}

plug_dualstack() {
    ip link show lan >/dev/null 2>&1 || ip link add lan up type bridge
    ip link add "lan-$1" master lan up type veth peer name eth2 netns "$1"
    ip -n "$1" link set eth2 up
    ip -n "$1" address add "192.168.6.$(number "$1")/24" dev eth2
    ip -n "$1" address add "2001:db8::$(number "$1")/64" dev eth2 nodad
}

# `prepare NAME PUBLIC_KEY`. Runs on the machine before its first process, and does at the first boot what a cloud's image does.
prepare() {
    hostname "$1"
    [ ! -d /var/admin ] || return 0
    echo "$1" >/etc/hostname
    printf '127.0.0.1 localhost\n127.0.1.1 %s\n' "$1" >/etc/hosts
    echo LANG=C.UTF-8 >/etc/default/locale
    useradd --create-home --home-dir /var/admin --shell /bin/bash admin
    if [ "$1" = client ]; then
        install -o admin -m 600 /run/key /var/admin/key
        for host in 1 2 3 4 5 6 7 8 9; do printf 'Host m%s\n  HostName 10.0.0.1%s\n' $host $host; done >/var/admin/ssh_config
        printf 'Host *\n  User root\n  IdentityFile ~/key\n  StrictHostKeyChecking accept-new\n  LogLevel ERROR\n' >>/var/admin/ssh_config
        return
    fi
    echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin
    for home in /root /var/admin; do mkdir -p $home/.ssh && echo "$2" >$home/.ssh/authorized_keys; done
    chown -R admin: /var/admin
    sync --file-system /
}

client_mounts() {
    local name
    printf '%s\t%s\n' "${HERE%/tests/vm}" /mnt "$FOLDER/shared" /srv "$FOLDER/key" /run/key
    for name in berth berth-controller berth-agent berth-proxy; do printf '%s\t%s\n' "$1/$name" "/opt/berth/$name"; done
}

# Returns when the machine is off.
run_machine() {
    local name=$1 files=$FOLDER/$1 disk id programs first=(/sbin/init) link status=0
    { read -r disk; read -r id; read -r programs; } <"$FOLDER/settings"
    ip netns add "$name"
    if [ -f "$FOLDER/$name/nat" ]; then plug_behind_router "$name"; else plug "$name" "$name"; fi
    [ ! -f "$FOLDER/$name/public" ] || plug_public "$name"
    if [ "$name" = client ]; then
        client_mounts "$programs" >"$FOLDER/$name/mounts"
        first=(bash -c 'touch /run/up; while :; do sleep infinity & wait; done')
    else
        files+=/disk
        mount_disk "$files"
    fi
    setsid nsenter --net="/run/netns/$name" "$HERE/container.sh" start "$disk" "$files" "$id/$name" \
        bash -ec "$(declare -f prepare); prepare \"\$1\" \"\$2\"; exec \"\${@:3}\"" - "$name" "$(cat "$FOLDER/key.pub")" "${first[@]}" &
    echo $! >"$FOLDER/$name/pid"
    wait $! || status=$?
    [ "$name" = client ] || unmount_disk "$files"
    nft delete table netdev "$name"
    for link in to public lan; do ip link delete "$link-$name" 2>/dev/null || true; done
    ip netns delete "$name"
    [ ! -e "/run/netns/router-$name" ] || ip netns delete "router-$name"
    # In a PID namespace, the kernel ends the first process with SIGHUP for a restart. Source: reboot(2).
    if [ $status = 129 ]; then sleep $FIRMWARE_SECONDS && run_machine "$name"; else rm "$FOLDER/$name/pid"; fi
}

power_on() {
    [ ! -f "$FOLDER/$1/pid" ] || die "$1 is on already"
    mkdir -p "$FOLDER/$1"
    run_machine "$1" >>"$FOLDER/$1/log" 2>&1 </dev/null &
    until [ -s "$FOLDER/$1/pid" ] || ! kill -0 $! 2>/dev/null; do sleep 0.05; done
}

# A unit that has failed does not count: the test says better what is missing.
await() {
    local line='systemctl is-system-running --wait | grep -qE "running|degraded"'
    [ "$1" != client ] || line='test -f /run/up'
    until is_booting "$1" && timeout $BOOT_SECONDS "$HERE/container.sh" enter "$(first_process "$1")" sh -c "$line" 2>/dev/null; do
        if [ $SECONDS -ge $BOOT_SECONDS ] || ! kill -0 "$(cat "$FOLDER/$1/pid")" 2>/dev/null; then
            die "$1 does not boot: $(tail -n 20 "$FOLDER/$1/log")"
        fi
        sleep 0.3
    done
}

# Until then, a command would see the files of this machine.
is_booting() { grep -qsz '^container=berth-test$' "/proc/$(first_process "$1")/environ"; }

power_off() {
    local name machines=()
    for name in "$@"; do machines+=("$(first_process "$name"):$FOLDER/$name/disk"); done
    "$HERE/cut_power.py" "${machines[@]}"
    for name in "$@"; do
        while [ -f "$FOLDER/$name/pid" ]; do sleep 0.1; done
    done
}

run() {
    local user=()
    [ -f "$FOLDER/$1/pid" ] || die "$1 is off"
    [ "$1" != client ] || user=(setpriv --reuid admin --regid admin --init-groups
        env --chdir /var/admin HOME=/var/admin USER=admin PATH=/opt/berth:/usr/bin:/bin)
    exec "$HERE/container.sh" enter "$(first_process "$1")" "${user[@]}" bash -o pipefail -ec "$2"
}

# shellcheck disable=SC2016 # The machine expands it.
journal() {
    run "$1" 'systemctl --failed --no-legend
        for unit in berth-controller berth-agent berth-proxy; do journalctl --quiet --no-hostname --lines 40 --unit $unit; done
        journalctl --quiet --no-hostname --lines 15 --priority err'
}

load() {
    local images name loads=() load
    IFS=, read -ra images <<<"$1"
    docker save --output "$FOLDER/images.tar" "${images[@]}"
    for name in "${@:2}"; do
        # These stand for images that a host has had for long, and Docker does not sync them.
        "$0" "$FOLDER" run "$name" 'docker load --quiet; sync --file-system /' <"$FOLDER/images.tar" &
        loads+=($!)
    done
    for load in "${loads[@]}"; do wait "$load"; done
    rm "$FOLDER/images.tar"
}

# Runs this script again in the namespaces of the site.
enter_site() {
    local pid
    until [ -f "$FOLDER/ready" ]; do
        [ $SECONDS -lt $BOOT_SECONDS ] || die "nothing serves $FOLDER"
        sleep 0.1
    done
    pid=$(cat "$FOLDER/pid")
    grep -qszxF "$FOLDER" "/proc/$pid/cmdline" || die "$FOLDER is no longer served"
    exec nsenter --net="/proc/$pid/ns/net" --mount="/proc/$pid/ns/mnt" --pid="/proc/$pid/ns/pid_for_children" \
        "$HERE/site.sh" "$FOLDER" "inside-$1" "${@:2}"
}

case ${2:-} in
serve)
    mkdir -p "$FOLDER"
    echo $$ >"$FOLDER/pid"
    exec unshare --net --mount --propagation private --pid --fork --kill-child --mount-proc "$0" "$FOLDER" inside-serve "${@:3}"
    ;;
on | off | wipe | copy | renumber | public | dualstack | beside | run | journal) enter_site "${@:2}" ;;
nat) mkdir -p "$FOLDER/$3" && touch "$FOLDER/$3/nat" ;;
load) load "${@:3}" ;;
inside-serve) serve "${@:3}" ;;
inside-on)
    for name in "${@:3}"; do power_on "$name"; done
    for name in "${@:3}"; do await "$name"; done
    ;;
inside-off) power_off "${@:3}" ;;
inside-wipe)
    power_off "${@:3}"
    for name in "${@:3}"; do rm -rf --one-file-system "${FOLDER:?}/$name"; done
    ;;
inside-copy) copy_disk "$3" "$4" ;;
inside-renumber) renumber "$3" "$4" ;;
inside-public) for name in "${@:3}"; do plug_public "$name"; done ;;
inside-dualstack) for name in "${@:3}"; do plug_dualstack "$name"; done ;;
inside-beside) SITE_RUN="$HERE/site.sh $FOLDER inside-run" exec nsenter --net="/run/netns/$3" "${@:4}" ;;
inside-run) run "$3" "$4" ;;
inside-journal) journal "$3" ;;
*) sed -n '2,20p' "$0"; exit 2 ;;
esac
