#!/usr/bin/env bash
# The day of two teams with their own keys, in strict mode. The arguments are the address of a host, and a backup store.
# shellcheck disable=SC2016 # The container expands the dump command.
# shellcheck disable=SC2030,SC2031 # Each day has its own keys.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
until berth iam enforce --strict >&2; do sleep 1; done
mkdir -p "$2" web
ok berth backup enable "$2"
deployer=$(key deployer default) address=$1 stranger=$(key viewer other)
printf '%s\n' 'FROM berth-app:1' 'EXPOSE 8080' >web/Dockerfile
cat >compose.yaml <<'YAML'
name: shop
services:
  db:
    image: berth-shell:1
    restart: always
    volumes: ["./data:/data"]
  web: {build: web, restart: always, scale: 2, x-berth: {domain: "${COMPOSE_PROJECT_NAME}.${BERTH_CLUSTER:-default}.test"}}
YAML
in_db() { as "$owner" compose -p "$1" exec db sh -c "$2"; }

mkdir data && echo local >data/rows
says 2 './data has local content' as "$deployer" compose up --dry-run
rm data/rows
says 0 '^\+ image' as "$deployer" compose build --no-cache

# Both teams give their projects the same names.
day() (
    export BERTH_CLUSTER=$1
    local deployer owner volume
    deployer=$(key deployer "$1") owner=$(key admin "$1")
    ok as "$deployer" compose up --wait
    says 0 revision=1 curl -sSk --noproxy '*' --resolve "shop.$1.test:443:$address" "https://shop.$1.test/"
    prints 2 in_db shop 'nslookup -type=a tasks.web | grep -c ^Name'
    prints 2 in_db shop 'for n in 1 2; do nslookup -type=a shop-web-$n | grep -A1 ^Name | grep ^Address; done | sort -u | wc -l'
    # A key with host access must find the same data.
    says 0 'No changes' compose up --dry-run

    volume=$(berth volume list -o name)
    ok in_db shop "echo $1 >/data/rows"
    ok as "$deployer" berth backup run "$volume"
    ok as "$owner" berth backup verify "$volume"
    ok in_db shop 'echo lost >/data/rows'
    ok as "$deployer" berth backup restore "$volume"
    ok as "$deployer" compose up --wait
    prints "$1" in_db shop 'cat /data/rows'

    ok as "$deployer" compose -p preview up --detach
    prints '' in_db preview 'ls /data'
    ok as "$deployer" compose -p preview down --volumes
    ok as "$owner" berth volume delete "preview${volume#shop}"
    ok as "$deployer" berth status
)
day other &
day default
wait
volume=$(berth volume list -o name | grep ^shop)

echo 'services: {db: {x-berth: {backup: {command: "echo hunter$$((1+1)) >&2; exit 1"}}}, web: {x-berth: {domain_port: 81}}}' >compose.override.yaml
says 4 'listens on 0.0.0.0:8080, but requests go to port 81' as "$deployer" compose up --wait --wait-timeout 60
says 4 'make the application listen on 0.0.0.0:81' berth service wait shop-web --timeout 1s
says 5 hunter2 as "$deployer" berth backup run "$volume"
ok as "$stranger" berth --cluster other backup list -o json 2>seen
! grep -E 'hunter2|"default"' seen || fail 'another team sees the backup'
says 1 'the dump command did not succeed' berth status
! berth events | grep hunter2 || fail 'an event quotes the dump'
