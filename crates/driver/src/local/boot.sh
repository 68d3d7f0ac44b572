#!/bin/sh
# Process 1 of a machine of the local driver, in new namespaces and in the machine's directory. The machine ends with it.
# Its arguments are those of `berth join`, or none. IMAGES, ARCHIVES and DOCKER_FLAGS are lists of quoted words.
set -eu
: "${NAME:?}" "${ADDRESS:?}" "${GATEWAY:?}" "${CGROUP:?}" "${PORTS?}" "${IMAGES?}" "${ARCHIVES?}" "${DOCKER_FLAGS?}"

# /proc is still the computer's, so this is the id by which the driver knows this process.
read -r pid _ </proc/self/stat
echo "$pid"
# The driver sends the join token once it has recorded that id. If it was interrupted, nothing may stay behind.
read -r token || exit 1
exec </dev/null >&2

say() {
    echo "$(date -u +%FT%TZ) $*"
}

# Must run before the computer's /run, with the socket of its engine, is hidden.
export_images() {
    images=$(for pattern; do
        timeout 60 docker images --format '{{.Repository}}:{{.Tag}}' --filter "reference=$pattern"
    done | grep -v '<none>') || true
    # shellcheck disable=SC2086 # One word for each image.
    [ -z "$images" ] || timeout 600 docker save --output disk/preload.tar $images || say "cannot export $images"
    unset DOCKER_HOST
}

mount_file_systems() {
    # A resolver on the computer's loopback is out of reach. systemd-resolved lists its upstream servers.
    cat /run/systemd/resolve/resolv.conf >resolv.conf 2>/dev/null || cat /etc/resolv.conf >resolv.conf || true
    resolver=$(readlink -m /etc/resolv.conf)
    mount -t proc proc /proc
    mount -t tmpfs -o mode=755 tmpfs /run
    mkdir /run/machine /run/cgroup
    mount --bind . /run/machine
    case $resolver in /run/*) mkdir -p "${resolver%/*}" && : >"$resolver" ;; esac
    [ ! -e "$resolver" ] || mount --bind resolv.conf "$resolver"
    # A new /sys shows the interfaces of this namespace.
    mount --rbind /sys/fs/cgroup /run/cgroup
    mount -t sysfs sysfs /sys
    mount --rbind /run/cgroup /sys/fs/cgroup
    umount --lazy /run/cgroup
}

configure_network() {
    echo "$NAME" >/proc/sys/kernel/hostname
    printf '%s\n' 'link set lo up' "address add $ADDRESS/24 dev eth0" 'link set eth0 up' \
        "route add default via $GATEWAY" | ip -batch -
    [ -n "$PORTS" ] || return 0
    # The controllers advertise 127.0.0.1, which must mean the computer's.
    echo 1 >/proc/sys/net/ipv4/conf/eth0/route_localnet
    nft -f - <<END
table ip machine {
    chain guard { type filter hook prerouting priority raw; iifname eth0 ip daddr 127.0.0.0/8 drop; }
    chain out { type nat hook output priority -110; ip daddr 127.0.0.1 tcp dport { $PORTS } dnat to $GATEWAY; }
    chain source { type nat hook postrouting priority 90; ip saddr 127.0.0.0/8 oifname eth0 masquerade; }
}
END
}

start_engine() {
    echo '{}' >/run/daemon.json
    dockerd --config-file /run/daemon.json --log-level warn --data-root "$PWD/disk/docker" \
        --host unix:///run/docker.sock --host unix:///run/machine/docker.sock \
        --exec-opt native.cgroupdriver=cgroupfs --cgroup-parent "$CGROUP" "$@" &
    engine=$!
    until [ -S /run/docker.sock ] && timeout 60 docker --host unix:///run/docker.sock version >/dev/null 2>&1; do
        kill -0 "$engine" 2>/dev/null || { say "Docker has exited" && exit 1; }
        sleep 0.1
    done
}

load_images() {
    [ ! -e disk/preload.tar ] || set -- disk/preload.tar "$@"
    for archive; do
        docker --host unix:///run/docker.sock load --quiet --input "$archive" || say "cannot load $archive"
    done
    rm -f disk/preload.tar
}

# A controller may run with a higher priority, which is not for the machine's containers.
renice 0 -p $$ >/dev/null 2>&1 || true
echo 0 >/proc/self/oom_score_adj || true

say "booting $NAME at $ADDRESS"
mkdir -p disk
eval "export_images $IMAGES"
mount_file_systems
configure_network
eval "start_engine $DOCKER_FLAGS"
eval "load_images $ARCHIVES"
say "Docker is ready"
# The group deletes a machine that does not join in time.
until [ $# = 0 ] || BERTH_JOIN_TOKEN=$token BERTH_HOME=/run/machine/config berth join "$@"; do
    sleep 2
done
wait "$engine" || true
say "Docker has exited"
