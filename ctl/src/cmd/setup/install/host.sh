#!/bin/sh
# What `berth install`, `upgrade`, `rotate distribute` and `uninstall` do on a host, as root: `host.sh ACTION ARGUMENT...`.
# It decides nothing that needs more than this host. Every action can be repeated, and what it wrote is on disk when it ends.
set -eu
export PATH="$PATH:/usr/local/sbin:/usr/sbin:/sbin" LC_ALL=C DEBIAN_FRONTEND=noninteractive
umask 022
ETC=/etc/berth
DAEMON=/etc/docker/daemon.json
PROBE_IMAGE=berth-install-check:1
FETCHED=/var/lib/private/berth-fetched
ORIGINAL=/var/lib/berth-original
DOCKER_REPOSITORY=https://download.docker.com/linux

has() { command -v "$1" >/dev/null; }
die() { printf '%s\n' "$*" >&2; exit 1; }
# JSON values. None of the texts needs quotes or backslashes.
text() { printf '"%s"' "$(printf %s "$1" | tr -d '\042\134' | tr '[:cntrl:]' ' ')"; }
truth() { if "$@" >/dev/null 2>&1; then printf true; else printf false; fi; }
number() { case $1 in '' | *[!0-9]*) printf null ;; *) printf %s "$1" ;; esac; }
encoded() { printf '"%s"' "$("$@" 2>/dev/null | base64 | tr -d '\n')"; }
# Prints, as a JSON array, the words after $1 for which the command $1 succeeds.
those() {
    check=$1 list=
    shift
    for word; do if "$check" "$word" >/dev/null 2>&1; then list="$list,\"$word\""; fi; done
    printf '[%s]' "${list#,}"
}

# The flags as they are in effect: a server follows its host to a new address without changing its file.
flags_of() {
    written=$(sed -n 's/^ *BERTH_FLAGS=//p' "$ETC/$1.env" 2>/dev/null | tail -n 1 | tr -d '\042\047')
    from=$(printf '%s\n' "$written" | sed -nE 's/.*--(address|advertise)[ =]([0-9.]+).*/\2/p')
    # The flags may have been changed since the server started, to an address that the host has had in between.
    grep -qs "\"former\":\[[^]]*\"$from\"" "/var/lib/berth-$1/own-address.json" || from=$(followed configured "$1")
    from=$(printf %s "$from" | sed 's/\./[.]/g')
    printf '%s\n' "$written" | sed "${from:+s/\\b$from\\b/$(followed current "$1")/g}"
}
# followed configured|current UNIT: prints that address of the server, if it has ever been on an interface.
followed() { field "$1" "/var/lib/berth-$2/own-address.json" | tr -cd 0-9.; }
is_copy() { [ -e /var/lib/berth-agent/copy ] || [ -e /var/lib/berth-controller/copy ] || [ -e $ETC/copy ]; }
field() { name=$1; shift; cat "$@" 2>/dev/null | sed -n "s/.*\"$name\": *\"\([^\"]*\)\".*/\1/p" | head -n 1; }
is_active() { systemctl --quiet is-active "berth-$1"; }
# Whether a server's keys come from the operator's files. Those of a host that has joined have the kind host-agent or host-proxy.
holds_keys() { case $(field kind "$ETC/$1.json") in controller | agent | proxy) ;; *) false ;; esac; }
has_controller_data() { [ -n "$(ls -A /var/lib/private/berth-controller/)$(ls -A /var/lib/berth-controller/)" ]; }
has_kernel_wireguard() { [ -d /sys/module/wireguard ] || modprobe --dry-run wireguard; }
# Without the list of this kernel's modules, as in a container, nothing can be told.
lacks_module() { has modprobe && [ -e "/lib/modules/$(uname -r)/modules.dep" ] && [ ! -d "/sys/module/$1" ] && ! modprobe --dry-run "$1"; }
# Docker's own modules matter only while it does not run: it may be set up to do without iptables.
needed_modules() {
    echo veth vxlan nf_tables nft_ct nft_nat nft_masq
    systemctl --quiet is-active docker || echo bridge xt_addrtype xt_conntrack
}
deb_version() { dpkg-query --show --showformat '${db:Status-Status} ${Version}' berth 2>/dev/null | sed -n 's/^installed //p'; }
level_of() { number "$(timeout 60 "$1/berth-controller" feature-level 2>/dev/null)"; }
stamp() { stat -c '%Y-%s' /usr/bin/berth-agent 2>/dev/null; }

