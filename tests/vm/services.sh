#!/usr/bin/env bash
# Berth as people install it, from its package and by the words of docs/reference/manual-installation.md:
#   services.sh install PACKAGE   a cluster for a look around; then the first host of the manual, and a service that runs
#   services.sh first_host PACKAGE   only the first host of the manual
#   services.sh upgrade           another version, which touches no container
#   services.sh firewalls         ufw and firewalld as they come: tasks find their endpoint, and others find tasks
#   services.sh way_back          by the words of docs/operate/controllers.md: a backup is restored, and a lost majority gone on without
#   services.sh stateful          volumes and leases work under the units' restrictions
#   services.sh watchdog          systemd restarts frozen processes
#   services.sh rebooted          what has to hold after a reboot of the host
#   services.sh remove            first the package, then what it leaves
# For a machine that may be thrown away, has systemd and the image berth-app:1, and is 10.0.0.1: that of tests/vm.sh, and
# those of tests/vm/container.sh.
set -euo pipefail
SOURCE=$(cd "$(dirname "$0")/../.." && pwd)
UNITS=(berth-controller berth-agent)
TASKS=2
# On a busy machine firewalld and the container engine take turns for a while.
PATIENCE=${BERTH_PATIENCE:-120}

say() { printf '   %s\n' "$*"; }
die() {
    journalctl --no-pager --lines 60 --unit berth-controller --unit berth-agent >&2
    printf 'services: %s\n' "$*" >&2
    exit 1
}

# Repeats a command until it succeeds.
await() {
    local what=$1 end=$((SECONDS + PATIENCE))
    shift
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $end ] || die "waited in vain: $what"
        sleep 0.3
    done
}

# The commands in a part of the manual, without those for hosts that join a cluster. MANUAL is another one.
manual() {
    awk -v heading="## $1" '
        /^```/ { if (is_block && block !~ /--join/) printf "%s", block; is_block = part && $0 == "```sh"; block = ""; next }
        is_block { block = block $0 "\n"; next }
        /^## / { part = $0 == heading }' "$SOURCE/${MANUAL:-docs/reference/manual-installation.md}" | grep . || die "the manual has nothing in '$1'"
}

follow() {
    local commands
    commands=$(manual "$1")
    bash -euxc "$commands" || die "'$1' does not work"
}

# Each container of the service and when it was started: one that goes on says the same.
containers() { docker ps --quiet --filter label=berth.task | sort | xargs -r docker inspect --format '{{.Id}} {{.State.StartedAt}}'; }
all_run() { berth service wait web --timeout 5s && [ "$(containers | wc -l)" = $TASKS ]; }
is_registered() { berth instance list --output name | grep -q .; }
processes() { systemctl show --property MainPID --value "${UNITS[@]}" | grep .; }

deploy_service() {
    berth task-definition register --file "$SOURCE/deploy/demo/web.json"
    berth service create web --task-definition web --desired-count $TASKS
    await "the service runs" all_run
    say "$TASKS tasks run"
}

look_around() {
    berth dev --detach
    deploy_service
    berth dev down
    [ -z "$(containers)" ] || die "containers are left: $(containers)"
}

# The manual's first command prints the beginning of its second.
add_host() {
    local commands printed
    readarray -t commands < <(manual "Add the hosts")
    printed=$(bash -euc "${commands[0]}")
    bash -euc "$printed ${commands[1]##*...}" || die "'Add the hosts' does not work"
    systemctl --quiet is-active berth-proxy || die "the proxy does not run"
}

install_berth() {
    cp "$1" .
    follow "Install the package"
    ! systemctl --quiet is-active "${UNITS[@]}" || die "something runs that nobody has configured"
    ! systemctl start "${UNITS[@]}" 2>/dev/null || die "something starts that nobody has configured"
    man --path berth berth-service berth-controller berth-agent >/dev/null || die "there are no manual pages"
    look_around
    set_up_cluster
    deploy_service
}

first_host() {
    cp "$1" .
    follow "Install the package"
    set_up_cluster
}

set_up_cluster() {
    follow "Create the keys"
    follow "Start the controllers"
    await "the controller serves requests" berth host enable-shared-keys
    follow "Secure the cluster"
    add_host
    await "the host is registered" is_registered
}

