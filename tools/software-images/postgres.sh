#!/bin/sh
# Entrypoint of berth-postgres. Takes the official image's variables, and initializes an empty data directory.
set -eu
case $1 in -*) set -- postgres "$@" ;; esac
[ "$1" = postgres ] || exec "$@"

mkdir -p "$PGDATA"
chmod 700 "$PGDATA"
if [ "$(id -u)" = 0 ]; then
    # Not recursive, so that tests notice a copy of the volume that lost its owners.
    chown postgres:postgres "$PGDATA"
    exec /usr/local/bin/setpriv --reuid postgres --regid postgres --clear-groups "$0" "$@"
fi

if [ ! -s "$PGDATA/PG_VERSION" ]; then
    user=${POSTGRES_USER:-postgres}
    database=${POSTGRES_DB:-$user}
    method=${POSTGRES_HOST_AUTH_METHOD:-scram-sha-256}
    password=${POSTGRES_PASSWORD:-$(cat "${POSTGRES_PASSWORD_FILE:-/dev/null}")}
    if [ -z "$password" ] && [ "$method" != trust ]; then
        echo "The database is not initialized: set POSTGRES_PASSWORD." >&2
        exit 1
    fi
    # shellcheck disable=SC2086 # a list of arguments
    printf '%s\n' "$password" | initdb --username "$user" --pwfile /dev/stdin --auth trust --encoding UTF8 ${POSTGRES_INITDB_ARGS:-}
    echo "host all all all $method" >>"$PGDATA/pg_hba.conf"
    # The image has no LLVM.
    printf '%s\n' "listen_addresses = '*'" 'jit = off' >>"$PGDATA/postgresql.conf"
    pg_ctl --options "-c listen_addresses=''" start
    sql() { psql --username "$user" --set ON_ERROR_STOP=1 "$@"; }
    [ "$database" = postgres ] || echo 'CREATE DATABASE :"name"' | sql --set name="$database" postgres
    for file in /docker-entrypoint-initdb.d/*; do
        case $file in
        *.sql) sql --file "$file" "$database" ;;
        *.sh) sh "$file" ;;
        esac
    done
    pg_ctl stop
fi
exec "$@"
