#!/usr/bin/env bash
# Takes cdk/app.js through bootstrap, deploy, diff, an update, failed updates and destroy with the unmodified CDK, on
# `berth dev`. The leader is killed in each operation. Needs root, Docker, berth-app:1 and Node.js 26.
set -euo pipefail
cd "$(dirname "$0")/../.."
BIN=$(realpath "${BERTH_BIN_DIR:-${CARGO_TARGET_DIR:-target}/debug}")
CLIENTS=$(tools/aws-clients.sh)
CDK=${BERTH_CDK:-$(realpath -m "${BERTH_CACHE:-${CARGO_TARGET_DIR:-target}}/cdk")}
DIR=$(mktemp -d)
STACKS=(Web Hosts Mesh)

berth() { "$BIN/berth" "$@"; }
aws() { "$CLIENTS/bin/python" "$CLIENTS/bin/aws" --output text "$@"; }
cdk() { (cd "$DIR/app" && timeout --foreground --kill-after 30 1200 "$CDK/node_modules/.bin/cdk" --no-notices --no-color "$@"); }
# `json EXPRESSION` evaluates JavaScript on the document `it` from standard input.
json() { node -p "const it = JSON.parse(fs.readFileSync(0)); $1"; }
status() { aws cloudformation describe-stacks --stack-name "$1" --query 'Stacks[0].StackStatus' 2>/dev/null || true; }
output() { json "it.$1.$2" <"$DIR/outputs.json"; }
tasks() { aws ecs list-tasks --cluster "$(output "$1" ClusterName)" --query taskArns; }

# In `berth dev`, the first load balancer listens on the host's addresses and each other one on an address of its own.
responds() {
    local url address
    url=$(output "$1" Url)
    address=$(aws elbv2 describe-load-balancers --query \
        "LoadBalancers[?DNSName=='${url#http://}'].AvailabilityZones[0].LoadBalancerAddresses[0].IpAddress")
    curl --fail --silent --max-time 10 --noproxy '*' --connect-to "::${address:-127.0.0.1}:" "$url$2" | grep "$3" >/dev/null
}

die() {
    printf 'cdk: %s\n' "$*" >&2
    exit 1
}

# `step NAME COMMAND...` shows the command's output if it fails.
step() {
    local began=$SECONDS
    "${@:2}" >"$DIR/log" 2>&1 || { tail -n 60 "$DIR/log" >&2; die "$1 failed"; }
    printf '%4d s  %s\n' $((SECONDS - began)) "$1"
}

eventually() {
    local deadline=$((SECONDS + 300))
    until "$@"; do
        [ $SECONDS -lt $deadline ] || die "timed out: $*"
        sleep 1
    done
}

install() {
    mkdir -p "$CDK"
    cmp -s tests/compat/cdk/package.json "$CDK/installed" && return
    cp tests/compat/cdk/package.json "$CDK"
    (cd "$CDK" && npm install --ignore-scripts --no-audit --no-fund --loglevel error && cp package.json installed)
}

# The name of the leader's process in `berth dev`.
leader() {
    local address
    address=$(berth controller list --output json | json 'it.controllers.find((one) => one.leader).address')
    basename "$(grep -l "\"$address\"" "$BERTH_HOME"/dev/controller-*.ready.json)" .ready.json
}

# `interrupted STACK COMMAND...` runs CDK against a follower, and kills the leader while a resource of the stack is in progress.
interrupted() {
    local name follower=controller-1 command
    name=$(leader)
    [ "$name" != "$follower" ] || follower='controller-2'
    AWS_ENDPOINT_URL=http://$(json it.aws <"$BERTH_HOME/dev/$follower.ready.json")
    export AWS_ENDPOINT_URL
    "${@:2}" &
    command=$!
    until [[ $(status "$1") =~ ^(CREATE|UPDATE|DELETE)_IN_PROGRESS$ ]]; do
        kill -0 "$command" || { echo "CDK ended before the leader was killed"; return 1; }
    done
    kill -KILL "$(berth dev status --output json | json "it.find((one) => one.name === '$name').pid")" || die "cannot kill $name"
    berth dev --detach --quiet || die "cannot restart $name"
    wait "$command"
}

deploy() { cdk --app "$1" deploy --require-approval never --concurrency 3 "${@:2}"; }

all_respond() {
    eventually responds Web / "revision=$1"
    eventually responds Hosts / "revision=$1"
    eventually responds Mesh '/ask?at=API' "revision=$1"
    responds Mesh '/ask?at=API' TASK_NAME=api
}

