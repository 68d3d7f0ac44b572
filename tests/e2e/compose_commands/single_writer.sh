#!/usr/bin/env bash
# A site that must stop before it starts is updated, restarted and broken. The argument is the address of the only host.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
address=$1
get() { curl -sSk --noproxy '*' --max-time 40 --connect-to "::$address:" --write-out ' %{http_code}\n' "$@" 2>&1 | paste -sd ' '; }
# The server does not handle SIGTERM, and each request adds a row.
cat >compose.yaml <<'YAML'
name: notes
services:
  web:
    image: berth-shell:1
    init: true
    restart: always
    ports: ["8080:8080"]
    environment: {VERSION: "${V:-}"}
    command:
      - sh
      - -c
      - |
        ${BEFORE:-true} || exit 1
        mkdir -p /tmp/cgi-bin; touch /tmp/index.html
        printf '#!/bin/sh\necho $$QUERY_STRING >>/data/rows; sleep 0.1; printf "\\r\\nversion=%s"' "$$VERSION" >/tmp/cgi-bin/add
        chmod +x /tmp/cgi-bin/add; sleep 3; exec httpd -f -p 8080 -h /tmp
    volumes: ["data:/data"]
    x-berth: {domain: notes.test}
volumes: {data: {}}
YAML
V=1 ok compose up --wait
says 0 ' 200$' get --retry 20 --retry-delay 1 https://notes.test/

# `write NAME URL`: one client that never retries.
write() {
    local count=0
    until [ -e stop ]; do
        count=$((count + 1))
        echo "$1$count $(get --data '' "$2/cgi-bin/add?$1$count")"
    done >"responses.$1"
}
write domain https://notes.test &
write port http://notes.test:8080 &
V=2 ok compose up --wait
ok compose restart
ok berth restart notes-web
V=3 ok compose up --wait
sleep 1
touch stop
wait
grep -Ev 'version=[123] 200$' responses.* >failures && fail "$(wc -l <failures) requests failed: $(head -3 failures)"
for client in domain port; do says 0 version=3 tail -1 "responses.$client"; done
compose exec web cat /data/rows | sort >rows
cut -d ' ' -f 1 responses.* | sort | diff - rows >&2 || fail 'rows were lost or doubled'

# Once a version has failed and stays, nobody waits for it.
V=4 BEFORE='touch /data/migrated; false' says 5 'may have (migrated|changed)' compose up --wait
says 0 'Temporarily unavailable.* 503$' get --max-time 5 --header 'Accept: text/html' https://notes.test/
