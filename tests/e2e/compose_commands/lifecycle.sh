#!/usr/bin/env bash
# The commands of `berth compose` that need no containers.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
cat >compose.yaml <<'YAML'
name: shop
services:
  db: {image: db, restart: always, environment: [UNSET_A, UNSET_B], attach: false}
  web.app: {image: web, restart: always, environment: [UNSET_A], attach: false, depends_on: [db], scale: 2}
  agent: {image: agent, restart: always, deploy: {mode: global}}
  tool: {image: tool, restart: always, profiles: [tools]}
  front: {image: front, scale: 0, ports: ["${PORT:-8000}:80"]}
YAML
running() { compose ps --status running --format json | jq -r .Service; }

says 0 '^project shop: variables without.*: UNSET_A, UNSET_B$' compose up --dry-run
says 0 '^services db, web.app: .attach' compose up --dry-run
says 0 "^service front: .*proxy's address" compose up --dry-run
for verb in up down ps logs run restart stop start pull; do says 2 'no such service: absent' compose $verb absent; done
says 1 'not deployed' compose start

ok compose up -d web.app
prints 'db web.app web.app' running
ok compose up -d --remove-orphans tool
ok compose up -d
prints 'agent db tool web.app web.app' running
says 0 'front .*:8000' compose ps --all
prints 'agent db front web.app' compose config --services
prints '' compose config -q
says 0 '^name: shop' env -C / berth compose --project-directory "$PWD" config
says 0 '^shop +running\(5\)' compose ls
says 0 '^[^ ]+:8000$' compose port front 80
says 1 'no load balancer' compose port db 80
says 0 '^[0-9.]+$' compose version --short
says 2 'exec SERVICE ps' compose top
says 2 'several tasks' compose cp compose.yaml web.app:/
says 1 'no task number 3' compose exec --index 3 web.app true

for command in restart 'up -d --force-recreate'; do
    read -ra words <<<"$command"
    before=$(compose ps -q web.app) db=$(compose ps -q db)
    ok compose "${words[@]}" web.app
    compose ps -q web.app | grep -vF "$before" >&2 || fail "$command started no task"
    prints "$db" compose ps -q db
done

ok berth service autoscale shop-web-app --min 2 --max 4 --cpu 50
ok compose stop
ok compose stop
prints '' running
says 0 'Suspended.*scale-out' berth service scaling shop-web-app
ok compose start
prints 'agent db tool web.app web.app' running
! berth service scaling shop-web-app | grep Suspended || fail 'scaling stays suspended'
says 0 'No changes' compose up -d
ok compose kill web.app
ok compose rm -sf agent
prints 'db tool' running
ok compose up -d
prints 'agent db tool web.app web.app' running
says 0 'No changes' compose up -d

says 0 'network of service shop-db' berth schedule create nightly -t shop-db --cron '0 0 1 1 ? *'
says 0 'settings of service shop-db' berth run shop-db:1 --detach
says 1 'no task or service' berth logs absent

ok berth cluster create staging
PORT=8001 says 0 '^\+ namespace shop.staging' berth apply -C staging db front
PORT=8001 says 0 'No changes' berth apply -C staging db front
says 0 'No changes' berth apply
says 0 'Deleted network shop_default' compose down -C staging

says 0 'Kept shop-tool' compose down
prints tool running
prints '' berth load-balancer list -o name
rm compose.yaml
says 0 'Did not delete network' compose -p shop down
prints '' berth service list -o name
ok compose -p shop down
says 1 'give --security-group' berth schedule create other -t shop-db --every 1h
says 1 'give --security-group' berth run shop-db

database() { echo "{name: app, services: {$1: {image: db, restart: always, volumes: [data:/data]}}, volumes: {data: {}}}" >compose.yaml; }
database db
ok compose up -d
database postgres
says 1 'write to volume app_data beside service app-db' compose up -d
prints db running
ok compose up -d --remove-orphans
prints postgres running
ok compose down

ok berth iam enforce --strict --force
key=$(berth key create --role deployer -C default -o json)
BERTH_ACCESS_KEY_ID=$(jq -r '.. | .accessKeyId? // empty' <<<"$key")
BERTH_SECRET_ACCESS_KEY=$(jq -r '.. | .secretAccessKey? // empty' <<<"$key")
export BERTH_ACCESS_KEY_ID BERTH_SECRET_ACCESS_KEY
echo '{name: own, services: {web: {image: web, read_only: true}}}' >compose.yaml
says 0 deployer berth whoami
ok compose up -d
ok compose run -d web
prints 'web web' eval 'compose ps -a --format json | jq -r .Service'
for verb in stop start down; do ok compose $verb; done
prints '' compose ps -aq
