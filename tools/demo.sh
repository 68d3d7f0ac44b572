#!/usr/bin/env bash
# The demo: three controllers and three agents on this machine, a service of six tasks in three zones behind a load balancer, then
# a killed container, a broken version and a killed leader, which nobody notices who asks for the service.
#   demo.sh up      start it all afresh, show what it can do, leave it running
#   demo.sh down    take every trace away: processes, containers, .demo/
# BERTH_DEMO_DIR and BERTH_DEMO_PORT put it elsewhere than .demo/ and the ports 17401 to 17403.
set -euo pipefail
cd "$(dirname "$0")/.."

DEMO=$(realpath --canonicalize-missing "${BERTH_DEMO_DIR:-.demo}")
BIN=$(realpath --canonicalize-missing "${BERTH_BIN_DIR:-${CARGO_TARGET_DIR:-target}/debug}")
# Away from 7400, so that the demo runs beside a cluster that is meant.
PORT=${BERTH_DEMO_PORT:-17401}
CONTROLLERS=127.0.0.1:$PORT,127.0.0.1:$((PORT + 1)),127.0.0.1:$((PORT + 2))
# Where the load balancer of the service answers.
DOOR=$((PORT + 9))
# The published port of the project in deploy/demo/compose.yaml.
export SHOP_PORT=$((PORT + 8))
TASKS=6
PATIENCE=120
export BERTH_HOME=$DEMO/identity
export PATH=$BIN:$PATH

# --- how it looks ---

if [ -t 1 ]; then BOLD=$(printf '\033[1m') PLAIN=$(printf '\033[0m'); else BOLD='' PLAIN=''; fi
title() { printf '\n%s== %s%s\n' "$BOLD" "$*" "$PLAIN"; }
say() { printf '   %s\n' "$*"; }
show() { printf '%s$ %s%s\n' "$BOLD" "$*" "$PLAIN"; "$@"; }
die() { printf 'demo: %s\n' "$*" >&2; exit 1; }
now_ms() { echo $(($(date +%s%N) / 1000000)); }
since() { local ms=$(($(now_ms) - $1)); printf '%d.%d s' $((ms / 1000)) $((ms % 1000 / 100)); }

