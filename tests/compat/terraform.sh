#!/usr/bin/env bash
# Runs tests/api/clients/terraform.py for the named stacks of terraform/, or for all, each on a `berth dev` of its own.
# Needs root, Docker and berth-app. The first run installs the AWS provider, 1.5 GB, from conda-forge.
set -euo pipefail
cd "$(dirname "$0")/../.."
BERTH=$(realpath "${BERTH_BIN_DIR:-${CARGO_TARGET_DIR:-target}/debug}")/berth
TOFU=$(tools/conda-program.sh opentofu=1.11.5 tofu)
BERTH_AWS_PROVIDER=${BERTH_AWS_PROVIDER:-$(tools/conda-program.sh terraform-provider-aws=6.46.0 'terraform-provider-aws_v*')}
CLIENTS=$(tools/aws-clients.sh)
DIR=$(mktemp -d)
JOB_IMAGE=berth-app-job:1

unset "${!AWS_@}" BERTH_PROFILE BERTH_ENDPOINTS BERTH_REGION
export BERTH TOFU BERTH_AWS_PROVIDER JOB_IMAGE BERTH_HOME=$DIR/home PYTHONDONTWRITEBYTECODE=1 WITH_CHANGE=1
export AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null
trap '"$BERTH" dev down --quiet 2>/dev/null || true; docker image rm "$JOB_IMAGE" >/dev/null || true; rm -rf "$DIR"' EXIT
container=$(docker create berth-app:1)
docker commit --change 'ENV EXIT_CODE=0' "$container" "$JOB_IMAGE" >/dev/null
docker rm "$container" >/dev/null

# Runs a command for which the name of S3 Control resolves.
with_hosts() {
    { cat /etc/hosts; echo "127.0.0.1 000000000000.localhost"; } >"$DIR/hosts"
    # shellcheck disable=SC2016 # The inner shell expands them.
    unshare --mount sh -c 'mount --bind "$0" /etc/hosts && exec "$@"' "$DIR/hosts" "$@"
}

[ $# -gt 0 ] || set -- tests/compat/terraform/*
failed=()
for stack in "${@##*/}"; do
    "$BERTH" dev --detach --quiet
    eval "$("$BERTH" env)"
    [ "$stack" != hardened ] || "$BERTH" stack hardening ignore
    images="berth-app:1 berth-app:2"
    # New machines have no images.
    [ "$stack" != stack-ec2 ] || images="$("$BERTH" image push --quiet berth-app:1) $("$BERTH" image push --quiet berth-app:2)"
    STACK=$stack IMAGES=$images with_hosts "$CLIENTS/bin/python" tests/api/clients/terraform.py || failed+=("$stack")
    "$BERTH" dev down --quiet
done
[ ${#failed[@]} = 0 ] || { echo "terraform: failed: ${failed[*]}" >&2; exit 1; }
echo "terraform: passed"