job_ran() {
    local cluster stopped
    cluster=$(output Mesh ClusterName)
    read -ra stopped < <(aws ecs list-tasks --cluster "$cluster" --desired-status STOPPED --query taskArns)
    [ ${#stopped[@]} -gt 0 ] && aws ecs describe-tasks --cluster "$cluster" --tasks "${stopped[@]}" \
        --query "tasks[?starts_with(startedBy, 'events-rule')].containers[].exitCode" | grep -qw 0
}

# What a new leader could have created twice.
created_once() {
    [ "$(aws ec2 describe-vpcs --query 'length(Vpcs[?!IsDefault])')" = 1 ] &&
        [ "$(aws ec2 describe-nat-gateways --query 'length(NatGateways)')" = 2 ] &&
        [ "$(aws ec2 describe-addresses --query 'length(Addresses)')" = 2 ] &&
        [ "$(aws elbv2 describe-load-balancers --query 'length(LoadBalancers)')" = 3 ] &&
        [ "$(aws ecs list-task-definitions --query 'length(taskDefinitionArns)')" = "$1" ]
}

# `fails STACK PATTERN...`: the broken revision rolls back with these words in CDK's output, and the old tasks stay.
fails() {
    local before pattern
    before=$(tasks "$1")
    if interrupted "$1" deploy broken --exclusively "$1" >"$DIR/failure" 2>&1; then return 1; fi
    cat "$DIR/failure"
    for pattern in "${@:2}"; do grep -q "$pattern" "$DIR/failure" || { echo "missing: $pattern"; return 1; }; done
    [ "$(status "$1")" = UPDATE_ROLLBACK_COMPLETE ] && [ "$(tasks "$1")" = "$before" ] && responds "$1" / revision=second
}

nothing_is_left() {
    local query
    while read -ra query; do
        [ -z "$(aws "${query[@]}")" ] || { echo "left: $(aws "${query[@]}")"; return 1; }
    done <<'END'
ec2 describe-vpcs --query Vpcs[?!IsDefault].VpcId
ec2 describe-security-groups --query SecurityGroups[?GroupName!='default'].GroupName
ec2 describe-addresses --query Addresses
ec2 describe-launch-templates --query LaunchTemplates
autoscaling describe-auto-scaling-groups --query AutoScalingGroups
ecs list-clusters --query clusterArns[?!ends_with(@,'/default')]
ecs list-task-definitions --query taskDefinitionArns
elbv2 describe-target-groups --query TargetGroups
events list-rules --query Rules
iam list-roles --query Roles[?!starts_with(RoleName,'cdk-')].RoleName
s3api list-buckets --query Buckets[?!starts_with(Name,'cdk-')].Name
secretsmanager list-secrets --query SecretList
servicediscovery list-namespaces --query Namespaces
END
}

finish() {
    berth dev down --quiet || true
    docker images --format '{{.Repository}}:{{.Tag}}' | grep -E '^cdkasset-|/cdk-hnb659fds-' | grep -vxFf "$DIR/images" |
        xargs -r docker image rm >/dev/null || true
    rm -rf "$DIR"
}

unset "${!AWS_@}" BERTH_PROFILE BERTH_ENDPOINTS BERTH_REGION
export BERTH_HOME=$DIR/home DOCKER_CONFIG=$DIR/docker CDK_HOME=$DIR/cdk NODE_PATH=$CDK/node_modules
export AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null AWS_EC2_METADATA_DISABLED=true CDK_DISABLE_CLI_TELEMETRY=true
docker images --format '{{.Repository}}:{{.Tag}}' >"$DIR/images"
trap finish EXIT
cp -r tests/compat/cdk "$DIR/app"

step "install CDK" install
step "the types agree with AWS's schemas" "$CLIENTS/bin/python" tests/compat/cdk/schemas.py "$CDK/node_modules/aws-cdk/db.json.gz"
berth dev --controllers 3 --agents 2 --zones a,b --detach --quiet
eval "$(berth env)"
step bootstrap cdk bootstrap "aws://$(aws sts get-caller-identity --query Account)/$AWS_DEFAULT_REGION"
for revision in first second broken; do
    step "synthesise $revision" cdk --app 'node app.js' synth --quiet --context "revision=$revision" --output "$revision"
done

step deploy interrupted Web deploy first --all --outputs-file "$DIR/outputs.json"
step "all services respond" all_respond first
step "nothing was created twice" created_once 5
[ -z "$(aws ec2 describe-security-group-rules --filters "Name=group-id,Values=$(output Web DefaultGroup)")" ] ||
    die "the default security group has rules"
step "the diff is empty" cdk --app first diff --fail
step "the diff shows the update" cdk --app second diff
grep -q 'AWS::ECS::TaskDefinition .*replace' "$DIR/log" || die "the diff shows no replacement: $(cat "$DIR/log")"
step "update, with a slow start" interrupted Web deploy second --all
step "all services respond" all_respond second
step "the replaced revisions are still active" created_once 10
step "the scheduled task has run" eventually job_ran
step "a missing image rolls back" fails Web CannotPullContainerError
step "a crash rolls back" fails Hosts 'exited with code 7' 'line 3'
echo text | aws s3 cp - "s3://$(output Web Bucket)/file"
step destroy interrupted Hosts cdk --app second destroy --force "${STACKS[@]}"
step "nothing is left" nothing_is_left
echo "cdk: passed"