is_ready() {
    case $1 in controller) port=7401 ;; agent) port=7411 ;; *) port=7482 ;; esac
    listen=$(flags_of "$1" | sed -n 's/.*--ops-listen[ =]\([^ ]*\).*/\1/p')
    listen=${listen:-127.0.0.1:$port}
    # shellcheck disable=SC2016 # The inner shell expands them.
    is_active "$1" && timeout 5 bash -c 'exec 3<>"/dev/tcp/$0/$1"; printf "GET /readyz HTTP/1.0\r\n\r\n" >&3; head -n 1 <&3' \
        "${listen%:*}" "${listen##*:}" | grep -q ' 200'
}

was_ready() { [ -e "$ETC/$1.was-ready" ]; }

firewall() {
    if has ufw && ufw status 2>/dev/null | grep -q '^Status: active'; then echo ufw
    elif has firewall-cmd && firewall-cmd --state >/dev/null 2>&1; then echo firewalld; fi
}

engine_kind() {
    if docker --version 2>&1 | grep -qi podman; then echo podman
    elif systemctl --quiet is-active docker; then echo service
    elif [ -e /snap/docker/current ]; then echo snap
    elif [ "$(systemctl show --property LoadState --value docker)" = loaded ] && has dockerd; then echo service
    elif timeout 30 docker info >/dev/null; then echo unmanaged; fi
}

# sudo drops SSH_CONNECTION, but the processes above it still have it.
connection() {
    pid=$$
    while [ "${pid:-0}" -gt 1 ]; do
        tr '\0' '\n' <"/proc/$pid/environ" | sed -n 's/^SSH_CONNECTION=//p' | grep . && return
        pid=$(sed -n 's/^PPid:[[:space:]]*//p' "/proc/$pid/status")
    done 2>/dev/null
}

facts() {
    set +e
    if has ip; then
        links=$(ip -j -4 address show up) routes=$(ip -j -4 route show table all)
    else
        links=$(for one in $(hostname -I); do case $one in *.*) printf ',{"addr_info":[{"local":"%s","prefixlen":32}]}' "$one" ;; esac; done)
        links="[${links#,}]"
    fi
    engine=$(timeout 30 docker info --format '{{.LiveRestoreEnabled}} {{.Swarm.LocalNodeState}}' 2>/dev/null)
    printf '\n{"name":%s,"machineId":%s,' "$(text "$(uname -n)")" "$(text "$(cat /etc/machine-id 2>/dev/null)")"
    printf '"system":%s,"architecture":%s,' "$(text "$(uname -s)")" "$(text "$(uname -m)")"
    printf '"distribution":%s,' "$(text "$(sed -n 's/^PRETTY_NAME=//p' /etc/os-release 2>/dev/null)")"
    printf '"systemd":%s,"kernelWireguard":%s,' "$(truth test -d /run/systemd/system)" "$(truth has_kernel_wireguard)"
    # shellcheck disable=SC2046 # Each module is a word.
    printf '"missingModules":%s,' "$(those lacks_module $(needed_modules))"
    printf '"programs":%s,' "$(those has apt-get dnf dpkg docker ip iptables nft tar wg wireguard-go)"
    printf '"engine":%s,"level":%s,' "$(text "$(engine_kind 2>/dev/null)")" "$(level_of /usr/bin)"
    printf '"liveRestore":%s,"swarm":%s,' "$(truth test "${engine% *}" = true)" "$(truth test "${engine#* }" = active)"
    printf '"daemonJson":%s,' "$(encoded cat $DAEMON)"
    printf '"firewall":%s,"connection":%s,' "$(text "$(firewall)")" "$(text "$(connection)")"
    printf '"links":%s,"routes":%s,' "${links:-[]}" "${routes:-[]}"
    printf '"installation":%s,' "$(text "$(field cluster_id $ETC/controller.json $ETC/agent.json $ETC/proxy.json)")"
    printf '"hostId":%s,"controllerData":%s,' "$(text "$(field host_id $ETC/agent.json $ETC/proxy.json)")" "$(truth has_controller_data)"
    for unit in controller agent proxy; do printf '"%sFlags":%s,' $unit "$(text "$(flags_of $unit)")"; done
    printf '"active":%s,"ready":%s,' "$(those is_active controller agent proxy)" "$(those is_ready controller agent proxy)"
    printf '"lastAddress":%s,' "$(text "$(followed current agent)")"
    printf '"keyHolders":%s,' "$(those holds_keys controller agent proxy)"
    printf '"wasReady":%s,"isCopy":%s,' "$(those was_ready controller agent proxy)" "$(truth is_copy)"
    printf '"version":%s,' "$(text "$(/usr/bin/berth-agent --version 2>/dev/null | cut -d ' ' -f 2)")"
    printf '"debVersion":%s,' "$(text "$(deb_version)")"
    printf '"package":%s}\n' "$(text "$(sed -n "s/ $(stamp)\$//p" $ETC/package 2>/dev/null)")"
}

