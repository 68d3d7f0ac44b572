//! Tests of the validation rules for container definitions: dependencies, Linux parameters and value ranges.

use serde_json::{Value as Json, json};

use super::{check, container, containers};
use crate::tests::world::with;

#[test]
fn container_dependencies_must_exist_and_have_no_cycle() {
    let sidecar = |change: Json| {
        let side = with(&json!({"name": "side", "essential": false}), change);
        |depends: Json| containers(vec![json!({"dependsOn": depends}), side])
    };
    let on = |condition: &str| json!([{"containerName": "side", "condition": condition}]);
    let check_command = json!({"healthCheck": {"command": ["CMD-SHELL", "true"]}});
    check(vec![
        (sidecar(json!({}))(on("START")), "ok"),
        (sidecar(json!({}))(on("COMPLETE")), "ok"),
        (
            sidecar(json!({"essential": true}))(on("SUCCESS")),
            "A dependency container with SUCCESS or COMPLETE condition cannot be an essential container",
        ),
        (
            sidecar(json!({}))(on("HEALTHY")),
            "A dependency container with HEALTHY condition must have health check configured",
        ),
        (sidecar(check_command)(on("HEALTHY")), "ok"),
        (
            sidecar(json!({}))(json!([{"containerName": "gone", "condition": "START"}])),
            "Cannot depend on container + 'gone' because it does not exist",
        ),
        (
            sidecar(json!({}))(json!([{"containerName": "side"}])),
            "The dependency on container 'side' needs a condition.",
        ),
        (
            sidecar(json!({"dependsOn": [{"containerName": "web", "condition": "START"}]}))(on("START")),
            "Container dependencies should not have a cycle",
        ),
        (
            container(json!({"dependsOn": [{"containerName": "web", "condition": "START"}]})),
            "Container dependencies should not have a cycle",
        ),
        (
            containers(vec![json!({"links": ["side:s"]}), json!({"name": "side", "links": ["web"]})]),
            "Container links should not have a cycle",
        ),
        (container(json!({"links": ["gone"]})), "Cannot link to container 'gone' because it does not exist"),
        (
            container(json!({"volumesFrom": [{"sourceContainer": "gone"}]})),
            "Invalid 'volumesFrom' setting. Unknown container: 'gone'",
        ),
    ]);
}

#[test]
fn invalid_linux_parameters_are_rejected() {
    let linux = |parameters: Json| container(json!({ "linuxParameters": parameters }));
    let tmpfs = |option: &str| {
        linux(json!({"tmpfs": [{"containerPath": "/t", "size": 1, "mountOptions": [option]}]}))
    };
    check(vec![
        (linux(json!({"capabilities": {"add": ["SYS_PTRACE", "net_admin"], "drop": ["ALL"]}})), "ok"),
        (
            linux(json!({"capabilities": {"add": ["CAP_SYS_ADMIN", "KILL", "FLY"]}})),
            "Unrecognized Linux capabilities in add: [CAP_SYS_ADMIN, FLY]",
        ),
        (
            linux(json!({"capabilities": {"drop": ["CAP_KILL"]}})),
            "Unrecognized Linux capabilities in drop: [CAP_KILL]",
        ),
        (linux(json!({"devices": [{"containerPath": "/dev/a"}]})), "Device cannot have empty hostPath"),
        (tmpfs("mode=1777"), "ok"),
        (tmpfs("NOEXEC"), "The NOEXEC tmpfs mount option specified is invalid."),
    ]);
}

