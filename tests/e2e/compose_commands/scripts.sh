#!/usr/bin/env bash
# The commands and flags that scripts for Docker Compose use.
# shellcheck disable=SC2016 # The containers expand their variables.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
cat >compose.yaml <<'YAML'
name: shop
services:
  web: {image: "berth-shell:1", init: true, restart: always, scale: 2, command: sh -c 'hostname; sleep 9999'}
  check: {image: "berth-shell:1", restart: "no", profiles: [test], depends_on: [web], command: sh -c 'echo checked; exit $CODE'}
YAML
export CODE=0
running() { compose ps --status running --format json | jq -r .Service; }

says 2 'use .--compose-profile test.' compose --profile test ps

ok compose create
prints '' running
says 0 'The services exist' compose create
ok compose start --wait
prints 'web web' running
started=$(compose ps -q | paste -sd ' ')
ok compose up --wait
prints "$started" compose ps -q
prints "$(compose exec --index 2 web hostname)" compose logs --no-log-prefix --index 2 web

echo FROM_FILE=file >test.env
prints 'file unset' compose --env-file test.env run -e FROM_FILE -e NOWHERE web sh -c 'echo $FROM_FILE ${NOWHERE-unset}'

for CODE in 0 0 7; do
    says $CODE '\| checked' compose up --abort-on-container-exit check
    prints '' running
done
says 7 'exited with code 7' compose wait check
