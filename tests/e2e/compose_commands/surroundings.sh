#!/usr/bin/env bash
# Runs probe.sh under Docker Compose and under Berth. The arguments are the engine of a host, and Docker Compose's program.
HERE=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=/dev/null
. "$HERE/common.sh"
cat >compose.yaml <<'YAML'
name: probe
x-common: &common {image: "berth-shell:1", pull_policy: never, restart: always, stop_grace_period: 1s}
services:
  front: {<<: *common, deploy: {placement: {constraints: [node.labels.side == left]}}}
  api: {<<: *common, deploy: {placement: {constraints: [node.labels.side == right]}}}
  db: {<<: *common, volumes: ["data:/data"]}
  apart: {<<: *common, networks: [apart]}
volumes: {data: {}}
networks: {apart: {}}
YAML
read -r left right < <(berth instance list -o name | paste -sd ' ')
ok berth instance attribute put "$left" side=left
ok berth instance attribute put "$right" side=right

# `report COMMAND...`
report() {
    ok "$@" up --detach --wait
    "$@" exec -T front sh -c "$(cat "$HERE/probe.sh")" probe \
        "$("$@" exec -T api hostname)" "$("$@" exec -T api hostname -i)" "$("$@" exec -T db hostname)"
    ok "$@" down --volumes
}
report env "DOCKER_HOST=$1" "$2" >docker.txt
report compose >berth.txt
paste -d '\n' docker.txt berth.txt | uniq >&2
for name in docker-resolver reverse-lookup peer-hostname; do says 0 "^$name: yes" cat berth.txt; done
sed -n '/^## What a container sees/,/^## /p' "$HERE/../../../docs/reference/compose.md" >table.md
for name in $(diff docker.txt berth.txt | sed -n 's/^[<>] \([^:]*\):.*/\1/p'); do
    grep -q "^| .$name. |" table.md || fail "the manual does not list the difference in $name"
done

# Without a virtual IP, only a new look-up leads nginx to the new task.
cat >compose.yaml <<'YAML'
name: site
services:
  nginx:
    image: berth-nginx:1
    restart: always
    configs: [{source: site, target: /etc/nginx/sites-enabled/default}]
  api:
    image: berth-shell:1
    restart: always
    environment: {REVISION: $REVISION}
    expose: [8080]
    deploy: {endpoint_mode: dnsrr}
configs:
  site:
    content: server { resolver 127.0.0.11 valid=1s; location / { set $$api http://api:8080; proxy_pass $$api; } }
YAML
for revision in first second; do
    export REVISION=$revision
    ok compose up --wait
    says 0 "revision=$revision" compose exec api sh -c '{ printf "GET / HTTP/1.0\r\n\r\n"; sleep 3; } | nc nginx 80'
    nginx+=("$(compose ps -q nginx)")
done
prints "${nginx[0]}" echo "${nginx[1]}"
ok compose down