#[test]
fn container_settings_must_be_within_their_limits() {
    let health =
        |change: Json| container(json!({"healthCheck": with(&json!({"command": ["CMD", "true"]}), change)}));
    let web = |problem: &str| format!("Invalid setting for container 'web'. {problem}");
    let role = |change: Json| with(&container(change), json!({"executionRoleArn": "role"}));
    let interval = web("The health check 'interval' must be between 5 and 300.");
    let timeout = web("The health check 'timeout' must be between 2 and 60.");
    let retries = web("The health check 'retries' must be between 1 and 10.");
    let start = web("The health check 'startPeriod' must be between 0 and 300.");
    let command = web("The health check needs a command.");
    let only_shell = web("The health check needs a command after CMD-SHELL.");
    let swappiness = web("'swappiness' must be at least 0 and at most 100.");
    let swap = web("'maxSwap' requires 'memory' on the container or the task.");
    let unlimited = |swap: i32| {
        let change = json!({"memory": null, "memoryReservation": 50, "linuxParameters": {"maxSwap": swap}});
        container(change)
    };
    let label = |name: &str| {
        format!(
            "The label '{name}' is not allowed in task definitions: labels that begin with 'berth.' are \
             reserved for the agent."
        )
    };
    let ulimit = web("A ulimit needs a name, a softLimit and a hardLimit.");
    let secret = json!({"secrets": [{"name": "A", "valueFrom": "a"}]});
    let secret_at = |path: &str| json!({"secrets": [{"name": path, "valueFrom": "a"}]});
    let file = json!({"type": "s3", "value": "arn:aws:s3:::bucket/x.env"});
    check(vec![
        (container(json!({"dockerLabels": {"berths": "3", "com.example": ""}})), "ok"),
        (container(json!({"dockerLabels": {"berth.pause": "t"}})), &label("berth.pause")),
        (
            with(
                &container(json!({})),
                json!({"volumes": [{"name": "v", "dockerVolumeConfiguration": {"labels": {"berth.task": "t"}}}]}),
            ),
            &label("berth.task"),
        ),
        (health(json!({})), "ok"),
        (health(json!({"interval": 4})), &interval),
        (health(json!({"timeout": 61})), &timeout),
        (health(json!({"retries": 0})), &retries),
        (health(json!({"startPeriod": 301})), &start),
        (health(json!({"command": []})), &command),
        (health(json!({"command": ["CMD-SHELL"]})), &only_shell),
        (
            container(json!({"restartPolicy": {"enabled": true, "restartAttemptPeriod": 59}})),
            "The 'restartAttemptPeriod' setting for container 'web' must be between 60 and 1800.",
        ),
        (container(json!({"linuxParameters": {"swappiness": 101}})), &swappiness),
        (container(json!({"linuxParameters": {"maxSwap": 9}})), "ok"),
        (unlimited(9), &swap),
        (unlimited(0), "ok"),
        (
            container(json!({"ulimits": [{"name": "nofile", "softLimit": 2, "hardLimit": 1}]})),
            "Soft limit exceeds hard limit for ulimit nofile",
        ),
        (container(json!({"ulimits": [{"name": "nofile", "softLimit": 2, "hardLimit": -1}]})), "ok"),
        (container(json!({"ulimits": [{"softLimit": 2, "hardLimit": 2}]})), &ulimit),
        (
            container(secret.clone()),
            "When you are specifying container secrets, you must also specify a value for 'executionRoleArn'.",
        ),
        (role(secret.clone()), "ok"),
        (role(secret_at("/run/secrets/a")), "ok"),
        (
            role(secret_at("/run/../a")),
            "Invalid setting for container 'web'. '/run/../a' is not a valid path for a secret file.",
        ),
        (
            role(secret_at("/run/secrets/")),
            "Invalid setting for container 'web'. '/run/secrets/' is not a valid path for a secret file.",
        ),
        (
            role(with(&secret, json!({"environment": [{"name": "A", "value": "b"}]}))),
            "The secret name must be unique and not shared with any new or existing environment variables set on the \
             container, such as 'A'.",
        ),
        (container(json!({"environmentFiles": [file]})), "ok"),
        (container(json!({"environmentFiles": [{"type": "s3", "value": "x.env"}]})), "Invalid arn syntax"),
        (
            container(json!({"environmentFiles": vec![file; 11]})),
            "The maximum number of environment files was exceeded. Specify ten or less and try again",
        ),
        (
            container(json!({"logConfiguration": {"logDriver": "awslogs"}})),
            "Log driver awslogs requires options: awslogs-region, awslogs-group",
        ),
        (
            container(json!({"logConfiguration": {"logDriver": "awsfirelens"}})),
            "When awsfirelens log driver is specified in log configuration, a firelens configuration object must be \
             specified",
        ),
        (
            container(json!({"firelensConfiguration": {"type": "fluentbit"}})),
            "When a firelensConfiguration object is specified, at least one container has to be configured with the \
             awsfirelens log driver",
        ),
        (
            container(json!({"resourceRequirements": [{"type": "InferenceAccelerator", "value": "a"}]})),
            "Unsupported field 'inferenceAccelerators'",
        ),
    ]);
}