# reach ADDRESS:PORT...: prints those that answer. A refusal is an answer too.
reach() {
    for target; do
        (
            # shellcheck disable=SC2016 # The inner shell expands them.
            if said=$(timeout 4 bash -c 'exec 3<>"/dev/tcp/$0/$1"' "${target%:*}" "${target#*:}" 2>&1) ||
                printf %s "$said" | grep -q refused || ping -c 1 -W 2 "${target%:*}" >/dev/null 2>&1; then echo "$target"; fi
        ) &
    done
    wait
}

# round_trip_ms ADDRESS:PORT: the quicker of two TCP handshakes, because ping is often missing or blocked.
round_trip_ms() {
    for _ in 1 2; do
        # shellcheck disable=SC2016 # The inner shell expands them.
        timeout 3 bash -c 'began=${EPOCHREALTIME/./}; exec 3<>"/dev/tcp/$0/$1" && echo $(((${EPOCHREALTIME/./} - began) / 1000))' \
            "${1%:*}" "${1#*:}" 2>/dev/null || break
    done | sort -n | head -n 1
}

memory_mib() { number "$(awk -v name="$1:" '$1 == name { print int($2 / 1024) }' /proc/meminfo)"; }

# survey ADDRESS:PORT...: what the preflight checks need.
survey() {
    set +e
    holder=$(lslocks --raw --output COMMAND,PATH 2>/dev/null | awk '$2 ~ "/(apt|dpkg|rpm)/.*lock" { print $1; exit }')
    printf '\n{"memoryMib":%s,"availableMemoryMib":%s,' "$(memory_mib MemTotal)" "$(memory_mib MemAvailable)"
    printf '"iptables":%s,"nftables":%s,' "$(encoded iptables -w 5 -S)" "$(encoded nft --json --terse list ruleset)"
    printf '"lockHolder":%s,' "$(text "$holder")"
    printf '"roundTripMs":%s}\n' "$(number "$(for target; do round_trip_ms "$target"; done | sort -n | tail -n 1)")"
}

# Repeats a command while another program has locked the packages. A new machine often installs updates for its first minutes.
patiently() {
    tries=0
    until said=$("$@" 2>&1); do
        tries=$((tries + 1))
        case $said in
        *"locked by"* | *"Could not get lock"* | *"transaction lock"*) [ $tries -lt 100 ] || die "$said" ;;
        *) die "$said" ;;
        esac
        sleep 3
    done
}

