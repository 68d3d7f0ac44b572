#!/usr/bin/env bash
# Services stay on their own data through restarts, previews and edits. It needs real containers.
# shellcheck disable=SC2016 # The containers expand their variables.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
cat >compose.yaml <<'YAML'
name: shop
services:
  db: {image: "berth-shell:1", pull_policy: never, volumes: ["./data:/data", "./config:/config"]}
YAML
mkdir config
echo first >config/db.conf
ok compose up -d --wait
ok compose exec db sh -c 'echo production >/data/$(hostname)'
ok compose restart
ok compose up -d --wait
prints production compose exec db sh -c 'cat /data/$(hostname)'

says 0 'apart from the data of another project' compose -p preview up -d --wait
ok compose -p preview exec db sh -c 'echo preview >/data/$(hostname)'
prints production compose exec db sh -c 'cat /data/*'
ok compose -p preview down -v

# In another checkout, because the test's host counts as this machine, on which a volume's own folder may change.
mkdir checkout
cp -r compose.yaml config checkout
says 0 'No changes' compose -f checkout/compose.yaml up -d
echo second >checkout/config/db.conf
says 1 './config has changed since it seeded' compose -f checkout/compose.yaml up -d

ok compose down
says 2 'of another project, which is not running' compose -p renamed up -d

cat >compose.yaml <<'YAML'
services:
  db: {image: "berth-shell:1", pull_policy: never, volumes: ["rows:/data"]}
volumes: {rows: {name: rows}}
YAML
ok compose -p one up -d --wait
says 1 'cannot write to volume rows, because service one-db does' compose -p two up -d
sed -i 's/pull_policy/labels: {berth.writers: "one-db,two-db"}, &/' compose.yaml
ok compose -p two up -d --wait