# Repeats a command until it succeeds.
await() {
    local what=$1 end=$(($(date +%s) + PATIENCE))
    shift
    until "$@" >/dev/null 2>&1; do
        [ "$(date +%s)" -lt "$end" ] || { tail -n 5 "$DEMO"/*/log >&2; die "timed out waiting until: $what"; }
        sleep 0.1
    done
}

# --- processes ---

# start NAME PROGRAM FLAG…: in a session of its own, so that it outlives this script and its terminal.
start() {
    local name=$1
    shift
    mkdir -p "$DEMO/$name"
    rm -f "$DEMO/$name/ready.json"
    setsid "$@" --data-dir "$DEMO/$name/data" --ready-file "$DEMO/$name/ready.json" --ops-listen 127.0.0.1:0 \
        </dev/null >>"$DEMO/$name/log" 2>&1 &
    echo $! >"$DEMO/$name/pid"
    # Or the shell would tell of it when the demo kills it.
    disown
}

is_ready() { [ -s "$DEMO/$1/ready.json" ] || { is_running "$1" || exit_early "$1"; false; }; }
is_running() { kill -0 "$(cat "$DEMO/$1/pid")" 2>/dev/null; }
exit_early() { tail -n 20 "$DEMO/$1/log" >&2; die "$1 exited early; its log is $DEMO/$1/log"; }

address() { echo "$CONTROLLERS" | cut -d, -f"$1"; }
# Where each of them serves the AWS API and the console.
aws_address() { echo "127.0.0.1:$((PORT + 2 + $1))"; }

start_controller() {
    local number=$1 how=--bootstrap
    [ "$number" = 1 ] || how=--join=$(address 1)
    start "controller-$number" berth-controller --identity "$BERTH_HOME/controller.json" --aws-listen "$(aws_address "$number")" \
        --listen "$(address "$number")" --advertise "$(address "$number")" "$how"
    await "controller-$number is ready" is_ready "controller-$number"
}

start_agent() {
    start "agent-$1" berth-agent --identity "$BERTH_HOME/agent.json" --controllers "$CONTROLLERS" --zone "$1" \
        --cpu-units 2048 --memory-mib 1024 --image-pull-behavior prefer-cached
    await "agent-$1 is ready" is_ready "agent-$1"
}

start_proxy() {
    start proxy berth-proxy --identity "$BERTH_HOME/proxy.json" --controllers "$CONTROLLERS"
    await "the proxy is ready" is_ready proxy
}

# --- questions ---

instances() { berth instance list --output name; }
all_registered() { [ "$(instances | wc -l)" = 3 ]; }
tasks() { berth ps --service web --output name; }
containers() {
    local instance
    while read -r instance; do
        docker ps --quiet --filter "label=berth.container-instance=$instance"
    done <"$DEMO/instances" | sort
}
is_gone() { local list; list=$(tasks) && ! echo "$list" | grep -q "$1"; }

# The address of the leader: the one object of the list that says so.
leader() {
    berth controller list --output json | tr -d '\n' | tr '}' '\n' | grep '"leader": *true' |
        sed 's/.*"address": *"\([^"]*\)".*/\1/'
}
another_leads() { local new; new=$(leader) && [ -n "$new" ] && [ "$new" != "$1" ]; }

answers() { curl --silent --show-error --fail --max-time 10 "http://127.0.0.1:$DOOR/"; }

# Asks for the service and the project over and over, as the people do who use them, and notes the status of each answer.
ask_on() {
    local port
    while :; do
        for port in "$DOOR" "$SHOP_PORT"; do
            curl --silent --output /dev/null --write-out '%{http_code}\n' --max-time 10 "http://127.0.0.1:$port/" || true
        done
    done >"$DEMO/answers"
}

# --- the story ---

bring_up() {
    title "Three controllers, three agents, one in each zone, and a proxy"
    berth init --quiet --dir "$BERTH_HOME" --endpoint "$CONTROLLERS" >/dev/null
    local began number zone
    began=$(now_ms)
    for number in 1 2 3; do start_controller "$number"; done
    for zone in a b c; do start_agent "$zone"; done
    start_proxy
    await "three agents are registered" all_registered
    instances >"$DEMO/instances"
    say "up in $(since "$began")"
    show berth controller list
    show berth instance list
}

deploy_service() {
    title "A service of $TASKS tasks, spread over the zones, with one address"
    local began
    show berth task-definition register --file deploy/demo/web.json
    began=$(now_ms)
    show berth service create web --task-definition web --desired-count "$TASKS" --placement-strategy spread=zone \
        --port 8080 --expose "$DOOR"
    show berth service wait web
    say "$TASKS tasks running after $(since "$began")"
    show berth ps
    await "the load balancer responds" answers
    show answers
}

deploy_project() {
    title "A Compose project"
    show berth compose --file deploy/demo/compose.yaml up --wait
    ask_on &
    ASKING=$!
    disown
}

# What the people saw who asked all the time.
count_answers() {
    local all failed
    kill "$ASKING"
    all=$(wc -l <"$DEMO/answers")
    failed=$(grep -vc '^200$' "$DEMO/answers" || true)
    title "$all requests were sent meanwhile, and $failed failed"
    [ "$failed" = 0 ] || { sort "$DEMO/answers" | uniq -c >&2; die "a request failed"; }
    show berth load-balancer describe web
}

lose_container() {
    title "A container is killed outside Berth"
    local container task began
    task=$(tasks | sed -n 1p)
    container=$(docker ps --quiet --filter "label=berth.task=$task")
    began=$(now_ms)
    show docker kill "$container"
    await "the killed task is no longer counted" is_gone "$task"
    berth service wait web >/dev/null
    say "$TASKS tasks running again after $(since "$began")"
    show berth ps
}

deploy_broken_version() {
    title "A new version of the project needs more memory than it may use"
    local began status=0
    began=$(now_ms)
    show env CACHE_MIB=64 berth compose --file deploy/demo/compose.yaml up --wait 2>&1 || status=$?
    [ "$status" = 5 ] || die "the broken version ended with exit code $status, not 5"
    say "rejected after $(since "$began"), while the good version kept serving"
    berth service wait shop-web >/dev/null
    show berth compose --project-name shop history
}

lose_leader() {
    title "The leader is killed"
    local old number began before
    old=$(leader)
    before=$(containers)
    for number in 1 2 3; do [ "$(address "$number")" != "$old" ] || break; done
    began=$(now_ms)
    show kill -9 "$(cat "$DEMO/controller-$number/pid")"
    await "another controller is the leader" another_leads "$old"
    say "$(leader) is the leader after $(since "$began")"
    show berth service wait web
    [ "$(containers)" = "$before" ] || die "containers were restarted or replaced"
    say "the same containers are still running"
    began=$(now_ms)
    show berth service scale web $((TASKS + 3)) --wait
    say "$((TASKS + 3)) tasks running after $(since "$began")"
    say "and the killed controller comes back:"
    start_controller "$number"
    await "all controllers can be reached" all_reachable
    show berth controller list
    show berth ps
}

all_reachable() {
    [ "$(berth controller list --output json | grep -c '"reachable": *true')" = 3 ]
}

farewell() {
    export BERTH_CONSOLE_URL=http://$(aws_address 1)
    title "It is still running. Try"
    say "export BERTH_HOME=$BERTH_HOME BERTH_CONSOLE_URL=$BERTH_CONSOLE_URL PATH=$BIN:\$PATH"
    say "berth service scale web 12 --wait"
    say "berth logs -f service/web"
    say "berth events"
    say "berth console"
    say "make demo-down      stops the demo"
    title "The console; this login link is valid for one minute"
    berth console --no-browser
}

# --- the end ---

stop_processes() {
    local file pid
    for file in "$DEMO"/agent-*/pid "$DEMO"/controller-*/pid "$DEMO"/proxy/pid; do
        [ -f "$file" ] || continue
        pid=$(cat "$file")
        # The number may be somebody else's by now.
        case $(readlink "/proc/$pid/exe" 2>/dev/null || true) in */berth-*) kill -9 "$pid" || true ;; esac
    done
}

remove_containers() {
    local instance containers
    [ -f "$DEMO/instances" ] || return 0
    while read -r instance; do
        containers=$(docker ps --all --quiet --filter "label=berth.container-instance=$instance")
        # shellcheck disable=SC2086  # ids, one word each
        [ -z "$containers" ] || docker rm --force --volumes $containers >/dev/null
        rm -rf "/run/berth/$instance" "/dev/shm/berth/$instance"
    done <"$DEMO/instances"
}

down() {
    stop_processes
    remove_containers
    # Says no where another agent of this host still needs it.
    "$BIN/berth-agent" --remove-task-network 2>/dev/null || true
    rm -rf "$DEMO"
}

case ${1:-} in
up)
    down
    mkdir -p "$DEMO"
    bring_up
    deploy_service
    deploy_project
    lose_container
    deploy_broken_version
    lose_leader
    count_answers
    farewell
    ;;
down) down ;;
*) sed -n '2,6p' "$0"; exit 2 ;;
esac