# The RHEL family has no Docker of its own.
add_docker_repository() {
    [ ! -e /etc/yum.repos.d/docker-ce.repo ] && ! dnf --quiet --assumeyes list docker-ce >/dev/null 2>&1 || return 0
    if grep -qE '^ID="?rhel' /etc/os-release; then family=rhel; else family=centos; fi
    major=$(sed -n 's/^VERSION_ID="\?\([0-9]*\).*/\1/p' /etc/os-release)
    printf '%s\n' '[docker-ce-stable]' 'name=Docker CE' "baseurl=$DOCKER_REPOSITORY/$family/$major/\$basearch/stable" \
        gpgcheck=1 "gpgkey=$DOCKER_REPOSITORY/$family/gpg" skip_if_unavailable=1 >/etc/yum.repos.d/docker-ce.repo
}

# tools PACKAGE...: installs them, and starts Docker.
tools() {
    if [ $# -gt 0 ] && has apt-get; then
        # A repository that fails need not be the one with these packages.
        (patiently apt-get -qq update) || true
        patiently apt-get -qq -y install "$@"
        # From Debian 13 on, docker.io only recommends the client.
        has docker || patiently apt-get -qq -y install docker-cli
    elif [ $# -gt 0 ]; then
        case " $* " in *" docker-ce "*) add_docker_repository ;; esac
        dnf --quiet --assumeyes install "$@" >&2
    fi
    [ -d $ETC ] || mkdir -m 700 $ETC
    chmod o= $ETC
    timeout 30 docker info >/dev/null 2>&1 || systemctl enable --now docker
}

# Standard input is the new daemon.json. Both versions are kept, so that `erase` can tell whether someone changed it since.
live_restore() {
    mkdir -p /etc/docker
    cat >$ETC/daemon.json.after
    [ -s $ETC/daemon.json.after ] || die "the new $DAEMON did not arrive"
    if ! cmp -s $ETC/daemon.json.after $DAEMON; then
        rm -f $ETC/daemon.json.before
        if [ -e $DAEMON ]; then cp -p $DAEMON $ETC/daemon.json.before; cp -p $DAEMON $DAEMON.new; fi
        cat $ETC/daemon.json.after >$DAEMON.new
        sync $DAEMON.new
        mv $DAEMON.new $DAEMON
    fi
    systemctl reload docker
}

main_pid() { systemctl show --property MainPID --value "berth-$1"; }

# receive BYTES: stores standard input as $stage/package. Programs may run below /usr, which is not certain in /tmp.
receive() {
    stage=$(mktemp -d /usr/lib/berth-new.XXXXXX)
    trap 'rm -rf "$stage"' EXIT
    trap 'exit 1' HUP PIPE TERM
    cat >"$stage/package"
    [ "$(wc -c <"$stage/package")" -eq "$1" ] || die "the package arrived incomplete"
}

# try_package deb|rpm|tar BYTES: runs the programs of standard input without installing them, and describes them.
try_package() {
    receive "$2"
    case $1 in
    deb)
        # dpkg would unpack the package before it notices this, which leaves apt unusable.
        needed=$(dpkg-deb --field "$stage/package" Depends | sed -n 's/.*libc6 (>= \([^)]*\)).*/\1/p')
        present=$(dpkg-query --show --showformat '${Version}' "libc6:$(dpkg --print-architecture)")
        dpkg --compare-versions "$present" ge "${needed:-0}" || die "the package needs glibc $needed, and the host has $present"
        dpkg-deb --extract "$stage/package" "$stage"
        ;;
    rpm) rpm --root "$stage" --install --nodeps --noscripts --noplugins "$stage/package" ;;
    *) tar -C "$stage" --no-same-owner -xf "$stage/package" ;;
    esac
    for name in berth berth-agent berth-proxy berth-controller; do version=$("$stage/usr/bin/$name" --version); done
    printf '\n{"version":%s,"level":%s}\n' "$(text "${version#* }")" "$(level_of "$stage/usr/bin")"
}

