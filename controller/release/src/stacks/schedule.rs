//! The schedule of a Copilot job. It is not part of the job's stack, so a release can end between the two.

use berth_client::names::short;
use berth_client::stack::copilot::schedule_name;
use berth_client::stack::output;
use berth_client::{Failure, Session};
use berth_proto::admin::v1::StackJob;
use berth_proto::cloudformation::v1::Stack;
use berth_proto::jobs::v1 as jobs;

/// The placeholder expression of a disabled schedule.
const UNUSED_EXPRESSION: &str = "rate(1 day)";
/// This tells a job's schedule from one that a user has given the same name.
const DESCRIPTION: &str = "Copilot job";

/// Returns whether a stack's schedule is as `job` wants it. One that cannot be read counts as absent, because a caller
/// who deploys no job need not be allowed to read schedules.
pub(super) async fn matches(session: &Session, job: Option<&StackJob>, stack: &Stack) -> bool {
    let described = session.client.call(jobs::DescribeJobRequest { name: schedule_name(stack) }).await;
    match (job, described.ok().and_then(|it| it.job).filter(|it| it.description == DESCRIPTION)) {
        (Some(job), Some(known)) => {
            let policy = known.policy.unwrap_or_default();
            known.targets.first().map(|it| short(&it.task_definition))
                == output(stack, "TaskDefinition").map(short)
                && known.expression == job.expression.as_deref().unwrap_or(UNUSED_EXPRESSION)
                && (known.state == "DISABLED") == job.expression.is_none()
                && (policy.timeout_seconds, policy.reruns) == (job.timeout_seconds, job.retries)
        }
        (job, known) => job.is_none() && known.is_none(),
    }
}

/// Gives a deployed stack its schedule, or deletes that of a workload that is no longer a job.
pub(super) async fn put(session: &Session, job: Option<&StackJob>, stack: &Stack) -> Result<(), Failure> {
    let Some(job) = job else {
        if !matches(session, None, stack).await {
            session.client.call(jobs::DeleteJobRequest { name: schedule_name(stack) }).await?;
        }
        return Ok(());
    };
    let task = jobs::TaskTarget {
        cluster: session.cluster.clone(),
        task_definition: output(stack, "TaskDefinition").unwrap_or_default().to_owned(),
        launch_type: "FARGATE".to_owned(),
        subnets: job.subnets.clone(),
        security_groups: output(stack, "SecurityGroups")
            .unwrap_or_default()
            .split(',')
            .map(str::to_owned)
            .collect(),
        ..Default::default()
    };
    let request = jobs::PutJobRequest {
        name: schedule_name(stack),
        expression: job.expression.as_deref().unwrap_or(UNUSED_EXPRESSION).to_owned(),
        description: DESCRIPTION.to_owned(),
        task: Some(task),
        policy: Some(jobs::RunPolicy {
            timeout_seconds: job.timeout_seconds,
            reruns: job.retries,
            ..Default::default()
        }),
        is_disabled: job.expression.is_none(),
        replace: true,
        ..Default::default()
    };
    let put = session.client.call(request).await;
    put.map(drop).map_err(|failure| Failure {
        message: format!("{}: {}", stack.stack_name(), failure.message),
        ..failure
    })
}
