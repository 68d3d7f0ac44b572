#!/usr/bin/env bash
# `deploy.sh FOLDER ADDRESS...`: deploys compose.yaml while a client posts to PORTS of these hosts. A proxy never repeats a POST.
# FOLDER/printed gets the CLI's lines, and FOLDER/requests the statuses, each after the seconds since the start.
set -uo pipefail
folder=$1
shift
mkdir -p "$folder"
rm -f "$folder/stop"
SECONDS=0

until [ -e "$folder/stop" ]; do
    for address; do
        for port in ${PORTS:-8000 8001}; do
            echo "$SECONDS $(curl --silent --output /dev/null --write-out '%{http_code}' --max-time 10 --data note "http://$address:$port/notes")"
        done
    done
    sleep 0.5
done >"$folder/requests" &

{
    berth compose -f "$(dirname "$0")/compose.yaml" up --rollback-on-failure --wait-timeout "${TIMEOUT:-240}" 2>&1
    echo "exit code $?"
} | while IFS= read -r line; do echo "$SECONDS $line"; done >"$folder/printed"

sleep 2
touch "$folder/stop"
wait