# package deb|rpm|tar BYTES: installs standard input, and restarts the units that run.
package() {
    receive "$2"
    running=
    for unit in controller agent proxy; do if is_active $unit; then running="$running $unit=$(main_pid $unit)"; fi; done
    # If this upgrade breaks a server, the next run must not take that for the normal state.
    for unit in controller agent proxy; do if is_ready $unit 2>/dev/null; then touch "$ETC/$unit.was-ready"; fi; done
    # Otherwise, a return to the previous package would be skipped as already done.
    rm -f $ETC/package
    if [ "$1" = deb ]; then
        patiently dpkg --install "$stage/package"
    elif [ "$1" = rpm ]; then
        patiently rpm --upgrade --replacepkgs --replacefiles "$stage/package"
    else
        tar -C "$stage" --no-same-owner -xf "$stage/package"
        sync "$stage"/usr/bin/* "$stage"/usr/lib/systemd/system/*
        (cd "$stage" && find usr ! -type d) | while read -r file; do
            [ -d "/${file%/*}" ] || mkdir -p "/${file%/*}"
            mv -f "$stage/$file" "/$file"
        done
        ! has restorecon || restorecon /usr/bin/berth* /usr/lib/systemd/system/berth-*
    fi
    systemctl daemon-reload
    # A restart, unlike a stop and a start, keeps the proxy's listening sockets open.
    for one in $running; do [ "$(main_pid "${one%=*}")" != "${one#*=}" ] || systemctl restart "berth-${one%=*}"; done
}

# record DIGEST: notes which package runs. The stamp voids the note when someone installs another by hand.
record() { echo "$1 $(stamp)" >$ETC/package; rm -f $ETC/*.was-ready; }

rich_rule() { printf 'rule family="ipv4" source address="%s" port port="%s" protocol="%s" accept' "$1" "${2%/*}" "${2#*/}"; }

# open ufw|firewalld SOURCE,PORT/PROTOCOL...: notes only the rules that it adds, so that `close` leaves the operator's own.
open() {
    tool=$1
    shift
    for rule; do
        source=${rule%,*} port=${rule#*,} zone=-
        if [ "$tool" = ufw ]; then
            said=$(ufw allow from "$source" to any port "${port%/*}" proto "${port#*/}")
            case $said in *Skipping*) continue ;; esac
        else
            link=$(if [ "$source" = 0.0.0.0/0 ]; then ip route show default; else ip route get "$source"; fi | sed -n 's/.* dev \([^ ]*\).*/\1/p' | head -n 1)
            zone=$(firewall-cmd --get-zone-of-interface="$link" 2>/dev/null) || zone=$(firewall-cmd --get-default-zone)
            # The permanent rule is first: the agent may reload firewalld in between, which discards runtime rules.
            said=$(firewall-cmd --permanent --zone="$zone" --add-rich-rule="$(rich_rule "$source" "$port")" 2>&1)
            firewall-cmd --quiet --zone="$zone" --add-rich-rule="$(rich_rule "$source" "$port")"
            case $said in *ALREADY_ENABLED*) continue ;; esac
        fi
        echo "$tool $zone $source $port" >>$ETC/firewall-rules
    done
}

# close [SOURCE]: removes the rules of `open`, for one source or for all.
close() {
    [ -e $ETC/firewall-rules ] || return 0
    while read -r tool zone source port; do
        if [ "${1:-$source}" != "$source" ]; then
            echo "$tool $zone $source $port"
        elif [ "$tool" = ufw ]; then
            ufw delete allow from "$source" to any port "${port%/*}" proto "${port#*/}" >&2 </dev/null || true
        else
            firewall-cmd --quiet --permanent --zone="$zone" --remove-rich-rule="$(rich_rule "$source" "$port")" || true
            firewall-cmd --quiet --zone="$zone" --remove-rich-rule="$(rich_rule "$source" "$port")" || true
        fi
    done <$ETC/firewall-rules >$ETC/firewall-rules.new
    sync $ETC/firewall-rules.new
    mv $ETC/firewall-rules.new $ETC/firewall-rules
}

# flags UNIT FLAGS: replaces the unit's flags, and keeps the other lines of its file.
flags() {
    (umask 077 && { grep -sv '^ *BERTH_FLAGS=' "$ETC/$1.env" || true; printf 'BERTH_FLAGS=%s\n' "$2"; } >"$ETC/$1.env.new")
    sync "$ETC/$1.env.new"
    mv "$ETC/$1.env.new" "$ETC/$1.env"
}

