#!/usr/bin/env bash
# `with-engine.sh COMMAND...`: runs a command with access to the container engine if that is possible, and otherwise without.
# A user with sudo gets the group of Docker's socket for this command only, because lasting membership is root without a password.
set -euo pipefail
ROOT=$(dirname "$0")/root.sh
SOCKET=/var/run/docker.sock

# The agent does not know Docker's contexts, with which Docker Desktop and rootless Docker name their sockets.
address=$(docker context inspect --format '{{.Endpoints.docker.Host}}' 2>/dev/null) || true
[[ -n ${DOCKER_HOST:-} || $address != unix://* || $address == "unix://$SOCKET" ]] || export DOCKER_HOST=$address

if [ -n "${DOCKER_HOST:-}" ] || [ ! -S $SOCKET ] || [ -w $SOCKET ] || docker version >/dev/null 2>&1 || ! "$ROOT" true; then
    exec "$@"
fi
# sudo resets the environment and logs its arguments, so the variables go through a private file.
variables=$(mktemp)
export -p >"$variables"
# shellcheck disable=SC2016 # The inner shell expands them.
exec "$ROOT" setpriv --reuid "$(id -u)" --regid "$(id -g)" --groups "$(id -G | tr ' ' ,),$(stat -Lc %g $SOCKET)" \
    env -i "$BASH" -c '. "$0" && rm "$0" && exec "$@"' "$variables" "$@"
