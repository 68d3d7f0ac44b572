#!/usr/bin/env bash
# A team's day with its own keys, in strict mode. The arguments are the address of the only host, and a backup store.
# shellcheck disable=SC2016 # The container expands the dump command.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
until berth iam enforce --strict >&2; do sleep 1; done
mkdir -p "$2" web
ok berth backup enable "$2"
ok berth cluster create other
deployer=$(key deployer default) owner=$(key admin default) stranger=$(key viewer other)
printf '%s\n' 'FROM berth-app:1' 'EXPOSE 8080' >web/Dockerfile
cat >compose.yaml <<'YAML'
name: shop
services:
  db:
    image: berth-shell:1
    restart: always
    volumes: ["./data:/data"]
  web: {build: web, restart: always, scale: 2, x-berth: {domain: "${COMPOSE_PROJECT_NAME}.example.test"}}
YAML
in_db() { as "$owner" compose -p "$1" exec db sh -c "$2"; }

mkdir data && echo local >data/rows
says 2 './data has local content' as "$deployer" compose up --dry-run
rm data/rows
says 0 '^\+ image' as "$deployer" compose build --no-cache
ok as "$deployer" compose up --wait
says 0 revision=1 curl -sSk --noproxy '*' --resolve "shop.example.test:443:$1" https://shop.example.test/
prints 2 in_db shop 'nslookup -type=a tasks.web | grep -c ^Name'
# A key with host access must find the same data.
says 0 'No changes' compose up --dry-run

volume=$(berth volume list -o name)
ok in_db shop 'echo saved >/data/rows'
ok as "$deployer" berth backup run "$volume"
ok as "$owner" berth backup verify "$volume"
ok in_db shop 'echo lost >/data/rows'
ok as "$deployer" berth backup restore "$volume"
ok as "$deployer" compose up --wait
prints saved in_db shop 'cat /data/rows'

ok as "$deployer" compose -p preview up --detach db
prints '' in_db preview 'ls /data'
ok as "$deployer" compose -p preview down --volumes
ok as "$owner" berth volume delete "preview${volume#shop}"
ok as "$deployer" berth status

echo 'services: {db: {x-berth: {backup: {command: "echo hunter$$((1+1)) >&2; exit 1"}}}, web: {x-berth: {domain_port: 81}}}' >compose.override.yaml
says 4 'health check of port 81 fails' as "$deployer" compose up --wait --wait-timeout 60
says 5 hunter2 as "$deployer" berth backup run "$volume"
ok as "$stranger" berth --cluster other backup list -o json 2>seen
! grep -E "hunter2|$volume" seen || fail 'another team sees the backup'
says 1 'the dump command did not succeed' berth status
