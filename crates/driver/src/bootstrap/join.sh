#!/bin/sh
# The end of the script that joins a host. bootstrap.rs sets $token and the arguments of `berth join`.

if ! command -v berth >/dev/null; then
    echo 'Berth is not installed on this machine.' >&2
    exit 1
fi
# The network or the controllers may not be ready. Exit code 2 is a usage error, which a retry does not fix.
attempts=20
while :; do
    BERTH_JOIN_TOKEN=${token:?} berth join "$@" </dev/null
    status=$?
    attempts=$((attempts - 1))
    case $status:$attempts in 0:* | 2:* | *:0) exit $status ;; esac
    sleep 5
done
