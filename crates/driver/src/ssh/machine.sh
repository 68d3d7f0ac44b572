#!/bin/sh
# What the ssh driver runs on a machine of its pool. The driver appends its variables and one call of a function below.
#
# $home/claim exists while a token owns the machine. It appears and disappears by a rename, under the lock on descriptor 9.
# The last line of output that starts with "berth-machine:" is the result.
set -eu

begin() {
    config=$1 state=$2 token=$3
    home=$state/berth-machine
    claim=$home/claim
    PATH=$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin
}

die() { echo "$*" >&2; exit 1; }

lock() {
    mkdir -p "$home"
    chmod 700 "$home"
    exec 9>"$home/lock"
    flock -w 120 9 || die "cannot lock $home/lock"
}

is_mine() { [ -d "$claim" ] && [ "$(cat "$claim/token")" = "$token" ]; }

# Berth was set up here by somebody else.
is_foreign() {
    [ -e "$config/agent.json" ] || [ -e "$config/proxy.json" ] || [ -e "$config/host-seed.json" ] ||
        [ -n "$(ls -A "$state/berth-agent" 2>/dev/null)" ]
}

# It was released in this boot and less than five minutes ago, so its power may be cut at any moment.
is_powering_off() {
    [ -f "$home/off" ] && read -r boot since <"$home/off" && [ "$boot" = "$(cat /proc/sys/kernel/random/boot_id)" ] &&
        [ $(($(cut -d . -f 1 /proc/uptime) - since)) -lt 300 ]
}

report() {
    if [ -e "$claim/releasing" ]; then status="stopping $(cat "$claim/record")"
    elif [ -e "$claim/pid" ]; then status="running $(cat "$claim/record")"
    elif [ -d "$claim" ]; then status="starting $(cat "$claim/record")"
    elif is_foreign; then status=foreign
    elif is_powering_off; then status=off
    else status=free
    fi
    printf '\nberth-machine: %s\n' "$status"
}

# `acquire RECORD JOIN_SCRIPT USER_DATA WAS_OFF`. The user data is in base64.
acquire() {
    lock
    [ "$4" = false ] || rm -f "$home/off"
    if [ ! -d "$claim" ] && ! is_foreign && ! is_powering_off; then
        command -v berth >/dev/null || die 'Berth is not installed'
        rm -rf "$home/new"
        mkdir "$home/new"
        printf '%s\n' "$token" >"$home/new/token"
        printf '%s\n' "$1" >"$home/new/record"
        [ -z "$3" ] || printf '%s' "$3" | base64 -d >"$home/new/user-data"
        for file in agent.env proxy.env; do
            [ ! -f "$config/$file" ] || cp -p "$config/$file" "$home/new/"
        done
        sync "$home"/new/* "$home/new"
        mv "$home/new" "$claim"
        sync "$home"
    fi
    if is_mine && [ ! -e "$claim/releasing" ] && [ ! -e "$claim/joined" ]; then start_join "$2"; fi
    report
}

# The join outlives this connection. While it runs, it holds the lock on descriptor 8, and its process id is valid.
start_join() {
    exec 8>"$claim/running"
    flock -n 8 || return 0
    printf '%s' "$1" >"$claim/join"
    # shellcheck disable=SC2016
    setsid sh -c '
        if [ -f "$1/user-data" ]; then
            mkdir -p /etc/ecs
            mv "$1/user-data" "$1/user-data.started"
            chmod 700 "$1/user-data.started"
            "$1/user-data.started" 8>&- || echo "The user data failed with exit code $?."
        fi
        sh "$1/join" 8>&- && : >"$1/joined"
        rm -f "$1/join"' sh "$claim" </dev/null >>"$claim/log" 2>&1 9>&- &
    echo $! >"$claim/pid"
}

stop_join() {
    exec 8>"$claim/running"
    flock -n 8 && return 0
    pid=$(cat "$claim/pid")
    kill -s KILL -- "$pid" "-$pid" 2>/dev/null || true
    flock -w 30 8 || die 'the join does not stop'
}

# Whether this process was started with this data directory.
is_running() { grep -qszxF -e "$2" "/proc/$1/cmdline"; }

stop_services() {
    if [ "$config" = /etc/berth ] && [ -d /run/systemd/system ]; then
        systemctl --quiet disable --now berth-agent berth-proxy
        return
    fi
    for directory in "$state/berth-agent" "$state/berth-proxy"; do
        pid=$(cat "$directory.pid" 2>/dev/null) || continue
        # Their state is deleted next, so they have nothing to save.
        while is_running "$pid" "$directory"; do
            kill -s KILL "$pid" 2>/dev/null || true
            sleep 0.1
        done
    done
}

remove_containers() {
    containers=$(docker ps --all --quiet --filter label=berth.container-instance)
    printf '%s' "$containers" | xargs -r docker rm --force --volumes >/dev/null
    volumes=$(docker volume ls --quiet --filter label=berth.container-instance)
    printf '%s' "$volumes" | xargs -r docker volume rm --force >/dev/null
}

remove_files() {
    rm -rf --one-file-system "$state/berth-agent" "$state/berth-proxy" "$state/private/berth-proxy"
    rm -f "$config/host-seed.json" "$config/attributes.json"
    for name in agent proxy; do
        rm -f "$config/$name.json" "$config/$name.env" "$state/berth-$name.pid" "$state/berth-$name.log"
        [ ! -f "$claim/$name.env" ] || cp -p "$claim/$name.env" "$config/"
    done
}

# `release POWERS_OFF`. The claim goes last, so an interrupted release is repeated.
release() {
    lock
    if is_mine; then
        : >"$claim/releasing"
        stop_join
        stop_services
        remove_containers
        berth-agent --remove-task-network >/dev/null 2>&1 || true
        remove_files
        rm -rf "$home/old"
        sync -f "$home"
        mv "$claim" "$home/old"
        rm -rf "$home/old"
        sync "$home"
    fi
    if [ "$1" = true ] && [ ! -d "$claim" ] && ! is_foreign; then
        echo "$(cat /proc/sys/kernel/random/boot_id) $(cut -d . -f 1 /proc/uptime)" >"$home/off"
    fi
    report
}

console() {
    if is_mine && [ -f "$claim/log" ]; then tail -c 65536 "$claim/log"; fi
}
