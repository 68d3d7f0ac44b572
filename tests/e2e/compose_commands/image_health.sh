#!/usr/bin/env bash
# The HEALTHCHECK of an image, under `berth compose` and `berth up`. The argument is the engine of the only host.
# shellcheck disable=SC2016 # The containers expand their variables.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
ok docker --host "$1" create --name base berth-shell:1
ok docker --host "$1" commit --change 'HEALTHCHECK --interval=1s --timeout=20s --retries=2 CMD test $STATE = good' base checked:1
ok docker --host "$1" rm base

# `project STATE VERSION [SETTING]`. The worker never passes the check.
project() {
    cat >compose.yaml <<YAML
name: shop
services:
  web: {image: "checked:1", restart: always, environment: {STATE: $1}, ${3:-}}
  worker: {image: "checked:1", restart: always, environment: {STATE: idle, VERSION: $2}}
YAML
}
health() { compose ps --status running --format json "$1" | jq -r .Health | sort; }

project good 1
says 0 'shop-worker fails its image.s HEALTHCHECK. That is ignored' compose up --wait
prints healthy health web
prints unhealthy health worker
good=$(compose ps -q web)

project broken 2
says 5 'web fails its image.s HEALTHCHECK.*rolled back to shop-web:1' compose up --wait
for _ in $(seq 60); do [ "$(health web)" = healthy ] || sleep 1; done
prints healthy health web
compose ps -q --status running web | grep -qF "$good" || fail 'the broken version has replaced the good one'

project broken 2 'healthcheck: {disable: true}'
ok compose up --wait
prints '' health web
prints 2 compose exec worker sh -c 'echo $VERSION'
# Turning the check on restarts nothing by itself.
project broken 2
says 0 'No changes' compose up --dry-run
ok compose down

site_health() { berth ps --service site -o json | jq -r '.tasks[].imageHealthStatus'; }
ok berth up site --image checked:1 --port 8080 --set STATE=good
for _ in $(seq 60); do [ "$(site_health)" = HEALTHY ] || sleep 1; done
says 5 HEALTHCHECK berth up site --set STATE=broken
ok berth up site --set STATE=broken --image-health-check false
