#!/usr/bin/env bash
# Creates a service and prints its events until it is deployed. Needs berth, grpcurl and jq. See docs/reference/api.md.
set -euo pipefail
[ $# = 2 ] || { echo "usage: grpcurl.sh NAME IMAGE" >&2; exit 2; }
NAME=$1
IMAGE=$2

# `call METHOD REQUEST`: the request is a jq expression with .name and .image as input.
# It replaces the subshell that it runs in, so that a stream can be stopped by its process ID.
call() {
    TOKEN=$(berth token --output name)
    export TOKEN
    # grpcurl expands the variable, which keeps the token out of the process list.
    exec grpcurl -cacert "$BERTH_CA" -authority berth -max-time 300 -expand-headers -H "authorization: Bearer \${TOKEN}" \
        -d "$(jq -n --arg name "$NAME" --arg image "$IMAGE" "{\$name, \$image} | $2")" "${BERTH_ENDPOINTS%%,*}" "$1"
}

call berth.ecs.v1.TaskDefinitions/RegisterTaskDefinition \
    '{family: .name, networkMode: "NETWORK_MODE_BRIDGE", containerDefinitions: [{name: "app", image: .image, memory: 64}]}' |
    jq -r .taskDefinition.taskDefinitionArn
call berth.ecs.v1.Services/CreateService '{serviceName: .name, taskDefinition: .name, desiredCount: 2}' | jq -r .service.serviceArn

exec 3< <(call berth.admin.v1.Admin/WatchEvents '{cluster: "default", service: .name, follow: true}')
watch=$!
trap 'kill "$watch" 2>/dev/null || true' EXIT
while read -r message; do
    echo "$message"
    case $(call berth.ecs.v1.Services/DescribeServices '{services: [.name]}' | jq -r '.services[0].deployments[0].rolloutState') in
    DEPLOYMENT_ROLLOUT_STATE_COMPLETED) echo "$NAME is deployed"; exit 0 ;;
    DEPLOYMENT_ROLLOUT_STATE_FAILED) break ;;
    esac
done < <(jq --unbuffered -r .message <&3)
echo "the deployment of $NAME did not complete" >&2
exit 1
