#!/usr/bin/env bash
# Applies and destroys deploy/examples/terraform-with-aws, with moto as AWS and a simulated host. Needs root and jq.
# It runs in a network namespace that has only loopback, so a missing endpoint fails instead of reaching AWS.
set -euo pipefail
cd "$(dirname "$0")/../.."
if [ "${1:-}" != --isolated ]; then
    tofu=$(tools/conda-program.sh opentofu=1.11.5 tofu)
    provider=${BERTH_AWS_PROVIDER:-$(tools/conda-program.sh terraform-provider-aws=6.46.0 'terraform-provider-aws_v*')}
    moto=$(tools/venv.sh moto tests/compat/with-aws/requirements.txt)
    clients=$(tools/aws-clients.sh)
    PATH=$(realpath "${BERTH_BIN_DIR:-${CARGO_TARGET_DIR:-target}/debug}"):$clients/bin:$moto/bin:${tofu%/*}:$PATH
    exec unshare --net tests/compat/with-aws.sh --isolated "${provider%/*}"
fi

ip link set lo up
DIR=$(mktemp -d)
MOTO=http://127.0.0.1:5000
unset "${!AWS_@}" BERTH_PROFILE BERTH_ENDPOINTS BERTH_REGION
export BERTH_HOME=$DIR/home AWS_CONFIG_FILE=$DIR/config AWS_SHARED_CREDENTIALS_FILE=/dev/null AWS_EC2_METADATA_DISABLED=true
export TF_CLI_CONFIG_FILE=$DIR/tofurc TF_CLI_ARGS=-no-color TF_INPUT=0
# moto verifies no token, so the issuer's documents are not published.
export TF_VAR_image=berth-app:1 TF_VAR_issuer=https://127.0.0.1 TF_VAR_hosts_cidr=192.0.2.0/24 TF_VAR_aws_endpoint=$MOTO
printf 'provider_installation {\n  dev_overrides {\n    "hashicorp/aws" = "%s"\n  }\n}\n' "$2" >"$TF_CLI_CONFIG_FILE"
# Like AWS's default endpoints, a profile's endpoint applies only to services for which the environment sets none.
printf '%s\n' '[profile aws]' aws_access_key_id=moto aws_secret_access_key=moto "endpoint_url=$MOTO" >"$AWS_CONFIG_FILE"
cp -r deploy/examples/terraform-with-aws "$DIR/stack"
cd "$DIR/stack"

moto_server --host 127.0.0.1 --port 5000 >"$DIR/moto.log" 2>&1 &
MOTO_PID=$!
trap 'kill "$MOTO_PID"; berth dev down --quiet; rm -rf "$DIR"' EXIT
trap 'echo "with-aws: line $LINENO failed" >&2; tail -20 "$DIR/moto.log" >&2' ERR
on_aws() { aws --profile aws --region eu-west-1 --endpoint-url "$MOTO" "$@"; }
AWS_MAX_ATTEMPTS=10 on_aws sts get-caller-identity
berth dev --controllers 1 --agents 1 --runtime sim --detach --quiet
berth federation enable --issuer "$TF_VAR_issuer" --sts-endpoint "$MOTO"

eval "$(berth env)"
eval "$(berth env --services)"
tofu get
tofu plan -out plan >/dev/null
tofu show -json plan >plan.json
berth check plan.json
[[ $(berth check plan.json --include-provider aws.cloud -o name || true) == *module.aws.aws_sqs_queue.orders* ]]
tofu apply plan
tofu plan -detailed-exitcode

aws ecs wait services-stable --services worker
definition=$(aws ecs describe-task-definition --task-definition worker)
queue=$(on_aws sqs get-queue-url --queue-name orders --output text)
database=$(on_aws rds describe-db-instances --query 'DBInstances[0].Endpoint.Address' --output text)
[[ $definition == *"$database"*"$queue"* ]]
diff <(berth federation trust-policy worker | jq -S .) <(on_aws iam get-role --role-name berth-worker | jq -S .Role.AssumeRolePolicyDocument)
{ berth federation check worker -o json || true; } | jq -e '.checks[2] | .name == "AWS role" and (.error // "") == ""'

tofu destroy -auto-approve >/dev/null
{ on_aws sqs list-queues && on_aws rds describe-db-instances && aws ecs list-services; } | tee left.json
jq -se '[.[] | (.QueueUrls, .DBInstances, .serviceArns) // [] | .[]] == []' left.json
echo "with-aws: passed"
