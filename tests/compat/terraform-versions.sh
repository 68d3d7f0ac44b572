#!/usr/bin/env bash
# Applies terraform-versions/ with the named versions of the AWS provider, or with 4, 5 and 6, by the commands of docs/aws/terraform.md.
# It runs in a network namespace with no way out, because version 4 calls AWS for every endpoint that is not set.
# Needs root. The first run installs the providers, 3 GB, from conda-forge.
set -euo pipefail
cd "$(dirname "$0")/../.."
ROOT=$PWD

if [ "${1:-}" != --inside ]; then
    [ $# -gt 0 ] || set -- 4.67.0 5.100.0 6.46.0
    tofu=$(tools/conda-program.sh opentofu=1.11.5 tofu)
    PATH=$(realpath "${BERTH_BIN_DIR:-${CARGO_TARGET_DIR:-target}/debug}"):$(dirname "$tofu"):$(tools/aws-clients.sh)/bin:$PATH
    for version; do
        provider=$(tools/conda-program.sh "terraform-provider-aws=$version" 'terraform-provider-aws_v*')
        unshare --net --mount tests/compat/terraform-versions.sh --inside "$version" "$provider"
        echo "terraform-versions: $version passed"
    done
    exit
fi

VERSION=$2
DIR=$(mktemp -d)
unset "${!AWS_@}" BERTH_PROFILE BERTH_ENDPOINTS BERTH_REGION
export AWS_EC2_METADATA_DISABLED=true
export BERTH_HOME=$DIR/home AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null
export TF_CLI_CONFIG_FILE=$DIR/tofurc TF_INPUT=0 TF_CLI_ARGS_apply=-parallelism=30
trap 'berth dev down --quiet || true; rm -rf "$DIR"' EXIT
ip link set lo up
echo "127.0.0.1 localhost 000000000000.localhost" >"$DIR/hosts"
mount --bind "$DIR/hosts" /etc/hosts
mirror=$DIR/mirror/registry.opentofu.org/hashicorp/aws/$VERSION
mkdir -p "$mirror"
cp --recursive --symbolic-link "$(dirname "$3")" "$mirror"
printf 'provider_installation {\n  filesystem_mirror {\n    path = "%s"\n  }\n}\n' "$DIR/mirror" >"$DIR/tofurc"
cp --recursive tests/compat/terraform-versions "$DIR/stack"
cd "$DIR/stack"

# Runs the first shell block after a heading of the manual.
manual() {
    local commands
    commands=$(awk -v heading="$1" '$0 == heading { found = 1 } inside && /^```/ { exit } inside; found && /^```sh/ { inside = 1 }' "$ROOT/docs/aws/terraform.md")
    [ -n "$commands" ]
    eval "$commands"
}

berth dev --runtime sim --no-driver --detach --quiet
manual "## State"
if [[ $VERSION = 4.* ]]; then
    # The override file must also replace a profile, which does not exist here.
    export TF_VAR_profile=production
    manual "## Provider versions"
else
    manual "# Terraform and OpenTofu"
fi
aws s3 ls s3://state/shop.tfstate
[ "$(aws ecs describe-services --cluster shop --services web --query 'services[0].runningCount')" = 1 ]
tofu plan -detailed-exitcode
tofu destroy -auto-approve -parallelism=30
