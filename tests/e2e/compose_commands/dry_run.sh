#!/usr/bin/env bash
# What the controllers reject fails the dry run, and `up` then changes nothing. A hopeless wait ends with its cause.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
until berth iam enforce --strict >&2; do sleep 1; done
deployer=$(key deployer default)
echo secret >token
# `project SETTINGS` writes a project whose last service has these settings.
project() {
    cat >compose.yaml <<YAML
name: shop
services:
  db: {image: db, restart: always, secrets: [token], ports: ["5432:5432"], volumes: ["data:/data", "./token:/token:ro"]}
  web: {image: web, restart: always, depends_on: [db], $1}
secrets: {token: {file: token}}
volumes: {data: {}}
YAML
}
everything() { for kind in service secret load-balancer task-definition; do berth $kind list -o name; done; }

while IFS='|' read -r cause settings; do
    project "$settings"
    for flag in --dry-run --detach; do says 1 "$cause" as "$deployer" compose up $flag; done
done <<ROWS
may not mount /srv|volumes: ["/srv:/srv"]
https://a.example.test|x-berth: {domain: "https://a.example.test"}
[Ii]dle|x-berth: {domain: a.example.test, idle: 4s}
ROWS
prints '' everything

project "x-berth: {domain: [$(seq -s, -f 'd%g.example.test' 21)]}"
says 0 'did not check all changes.*not authorized' as "$(key viewer default)" compose up --dry-run
ok as "$deployer" compose up --dry-run 2>notes
! grep 'did not check' notes || fail 'the dry run was abandoned'
ok berth cluster quota default --tasks 1
says 0 'would need 2 tasks, and its quota is 1' as "$deployer" compose up --dry-run
prints '' everything

says 5 'shop-web cannot start.*quota of 1 tasks' as "$deployer" compose up --detach
ok berth cluster quota default --tasks none
says 0 d21.example.test berth domain list
project 'mem_reservation: 64g'
says 5 'A new task needs 65536 MiB' compose up --wait
project 'platform: linux/arm64'
says 5 'no host has that architecture' compose up --wait
says 4 'not stable.*its image is built for arm64' berth service wait shop-web --timeout 1s

says 1 'nothing was deleted' as "$deployer" compose down --volumes
says 0 'shop-db +ACTIVE' berth service list
seq -f 'V%g=x' 1200 >large.env
says 1 'task definition of shop-db can have' berth config set shop-db --secret-env-file large.env

project ''
secret=$(berth secret list -o name | grep -m1 token)
ok berth secret delete "$secret"
says 1 "secret $secret is scheduled for deletion" compose up --dry-run
