#!/usr/bin/env bash
# A day with the project in notes/. It prints day.txt.
#   day.sh ADDRESS COMMAND...   ADDRESS serves the published port, and COMMAND is `docker compose` or `berth compose`
set -euo pipefail
ADDRESS=$1 COMMAND=("${@:2}") FOLDER=$(mktemp -d -p /var/tmp)
exec </dev/null
compose() { "${COMMAND[@]}" "$@"; }
get() { curl -fsS --max-time 10 --retry 30 --retry-all-errors --retry-delay 1 "http://$ADDRESS:8080$1"; }
running() { compose ps --services --status running | sort | xargs echo running:; }
cp -r "$(dirname "$0")/notes" "$FOLDER/first"
cd "$FOLDER/first"

echo '# up'
compose up -d --build >&2
running
get /edition
get /
compose logs --no-log-prefix migrate

echo '# exec and run'
echo "insert into notes values ('exec')" | compose exec -T -u postgres db psql
compose exec -T -w /tmp -e WORD=given app sh -c 'pwd; env | grep ^WORD; exit 3' || echo "exit $?"
echo run | compose run --rm -T --no-deps app python3 notes.py add
compose run --rm -T --no-deps --entrypoint sh app -c 'env | grep PGHOST; exit 4' || echo "exit $?"
get /

echo '# stop, start and restart'
compose stop web >&2
running
compose start web >&2
compose restart db >&2
running
get /

echo '# up from another folder'
# Docker Compose needs ./postgres to move along. Under Berth this machine never has that folder.
mv "$FOLDER/first" "$FOLDER/second"
cd "$FOLDER/second"
sed -i s/first/second/ nginx.conf app/notes.py
compose up -d --build --wait >&2
get /edition
get /

echo '# down keeps ./postgres, also with -v'
compose down -v >&2
running
curl -s --max-time 10 "http://$ADDRESS:8080/" || echo closed
compose up -d >&2
get /
compose down >&2
