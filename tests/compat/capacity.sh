#!/usr/bin/env bash
# Applies, changes, imports and destroys capacity/main.tf with OpenTofu and the AWS provider, on `berth dev` and its local
# driver. Needs root, Docker and berth-app:1. The first run installs the provider, 1.5 GB, from conda-forge.
set -euo pipefail
cd "$(dirname "$0")/../.."
BIN=$(realpath "${BERTH_BIN_DIR:-${CARGO_TARGET_DIR:-target}/debug}")
TOFU=$(tools/conda-program.sh opentofu=1.11.5 tofu)
PROVIDER=${BERTH_AWS_PROVIDER:-$(tools/conda-program.sh terraform-provider-aws=6.46.0 'terraform-provider-aws_v*')}
CLIENTS=$(tools/aws-clients.sh)
DIR=$(mktemp -d)
DESTROY_LIMIT_S=120
# Arguments that AWS does not store, so an import cannot restore them.
LOCAL_ARGUMENTS='force_delete|force_delete_warm_pool|ignore_failed_scaling_activities|wait_for_capacity_timeout'

berth() { "$BIN/berth" "$@"; }
aws() { "$CLIENTS/bin/python" "$CLIENTS/bin/aws" --output text "$@"; }
hosts() { aws autoscaling describe-auto-scaling-groups --auto-scaling-group-names shop-hosts --query "AutoScalingGroups[0].$1"; }
refresh() { aws autoscaling describe-instance-refreshes --auto-scaling-group-name shop-hosts --query 'InstanceRefreshes[0].Status'; }

die() {
    printf 'capacity: %s\n' "$*" >&2
    exit 1
}

# `step NAME ARGUMENT...` runs OpenTofu, and shows its output if it fails.
step() {
    local began=$SECONDS
    timeout --foreground --signal INT --kill-after 30 600 "$TOFU" -chdir="$DIR/stack" "${@:2}" >"$DIR/log" 2>&1 ||
        { cat "$DIR/log" >&2; die "$1 failed"; }
    printf '%4d s  %s\n' $((SECONDS - began)) "$1"
}

start() {
    berth dev --agents 2 --zones a,b --detach >/dev/null
    eval "$(berth env)"
    TF_VAR_image=$(berth image push berth-app:1)
    export TF_VAR_image
}

change() {
    export TF_VAR_instance_type=t3.small
    step "change the instance type" apply -auto-approve
    local deadline=$((SECONDS + 600))
    while [ "$(refresh)" = InProgress ] && [ $SECONDS -lt $deadline ]; do sleep 3; done
    [ "$(refresh)" = Successful ] || die "the instance refresh is $(refresh)"
    [ "$(hosts 'Instances[].InstanceType')" = $'t3.small\tt3.small' ] || die "after the refresh: $(hosts Instances)"
}

import() {
    local template address id changed
    template=$(hosts LaunchTemplate.LaunchTemplateId)
    while read -r address id; do
        printf 'import {\n  to = %s\n  id = "%s"\n}\n' "$address" "$id" >>"$DIR/stack/import.tf"
    done <<END
aws_launch_template.hosts $template
aws_autoscaling_group.hosts shop-hosts
aws_autoscaling_group.batch shop-batch
aws_autoscaling_policy.cpu shop-batch/cpu
aws_autoscaling_schedule.night shop-batch/night
aws_ecs_capacity_provider.hosts $(aws ecs describe-capacity-providers --capacity-providers shop-hosts --query 'capacityProviders[0].capacityProviderArn')
aws_ecs_cluster_capacity_providers.shop shop
END
    mapfile -t addresses < <(sed -n 's/^  to = //p' "$DIR/stack/import.tf")
    step "forget the resources" state rm "${addresses[@]}"
    step "import them" apply -auto-approve
    grep -qE '7 imported, 0 added, [0-9] changed, 0 destroyed' "$DIR/log" || { cat "$DIR/log" >&2; die "the import replaced a resource"; }
    # Top-level arguments are indented by six spaces.
    changed=$(grep -E '^ {6}[-+~] ' "$DIR/log" | grep -vE " ($LOCAL_ARGUMENTS|instance_refresh) " || true)
    [ -z "$changed" ] || die "the import lost: $changed"
}

unset "${!AWS_@}" BERTH_PROFILE BERTH_ENDPOINT
export BERTH_HOME=$DIR/home TF_CLI_CONFIG_FILE=$DIR/tofurc TF_CLI_ARGS=-no-color TF_IN_AUTOMATION=1 TF_INPUT=0
export AWS_DEFAULT_REGION=us-east-1 AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null AWS_EC2_METADATA_DISABLED=true
trap 'berth dev down >/dev/null || true; rm -rf "$DIR"' EXIT
cp -r tests/compat/capacity "$DIR/stack"
# A development override needs no `tofu init` and no registry.
printf 'provider_installation {\n  dev_overrides {\n    "hashicorp/aws" = "%s"\n  }\n}\n' "$(dirname "$PROVIDER")" >"$TF_CLI_CONFIG_FILE"

start
step apply apply -auto-approve
[ "$(hosts DesiredCapacity)" = 2 ] || die "the group has not grown for the service: $(hosts Instances)"
step "the second plan is empty" plan -detailed-exitcode
change
step "the plan after the change is empty" plan -detailed-exitcode
import
began=$SECONDS
step destroy destroy -auto-approve
[ $((SECONDS - began)) -lt $DESTROY_LIMIT_S ] || die "destroy took longer than $DESTROY_LIMIT_S s"
[ -z "$(aws autoscaling describe-auto-scaling-groups --query 'AutoScalingGroups[].AutoScalingGroupName')" ] || die "a group is left"
echo "capacity: passed"
