#!/usr/bin/env bash
# `root.sh COMMAND...`: runs a command as root, directly or with sudo. Fails without a message if neither is possible.
set -u
[ "$(id -u)" != 0 ] || exec "$@"
command -v sudo >/dev/null || exit 1
if ! sudo -n true 2>/dev/null; then
    # Asks for a password only at a terminal, and only if sudo knows this user.
    [ -t 0 ] && [[ $(LC_ALL=C sudo -nv 2>&1) == *' is required'* ]] || exit 1
fi
exec sudo "$@"