# Standard input names the store and its secrets. Prints the keys. The data waits beside its place until `controller`.
fetch_backup() {
    umask 077
    # The download of an interrupted run goes on without its ssh, and would write into the same folder.
    exec 9>/run/berth-fetch-backup.lock
    flock 9
    rm -rf $FETCHED
    mkdir -p $FETCHED
    /usr/bin/berth-controller fetch-backup $FETCHED || { rm -rf $FETCHED; exit 1; }
}

# store_keys UNIT: standard input is its identity file.
store_keys() {
    (umask 077 && cat >"$ETC/$1.json.new")
    [ "$(tail -n 1 "$ETC/$1.json.new")" = "}" ] || die "$1.json arrived incomplete"
    sync "$ETC/$1.json.new"
    mv "$ETC/$1.json.new" "$ETC/$1.json"
    sync $ETC
}

# replace_keys UNIT: like `store_keys`, and restarts a server that runs with another file. Prints whether it did.
replace_keys() {
    store_keys "$1"
    # This is the copy that systemd gave the server, so a restart that an interrupted run left out is still noticed.
    if is_active "$1" && ! cmp -s "$ETC/$1.json" "/run/credentials/berth-$1.service/identity"; then
        systemctl restart "berth-$1"
        printf '\ntrue\n'
    else
        printf '\nfalse\n'
    fi
}

controller_keys() { if [ -e $ETC/controller.json ]; then printf '\n%s\n' "$(encoded cat $ETC/controller.json)"; else printf '\nnull\n'; fi; }

# Standard input replaces a damaged controller.json. That is kept, because it may hold the only copy of a newer key.
repair_keys() {
    cp $ETC/controller.json "$(mktemp $ETC/controller.json.damaged-XXXXXX)"
    store_keys controller
}

# controller start|restart FLAGS: standard input is controller.json. One that is there may have newer keys, and stays.
controller() {
    [ -e $ETC/controller.json ] || store_keys controller
    case $2 in *--restore*) [ ! -d $FETCHED ] || mv -T $FETCHED /var/lib/private/berth-controller ;; esac
    flags controller "$2"
    systemctl --quiet enable berth-controller
    systemctl "$1" berth-controller
}

# join ARGUMENT...: standard input is the token.
join() {
    BERTH_JOIN_TOKEN=$(cat) /usr/bin/berth --output name join "$@"
}

set_address() { /usr/bin/berth host set-address "$1"; }

journal() { journalctl --no-pager --quiet --output cat --lines 8 --unit "berth-$1"; }

# Makes an image of this host's `sleep`, so that the check needs no registry.
probe_image() {
    stage=$(mktemp -d)
    trap 'rm -rf "$stage"' EXIT
    cp -L /bin/sleep "$stage/sleep"
    for library in $(ldd /bin/sleep 2>/dev/null | grep -o '/[^ ]*'); do cp -L --parents "$library" "$stage"; done
    chmod 755 "$stage"
    docker rmi --force $PROBE_IMAGE >/dev/null 2>&1 || true
    tar -C "$stage" -cf - . | docker import - $PROBE_IMAGE
}

# The server runs in the PID namespace of the container $1, so that it ends with the task.
probe_serve() {
    pid=$(docker inspect --format '{{.State.Pid}}' "$1")
    nsenter --target "$pid" --net --pid /usr/bin/berth install-probe </dev/null >/dev/null 2>&1 &
}

probe_send() {
    pid=$(docker inspect --format '{{.State.Pid}}' "$1")
    shift
    nsenter --target "$pid" --net /usr/bin/berth install-probe "$@"
}

probe_clean() { docker rmi --force $PROBE_IMAGE; }

# A deregistered instance cannot register again. Without these files, which hold no user data, the agent takes a new ID.
forget_instance() {
    systemctl stop berth-agent
    rm -rf /var/lib/berth-agent/ledger /var/lib/berth-agent/instance.json
}

