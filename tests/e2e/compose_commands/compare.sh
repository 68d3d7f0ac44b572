#!/usr/bin/env bash
# Runs day.sh from the client of a site: under Docker Compose on m4, and under Berth on m1 to m3. m4 also builds for Berth.
set -euo pipefail
HERE=$(dirname "$0")
install -D -m 600 ~/ssh_config ~/.ssh/config
tar -ch -C "$HERE" . -C /srv docker-compose | ssh m4 'mkdir -p /var/day && tar -x -C /var/day'
ssh -n m4 'DOCKER_BUILDKIT=0 bash /var/day/day.sh 10.0.0.14 /var/day/docker-compose' | diff -u "$HERE/day.txt" -
DOCKER_HOST=ssh://m4 bash "$HERE/day.sh" 10.0.0.12 berth compose | diff -u "$HERE/day.txt" -
