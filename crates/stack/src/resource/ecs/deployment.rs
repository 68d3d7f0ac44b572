//! Waits for an ECS deployment, and explains why it failed.
//!
//! A stack step follows the deployment that it started, so that a rollback by the circuit breaker fails the stack.
//! Tasks that keep failing end the wait early. A task that is merely slow does not end the wait, unless it fails its
//! health checks.

use serde_json::{Value, json};

use crate::api::Failure;
use crate::resource::json::{at, find, list, number, text};
use crate::resource::spec::has;
use crate::resource::step::{Step, or_missing};
use crate::resource::{Progress, limits};

/// The attribute with the ARN of the deployment that the last update started. It is empty if the update started no
/// deployment, and absent if the service was not changed.
pub(super) const AWAITED_DEPLOYMENT: &str = "_Deployment";

/// The statuses of a deployment that has not succeeded and never will.
const FAILED_STATUSES: &str =
    "STOP_REQUESTED STOPPED ROLLBACK_REQUESTED ROLLBACK_IN_PROGRESS ROLLBACK_SUCCESSFUL ROLLBACK_FAILED";

/// Describes the service with this ARN. Returns null if it does not exist.
pub(super) async fn describe(r: Step<'_>, arn: &str) -> Result<Value, Failure> {
    let response = r.call("DescribeServices", json!({"cluster": cluster_of(arn), "services": [arn]})).await?;
    Ok(at(&response, "services/0").clone())
}

/// Returns the summary of the service's newest deployment, or null.
pub(super) async fn newest(r: Step<'_>) -> Result<Value, Failure> {
    let request = json!({"cluster": cluster_of(r.id()), "service": r.id(), "maxResults": 1});
    Ok(at(&r.call("ListServiceDeployments", request).await?, "serviceDeployments/0").clone())
}

pub(super) fn is_running(deployment: &Value) -> bool {
    has("PENDING IN_PROGRESS", &text(&deployment["status"]))
}

/// Requests the rollback of a running deployment. A rollback keeps the old tasks, whereas a new deployment would
/// replace them. Returns true while the rollback is requested but has not started.
pub(super) async fn roll_back(r: Step<'_>, deployment: &Value) -> Result<bool, Failure> {
    if !is_running(deployment) {
        return Ok(deployment["status"] == "ROLLBACK_REQUESTED");
    }
    let request = json!({"serviceDeploymentArn": deployment["serviceDeploymentArn"], "stopType": "ROLLBACK"});
    match r.call("StopServiceDeployment", request).await {
        Ok(_) => Ok(true),
        Err(failure) if failure.is_transient => Err(failure),
        // The rollback was rejected: the deployment has just ended, or has no earlier revision. Fall back to updating
        // the service, which has the same effect but is slower.
        Err(_) => Ok(false),
    }
}

/// Checks whether the service has reached the state that the step requested.
pub(super) async fn wait(r: Step<'_>) -> Result<Progress, Failure> {
    let Some(awaited) = r.attribute(AWAITED_DEPLOYMENT).as_str() else { return Ok(Progress::Done) };
    let service = describe(r, r.id()).await?;
    if service["status"] != "ACTIVE" {
        return Err(Failure::new("The service was deleted."));
    }
    if at(&service, "deploymentController/type") == "EXTERNAL" {
        return Ok(Progress::Done);
    }
    let mut record = Value::Null;
    if !awaited.is_empty() {
        let records =
            r.call("DescribeServiceDeployments", json!({"serviceDeploymentArns": [awaited]})).await?;
        record = at(&records, "serviceDeployments/0").clone();
    }
    match deployment_progress(r, &service, &record) {
        Ok(progress) => Ok(progress),
        // The stack's rollback has restored the service's old settings. Succeed even if the deployment of those
        // settings fails too, so that the stack does not block a fix.
        Err(_) if r.context.is_rollback => Ok(Progress::Done),
        Err(verdict) => {
            let diagnosis = diagnosis(r, &service, &record).await?;
            // The deployment's failure reason may end with a task's stop reason. Cut that part, because the diagnosis
            // repeats it.
            let short = verdict.split_once(" (task ").filter(|_| !diagnosis.is_empty());
            Err(Failure::new(
                short.map_or_else(|| verdict.clone(), |(start, _)| sentence(start)) + &diagnosis,
            ))
        }
    }
}

