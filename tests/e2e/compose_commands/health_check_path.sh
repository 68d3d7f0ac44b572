#!/usr/bin/env bash
# A release changes nothing but the path of the load balancer's health check, to one that the site does not have.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
statuses() { berth history site -o json | jq -r '.releases | sort_by(.number) | .[].status'; }

ok berth up site --image berth-shell:1 --port 8080 -- sh -c 'touch /tmp/index.html; exec httpd -f -p 8080 -h /tmp'
says 5 '/missing.* 404|404.*/missing' berth up site --health-check /missing
for _ in $(seq 60); do statuses | grep -q IN_PROGRESS && sleep 1; done
prints 'SUCCEEDED FAILED SUCCEEDED' statuses
ok berth service wait site --timeout 60s
