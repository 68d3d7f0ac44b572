#!/bin/sh
# Entrypoint of berth-redis. As in the official image, the server runs as redis and accepts remote clients.
set -eu
case $1 in -* | *.conf) set -- redis-server "$@" ;; esac
[ "$1" = redis-server ] || exec "$@"
if [ "$(id -u)" = 0 ]; then
    chown redis:redis .
    exec /usr/local/bin/setpriv --reuid redis --regid redis --clear-groups "$0" "$@"
fi
exec "$@" --protected-mode no