/// Checks whether a task set is running its tasks.
pub(super) async fn wait_for_task_set(r: Step<'_>) -> Result<Progress, Failure> {
    let sets = r.call("DescribeTaskSets", r.only("Cluster Service", json!({"taskSets": [r.id()]}))).await?;
    if at(&sets, "taskSets/0/stabilityStatus") == "STEADY_STATE" || r.context.is_rollback {
        return Ok(Progress::Done);
    }
    let request = json!({"cluster": r["Cluster"], "startedBy": r.id(), "desiredStatus": "STOPPED"});
    let stopped = r.call("ListTasks", request).await?;
    let stopped = list(&stopped["taskArns"]);
    let is_failing = i64::try_from(stopped.len()).is_ok_and(|count| count > limits::FAILED_ATTEMPTS);
    let is_down =
        number(at(&sets, "taskSets/0/runningCount")) + number(at(&sets, "taskSets/0/pendingCount")) == 0;
    match stopped.first().filter(|_| is_failing && is_down && r.context.elapsed >= limits::CRASH_GRACE) {
        Some(task) => {
            let report = report(r, &text(&r["Cluster"]), task).await?.unwrap_or_default();
            Err(Failure::new(format!("The tasks of the task set keep failing.{report}")))
        }
        None => Ok(Progress::Waiting("Waiting for the tasks to become healthy.".to_owned())),
    }
}

/// Checks whether a daemon's deployment has ended.
pub(super) async fn wait_for_daemon(r: Step<'_>) -> Result<Progress, Failure> {
    let daemon = r.call("DescribeDaemon", json!({"daemonArn": r.id()})).await?;
    let request = json!({"daemonDeploymentArns": [at(&daemon, "daemon/deploymentArn")]});
    let records = r.call("DescribeDaemonDeployments", request).await?;
    let record = at(&records, "daemonDeployments/0");
    if is_running(record) {
        return Ok(Progress::Waiting("Waiting for the daemon's tasks to become healthy.".to_owned()));
    }
    if has(FAILED_STATUSES, &text(&record["status"])) && !r.context.is_rollback {
        return Err(Failure::new(format!("The deployment failed: {}", text(&record["statusReason"]))));
    }
    Ok(Progress::Done)
}

/// Returns the progress of a service's deployment, or its failure message. `record` is the awaited deployment, or null.
fn deployment_progress(r: Step<'_>, service: &Value, record: &Value) -> Result<Progress, String> {
    let primary = find(&service["deployments"], "status", "PRIMARY");
    if has(FAILED_STATUSES, &text(&record["status"])) {
        return Err(sentence(&format!("The deployment failed: {}", text(&record["statusReason"]))));
    }
    if primary["rolloutState"] == "FAILED" {
        return Err(sentence(&format!("The deployment failed: {}", text(&primary["rolloutStateReason"]))));
    }
    let (running, desired) = (number(&service["runningCount"]), number(&service["desiredCount"]));
    let is_rolled_out = record.is_null() && primary["rolloutState"] != "IN_PROGRESS" && running >= desired;
    if record["status"] == "SUCCESSFUL" || is_rolled_out {
        return Ok(Progress::Done);
    }
    // Fail only while the service is backing off before its next launch attempt, because a task that is running now may
    // still succeed.
    let attempts = number(&primary["failedAttempts"]);
    let is_failing = attempts >= limits::FAILED_ATTEMPTS && !primary["nextAttemptAt"].is_null();
    if is_failing && r.context.elapsed >= limits::CRASH_GRACE {
        return Err(format!("The service's tasks failed {attempts} times in a row."));
    }
    if attempts > 0 {
        return Ok(Progress::Waiting("A task has failed. Waiting for its replacement.".to_owned()));
    }
    let Some(failure) = service["placementFailure"].as_str() else {
        let check = service["failingCheck"].as_str().map(|check| format!(": {check}")).unwrap_or_default();
        return Ok(Progress::Waiting(sentence(&format!("Waiting for the tasks to become healthy{check}"))));
    };
    let event = format!("The service was unable to place a task, because {failure}.");
    let has_tasks = number(&primary["runningCount"]) + number(&primary["pendingCount"]) > 0;
    if !has_tasks && r.context.elapsed >= limits::CAPACITY_TIMEOUT {
        Err(event)
    } else {
        Ok(Progress::Waiting(event))
    }
}

