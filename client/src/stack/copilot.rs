//! The names and tags of a Copilot workspace's stacks and schedules.

use berth_proto::cloudformation::v1::Stack;
use berth_proto::convention::{APPLICATION_TAG, ENVIRONMENT_TAG, SERVICE_TAG};
use berth_proto::jobs::v1 as jobs;

use super::output;
use crate::context::Session;
use crate::deploy::deployed;
use crate::deploy::manifest::checksum;
use crate::failure::Failure;

/// Source: EventBridge Scheduler API, `CreateSchedule.Name`.
const SCHEDULE_NAME_LENGTH: usize = 64;

/// Returns the name and the tags of a workload's stack, or of the environment's if `workload` is empty.
pub fn identity(
    application: &str,
    environment: &str,
    workload: &str,
) -> (String, Vec<(&'static str, String)>) {
    let mut tags = vec![(APPLICATION_TAG, application.to_owned()), (ENVIRONMENT_TAG, environment.to_owned())];
    if workload.is_empty() {
        return (format!("{application}-{environment}"), tags);
    }
    tags.push((SERVICE_TAG, workload.to_owned()));
    (format!("{application}-{environment}-{workload}"), tags)
}

/// Returns the name of a job's schedule: that of its stack, shortened with a checksum if necessary.
pub fn schedule_name(stack: &Stack) -> String {
    match stack.stack_name() {
        name if name.len() <= SCHEDULE_NAME_LENGTH => name.to_owned(),
        name => format!("{name:.kept$}-{:.8}", checksum(name), kept = SCHEDULE_NAME_LENGTH - 9),
    }
}

/// Deletes the job's schedule, if the stack belongs to a Copilot job.
pub async fn delete_job(session: &Session, stack: &Stack) -> Result<(), Failure> {
    if output(stack, "SecurityGroups").is_some() {
        deployed::find(session, jobs::DeleteJobRequest { name: schedule_name(stack) }).await?;
    }
    Ok(())
}
