#!/usr/bin/env bash
# A new user deploys, breaks, understands and rolls back a project in a terminal. The argument is the address of the only host.
here=$(dirname "$0")
# shellcheck source=/dev/null
. "$(dirname "$0")/../compose_commands/common.sh"
address=$1
get() { curl -sS --noproxy '*' --connect-to "::$address:" "$@"; }
typed() { python3 "$here/screen.py" timeout --foreground 200 berth "$@" | tee -a "$FOLDER/screen"; }

mkdir notes
cd notes || exit
version() {
    cat >compose.yaml <<YAML
services:
  web:
    image: berth-shell:1
    restart: always
    init: true
    command: [sh, -c, '$1']
    expose: [8080]
    x-berth: {domain: notes.test, allow_http: true}
YAML
}
serve() { version "mkdir /tmp/site; echo $1 | tee /tmp/site/index.html; exec httpd -f -p $2 -h /tmp/site"; }

serve first 8080
says 0 '^Using .*, cluster default' typed compose up --wait
prints first get http://notes.test/
says 0 '\| first' typed logs web
# shellcheck disable=SC2016 # The container expands it.
says 7 'in 40 100' typed exec web sh <<<'until [ "$(stty size)" = "40 100" ]; do sleep 1; done; echo in $(stty size); exit 7'
prints first berth exec web sh -c 'cat /tmp/site/index.html'
ok berth cp web:/tmp/site/index.html copy
prints first cat copy
prints once berth -q run web -- echo once

serve second 9090
# Otherwise the version would get minutes to open its port.
says 4 'error: .*9090' typed compose up --wait --wait-timeout 40
prints first get http://notes.test/
understand() {
    for line in status ps 'ps --all' 'ps --all -o wide' 'compose ps -a' history 'history web' 'logs web' events 'service describe notes-web' 'service events notes-web'; do
        # shellcheck disable=SC2086 # The line has several words.
        typed $line >/dev/null
    done
    for task in $(berth ps --all -o name); do typed task describe "$task" >/dev/null; done
}
understand

version 'echo DATABASE_URL is not set >&2; exit 3'
says 5 'DATABASE_URL is not set' typed compose up --wait
understand
says 0 'Release 3 has failed: .*exited with 3' typed history
says 0 'Essential container in task exited' berth ps --all -o json

serve fourth 8080
ok typed compose up --wait
prints fourth get http://notes.test/
says 0 'restores release 1' typed rollback
prints first get http://notes.test/

has_requests() { berth metric show RequestCount --service web -o name | grep -qv '^0$'; }
for _ in $(seq 90); do has_requests && break; sleep 1; done
ok has_requests
says 0 'CpuUtilized .*ServiceName=notes-web.*latest' typed metric show CpuUtilized --service web
says 0 'did you mean .RequestCount' typed metric show RequestCuont --service web

! grep -Ei 'target[ -]group|essential container' "$FOLDER/screen" >&2 || fail "the user had to read ECS's nouns"
# The progress line has the cause too, and used to end at the terminal's edge.
grep -E 'running, .*9090' "$FOLDER/screen" | grep -Eq '^.{101}' || fail 'no progress line has the whole cause'