/// Returns a report on the deployment's first failed task.
async fn diagnosis(r: Step<'_>, service: &Value, record: &Value) -> Result<String, Failure> {
    let first = &record["firstFailure"];
    if let Some(report) = report(r, cluster_of(r.id()), &first["taskArn"]).await? {
        return Ok(report);
    }
    let primary = find(&service["deployments"], "status", "PRIMARY");
    let reason = [&first["reason"], &primary["lastFailureReason"]].into_iter().find_map(Value::as_str);
    let lines: Vec<String> = list(&first["lastLogLines"]).iter().map(text).collect();
    Ok(reason.map(|reason| format!(" {}{}", sentence(reason), log(&lines))).unwrap_or_default())
}

/// Returns a task's stop reason, with the exit code and last log lines of the container that caused the stop.
async fn report(r: Step<'_>, cluster: &str, arn: &Value) -> Result<Option<String>, Failure> {
    let Some(arn) = arn.as_str() else { return Ok(None) };
    let tasks = match or_missing(r.call("DescribeTasks", json!({"cluster": cluster, "tasks": [arn]})).await) {
        Err(failure) if failure.is_transient => return Err(failure),
        other => other.unwrap_or_default(),
    };
    let task = at(&tasks, "tasks/0");
    let Some(reason) = task["stoppedReason"].as_str() else { return Ok(None) };
    let mut report = format!(" Task {} stopped: {}", arn.rsplit('/').next().unwrap_or(arn), sentence(reason));
    let Some(container) =
        list(&task["containers"]).iter().rev().max_by_key(|container| culprit_rank(container))
    else {
        return Ok(Some(report));
    };
    let name = text(&container["name"]);
    if let Some(code) = container["exitCode"].as_i64() {
        report += &format!(" Container {name} exited with code {code}.");
    }
    if let Some(own) = container["reason"].as_str().filter(|own| !reason.contains(own)) {
        report += &format!(" Container {name}: {}", sentence(own));
    }
    let mut lines: Vec<String> = list(&container["lastLogLines"]).iter().map(text).collect();
    if lines.is_empty() {
        lines = r.context.api.last_log_lines(arn, &name, limits::LOG_LINES).await;
    }
    Ok(Some(report + &log(&lines)))
}

/// Returns a sort key for how likely a container is to have caused its task to stop. The task's other containers exit
/// with 0, or with the code of SIGKILL or SIGTERM.
fn culprit_rank(container: &Value) -> (bool, bool, bool, bool) {
    let has_failed = container["exitCode"].as_i64().is_some_and(|code| ![0, 137, 143].contains(&code));
    let is_unhealthy = container["healthStatus"] == "UNHEALTHY";
    (has_failed, !container["reason"].is_null(), is_unhealthy, !list(&container["lastLogLines"]).is_empty())
}

fn log(lines: &[String]) -> String {
    let last = lines.iter().skip(lines.len().saturating_sub(limits::LOG_LINES as usize));
    // Remove control characters, because stack events are shown in terminals and sent as XML.
    let shown =
        |line: &String| line.chars().filter(|it| !it.is_control()).take(limits::LOG_LINE_CHARS).collect();
    let last: Vec<String> = last.map(shown).collect();
    if last.is_empty() { String::new() } else { format!(" Last log lines:\n{}", last.join("\n")) }
}

fn sentence(text: &str) -> String {
    format!("{}.", text.trim_end().trim_end_matches(['.', ':']))
}

/// Returns the cluster name in `arn:...:service/CLUSTER/NAME`.
fn cluster_of(arn: &str) -> &str {
    arn.split('/').nth(1).unwrap_or_default()
}
