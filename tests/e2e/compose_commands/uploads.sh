#!/usr/bin/env bash
# A site with a volume for uploads is updated, broken, and put into maintenance. The argument is the address of the only host.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
address=$1
until deployer=$(key deployer default); do sleep 1; done
get() { curl -sSk --noproxy '*' --max-time 20 --connect-to "::$address:" --write-out '\n%{http_code}\n' "$@"; }
cat >compose.yaml <<'YAML'
name: shop
services:
  web:
    image: berth-shell:1
    restart: always
    expose: [8080]
    environment: {REVISION: "${V:-}", START_DELAY_MS: "${DELAY:-0}"}
    command: [sh, -c, "${BEFORE:-true} && exec /berth-app"]
    volumes: ["uploads:/uploads"]
    x-berth: {domain: shop.test}
volumes: {uploads: {}}
YAML
V=1 BEFORE='echo picture >/uploads/a' says 0 'set .deploy.update_config.order: start-first' as "$deployer" compose up --wait

# Without the declaration, a version is taken back only if it has written nothing.
V=2 BEFORE=false says 5 'rolled back' as "$deployer" compose up --wait --rollback-on-failure
says 0 revision=1 get --retry 20 --retry-delay 1 https://shop.test/
V=3 BEFORE='touch /uploads/migrated; false' says 5 'may have (migrated|changed)' as "$deployer" compose up --wait --rollback-on-failure

# Visitors get a page while the site is down, and programs get text.
says 0 '<h1>Temporarily unavailable' get --header 'Accept: text/html' https://shop.test/
says 0 '^The service' get https://shop.test/

V=4 ok as "$deployer" compose up --wait
echo 'services: {web: {deploy: {update_config: {order: start-first}}}}' >compose.override.yaml
(until [ -e stop ]; do get https://shop.test/ 2>&1 | paste -sd ' '; sleep 0.05; done >responses) &
V=5 DELAY=8000 ok as "$deployer" compose up --wait
V=6 BEFORE='touch /uploads/again; false' says 5 'rolled back' as "$deployer" compose up --wait --rollback-on-failure
sleep 2
touch stop
wait
echo "$(wc -l <responses) requests" >&2
grep -Ev 'revision=[45].* 200$' responses >failures && fail "$(wc -l <failures) requests failed: $(sort -u failures | head -3)"
says 0 revision=4 head -1 responses
says 0 revision=5 tail -1 responses
prints picture compose exec web cat /uploads/a

# A release does not end maintenance, and the page is the user's own.
shows() { for _ in $(seq 50); do get https://shop.test/cart | paste -sd ' ' | grep -Eq "$1" && return; sleep 0.2; done; return 1; }
ok as "$deployer" berth domain maintenance shop.test on
ok shows 'Down for maintenance.* 503$'
says 0 '^503$' get --head --http2 https://shop.test/
echo '<p>Back at 9 ✓</p>' >own.html
ok as "$deployer" berth domain maintenance web on --page own.html
V=7 says 0 'shows its maintenance page' as "$deployer" compose up --wait
ok shows '^<p>Back at 9 ✓</p> +503$'
says 0 MAINTENANCE berth domain list
says 1 AccessDenied as "$(key viewer default)" berth domain maintenance shop-web off
ok as "$deployer" berth domain maintenance shop off
ok shows ' (200|404)$'

# An alarm watches a series that exists, or says that it has no data.
says 0 'no data for RequestCuont' berth alarm create typo --metric RequestCuont --service web --above 1
says 0 'Saved alarm' berth alarm create busy --metric CPUUtilization --service web --above 90
says 0 'ServiceName=shop-web' berth alarm describe busy
