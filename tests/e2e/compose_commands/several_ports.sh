#!/usr/bin/env bash
# A site has two TCP ports, and publishes a third on which nothing listens. The argument is the address of the only host.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
address=$1
get() { curl -sS --noproxy '*' --max-time 40 "$@" 2>&1 | paste -sd ' '; }

# `project VERSION SECOND [SETTING]`: SECOND is the command that opens the second port.
project() {
    cat >compose.yaml <<YAML
name: ports
services:
  web:
    image: berth-shell:1
    init: true
    ports: ["8080:8080", "8081:8081", "8082:8082"]
    command: sh -c 'cd /tmp; echo version=$1 >index.html; httpd -p 8080; $2'
    ${3:-}
volumes: {data: {}}
YAML
}

# `client PORT` never retries. It also ends if the script has failed, and removed its folder.
client() {
    while [ -e compose.yaml ] && [ ! -e stop ]; do
        get "http://$address:$1/"
        sleep 0.1
    done >"responses.$1"
}

project 1 'exec httpd -f -p 8081'
ok compose up --wait
for port in 8080 8081; do says 0 version=1 get --retry 20 --retry-all-errors --retry-delay 1 "http://$address:$port/"; done
client 8080 &
client 8081 &

project broken 'exec httpd -f -p 127.0.0.1:8081'
says 5 'listens on 127.0.0.1:8081.*rolled back' compose up --wait
project broken 'exec httpd -f -p 127.0.0.1:8087'
sed -i s/8081:8081/8081:8087/ compose.yaml
says 5 'listens on 127.0.0.1:8087' compose up --wait

# With a volume, the old task stops first. The requests of the slow port must wait for that port.
project 2 'exec httpd -f -p 8081' 'volumes: ["data:/data"]'
ok compose up --wait
project 3 'sleep 6; exec httpd -f -p 8081' 'volumes: ["data:/data"]'
ok compose up --wait
# So must those of an automatic rollback to that version.
sed -i "s/cd .tmp;/exit 1;/" compose.yaml
says 5 'exited with 1.*rolled back' compose up --wait
says 0 version=3 get "http://$address:8081/"
sleep 1
touch stop
wait
grep -v '^version=[123]$' responses.* >failures && fail "$(wc -l <failures) requests failed: $(head -3 failures)"
for port in 8080 8081; do says 0 version=3 tail -1 "responses.$port"; done

# A rollback may close a port that only the later version has.
project 4 'httpd -p 8082; exec httpd -f -p 8081' 'volumes: ["data:/data"]'
ok compose up --wait
ok timeout 100 berth rollback
says 0 version=3 get "http://$address:8080/"