# forget_original NAME: makes a copy of a host blank. Volumes stay, and the servers' data moves to the folder that it prints.
forget_original() {
    # The servers' own marks move away with their data, and an interrupted run must still find a copy.
    touch $ETC/copy
    for unit in proxy agent controller; do systemctl --quiet disable --now "berth-$unit"; done
    docker ps --all --quiet --filter label=berth.container-instance | xargs -r docker rm --force >/dev/null
    /usr/bin/berth-agent --remove-task-network
    rm -f $ETC/host-seed.json $ETC/controller.env $ETC/*.was-ready
    mkdir -p $ORIGINAL
    kept=$(mktemp -d $ORIGINAL/XXXXXX)
    for unit in proxy agent controller; do
        rm -f $ETC/$unit.json
        data=$(readlink -f /var/lib/berth-$unit)
        mkdir "$kept/$unit"
        # The folder itself may be a mount point.
        [ ! -d "$data" ] || find "$data" -mindepth 1 -maxdepth 1 -exec mv -t "$kept/$unit" {} +
        [ ! -e $ETC/$unit.env ] || flags $unit "$(flags_of $unit | sed -E 's/--(address|host-name)[ =][^ ]*|--behind-nat//g')"
    done
    printf '127.0.1.1 %s\n' "$1" >>/etc/hosts
    hostnamectl set-hostname "$1" 2>/dev/null || { echo "$1" >/etc/hostname && hostname "$1"; }
    sync
    rm $ETC/copy
    echo $ORIGINAL
}

# erase keep|delete all|one VOLUME...: removes Berth. `one` means that the installation goes on without this host.
erase() {
    data=$1 extent=$2
    shift 2
    for unit in proxy agent controller; do
        systemctl --quiet disable "berth-$unit" 2>/dev/null || true
        systemctl stop "berth-$unit" 2>/dev/null || ! is_active $unit
    done
    if has docker; then
        containers=$(docker ps --all --quiet --filter label=berth.container-instance)
        # Databases get the chance to close their files.
        echo "$containers" | xargs -r docker stop >/dev/null || true
        if [ "$data" = delete ]; then
            echo "$containers" | xargs -r docker rm --force --volumes >/dev/null
            { docker volume ls --quiet --filter label=berth.container-instance; printf '%s\n' "$@"; } |
                xargs -r docker volume rm --force -- >/dev/null
        else
            echo "$containers" | xargs -r docker rm --force >/dev/null
        fi
    fi
    [ ! -x /usr/bin/berth-agent ] || /usr/bin/berth-agent --remove-task-network
    close
    if cmp -s $ETC/daemon.json.after $DAEMON; then
        if [ -e $ETC/daemon.json.before ]; then mv $ETC/daemon.json.before $DAEMON; else rm $DAEMON; fi
        systemctl reload docker || true
    fi
    rm -f $ETC/daemon.json.after $ETC/package $ETC/firewall-rules $ETC/*.was-ready
    [ "$extent" = all ] || rm -f $ETC/controller.env
    if has dpkg && dpkg --status berth >/dev/null 2>&1; then
        if [ "$data" = delete ]; then patiently dpkg --purge berth; else patiently dpkg --remove berth; fi
    elif has rpm && rpm --quiet --query berth; then
        patiently rpm --erase berth
    fi
    for name in berth berth-controller berth-agent berth-proxy berth-config; do
        rm -f /usr/bin/$name /usr/lib/systemd/system/$name.service
    done
    rm -rf /usr/share/doc/berth /usr/share/man/man?/berth.* /usr/share/man/man?/berth-* /usr/share/bash-completion/completions/berth \
        /usr/share/zsh/vendor-completions/_berth /usr/share/fish/vendor_completions.d/berth.fish
    if [ "$data" = delete ]; then
        for unit in controller agent proxy; do rm -rf --one-file-system /var/lib/berth-$unit /var/lib/private/berth-$unit; done
        rm -rf $ETC $FETCHED $ORIGINAL
    fi
    systemctl daemon-reload
}

"$@"
# One sync of the file systems also covers what apt, systemctl and the firewall have written.
case $1 in
facts | reach | survey | try_package | controller_keys | journal | probe_*) ;;
*) for folder in /etc /usr/bin /var/lib /var/lib/private; do [ ! -d $folder ] || sync -f $folder; done ;;
esac