# The same programs, as another version.
upgrade() {
    local before earlier
    before=$(containers) earlier=$(processes)
    dpkg-deb --raw-extract berth_*.deb next
    sed -i 's/^Version: .*/&+next/' next/DEBIAN/control
    rm berth_*.deb
    dpkg-deb -Znone --build next . >/dev/null
    rm -r next
    MANUAL=docs/operate/upgrade.md follow "Upgrade by hand"
    dpkg --status berth | grep -q '^Version: .*+next' || die "the version is that of before"
    [ "$(processes | grep -cvxF "$earlier")" = ${#UNITS[@]} ] || die "the programs of before run: $earlier, now $(processes)"
    await "the service is whole after an upgrade" all_run
    [ "$(containers)" = "$before" ] || die "an upgrade touched containers: $before, now $(containers)"
    say "the same containers run after an upgrade"
}

# `get URL`, from the network namespace in HOST if there is one.
get() { ${HOST:+ip netns exec "$HOST"} python3 -c 'import sys, urllib.request as web; print(web.urlopen(sys.argv[1], timeout=3).read().decode())' "$1"; }

# What a task says when it is asked to ask its endpoint who it is.
finds_endpoint() { get "http://$1/ask?at=ECS_CONTAINER_METADATA_URI_V4&path=/task" | grep -q TaskARN; }

own_address() { berth task list --family own --output json | sed -n 's/.*"privateIpv4Address": *"\([^"]*\)".*/\1/p' | head -n 1 | grep .; }

firewalls() {
    local port address HOST=
    port=$(berth task list --service web --output json | sed -n 's/.*"hostPort": *\([0-9]*\).*/\1/p' | head -n 1)
    sed 's/"web"/"own"/; s/"bridge"/"awsvpc"/; s/, "hostPort": 0//' "$SOURCE/deploy/demo/web.json" >own.json
    berth task-definition register --file own.json
    berth task run own --subnet here
    await "a task has an address of its own" own_address
    address=$(own_address)

    ufw --force enable
    await "containers find their endpoint behind ufw" finds_endpoint "10.0.0.1:$port"
    await "a task of its own address does so" finds_endpoint "$address:8080"
    ufw disable

    # Another host, in a network that this one leads to.
    ip netns add neighbour
    ip link add beside type veth peer name eth0 netns neighbour
    ip address add 10.1.0.1/24 dev beside
    ip link set beside up
    ip -n neighbour address add 10.1.0.2/24 dev eth0
    ip -n neighbour link set eth0 up
    ip -n neighbour route add default via 10.1.0.1
    echo BERTH_AGENT_TRUSTED_NETWORKS=10.1.0.0/24 >>/etc/berth/agent.env
    systemctl restart berth-agent
    systemctl start firewalld
    # Until then it lets everything through.
    await "firewalld has its rules" firewall-cmd --state
    HOST=neighbour await "others find a task behind firewalld, and it its endpoint" finds_endpoint "$address:8080"
    HOST='' await "containers find their endpoint behind firewalld" finds_endpoint "10.0.0.1:$port"
    systemctl stop firewalld
    ip link delete beside
    ip netns delete neighbour
    sed -i /^BERTH_AGENT_TRUSTED_NETWORKS=/d /etc/berth/agent.env
    berth task stop "$(berth task list --family own --output name)"
    await "the service is left alone" all_run
    say "tasks and their endpoint are found behind ufw and firewalld"
}

way_back() {
    local before MANUAL=docs/operate/controllers.md
    before=$(containers)
    for part in 'Back up' 'Restore a backup' 'Recover from quorum loss'; do
        follow "$part"
        await "the service is there again after '$part'" all_run
        await "the host is there again after '$part'" is_registered
        [ "$(containers)" = "$before" ] || die "'$part' touched containers: $before, now $(containers)"
    done
    say "the way back leads there, and touches no container"
}

stateful() {
    local rows=/var/lib/docker/volumes/rows/_data/rows
    berth task-definition register --file - <<'JSON'
{"family": "db",
 "volumes": [{"name": "rows", "dockerVolumeConfiguration": {"scope": "shared", "autoprovision": true, "labels": {"berth.volume": "rows"}}}],
 "containerDefinitions": [{"name": "db", "image": "berth-app:1", "memory": 32, "mountPoints": [{"sourceVolume": "rows", "containerPath": "/rows"}]}]}
JSON
    berth service create db --task-definition db --at-most-one --wait --timeout "${PATIENCE}s"
    pgrep -f lease-guard >/dev/null || die "the lease has no guard"
    echo saved >$rows
    berth volume backup rows rows.tar
    echo changed >$rows
    berth volume restore rows rows.tar
    [ "$(cat $rows)" = saved ] || die "the volume was not restored"
    berth service delete db --force
    await "the volume is deleted" berth volume delete rows
    say "a volume was backed up, restored and deleted"
}

are_replaced() { [ "$(processes | grep -vx 0 | grep -cvxF "$1")" = ${#UNITS[@]} ]; }

watchdog() {
    local before frozen
    ! journalctl --unit 'berth-*' | grep 'Watchdog timeout' || die "the watchdog restarted a healthy process"
    before=$(containers) frozen=$(processes)
    xargs kill -STOP <<<"$frozen"
    await "the watchdog restarts the frozen processes" are_replaced "$frozen"
    await "the service is healthy after the restarts" all_run
    [ "$(containers)" = "$before" ] || die "the restarts touched containers: $before, now $(containers)"
    say "the watchdog restarted the controller and the agent"
}

rebooted() {
    await "the service runs again" all_run
    for unit in "${UNITS[@]}"; do
        systemctl --quiet is-active "$unit" || die "$unit does not run"
        [ "$(systemctl show --property NRestarts --value "$unit")" = 0 ] || die "$unit did not start at once"
    done
    say "$TASKS tasks run again after the reboot"
}

# Everything of Berth's on this host, but for its containers.
traces() { find /etc/berth* /etc/systemd/system /lib/systemd/system /var/lib/berth* /var/lib/private/berth* /usr/bin/berth* -name 'berth*' 2>/dev/null; }

remove() {
    local before commands
    before=$(containers)
    readarray -t commands < <(MANUAL=docs/reference/installation.md manual Remove)
    bash -euxc "${commands[0]}"
    ! systemctl --quiet is-active "${UNITS[@]}" || die "programs run that are not there any more"
    [ "$(containers)" = "$before" ] || die "containers went with the package"
    for file in /etc/berth/controller.json /var/lib/berth-controller/ /var/lib/berth-agent/; do
        [ -e "$file" ] || die "$file went with the package"
    done
    bash -euxc "${commands[1]}"
    [ -z "$(traces)" ] || die "something is left: $(traces)"
    say "nothing is left"
}

mkdir -p ~/berth
package=$(realpath "${2:-.}")
cd ~/berth
case ${1:-} in
install) install_berth "$package" ;;
first_host) first_host "$package" ;;
upgrade | firewalls | way_back | stateful | watchdog | rebooted | remove) "$1" ;;
*) sed -n '2,13p' "$0"; exit 2 ;;
esac
