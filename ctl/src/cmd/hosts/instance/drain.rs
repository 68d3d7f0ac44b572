//! `berth instance drain`: moves service tasks off container instances, and with `--wait` waits until they are empty.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::ecs::v1::Failure as Missing;
use berth_proto::scheduler::v1::{
    DescribeDrainsRequest, DescribeDrainsResponse, Drain as Progressing, DrainInstancesRequest, DrainPhase,
};
use clap::Args;
use tokio::time::Instant;

use crate::api;
use crate::cmd::monitoring::what_if;
use crate::cmd::storage::volume;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::host_names::HostNames;
use crate::names::{short, short_id};
use crate::progress::Progress;
use crate::time::parse_duration;
use crate::view;
use crate::wait::POLL;

/// Move service tasks off instances and stop placing tasks there
#[derive(Debug, Args)]
#[command(after_help = "\
One-off tasks keep running unless you pass --stop-standalone. `berth instance drains` shows what blocks a
drain. --wait does not wait for an instance whose agent is disconnected. A drain warns of tasks that will
not fit elsewhere, or will be stopped to make room.

Examples:
  berth instance drain web-1 --dry-run
  berth instance drain 3f2a91c0b7e4 --wait --timeout 10m
  berth instance drain 3f2a91c0b7e4 --deadline 5m --stop-standalone --wait
  berth instance activate 3f2a91c0b7e4")]
pub(crate) struct Drain {
    /// Host names, instance IDs, ID prefixes or ARNs
    #[arg(required = true)]
    instances: Vec<String>,
    /// Stop remaining service tasks after this time, regardless of their deployment configuration
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    deadline: Option<Duration>,
    /// Also stop one-off tasks at the deadline
    #[arg(long, requires = "deadline")]
    stop_standalone: bool,
    /// Move persistent volumes to other instances, and wait for the copies; their tasks stop meanwhile
    #[arg(long)]
    move_volumes: bool,
    /// Change nothing, and show where the tasks would go, as `berth what-if` does
    #[arg(long)]
    dry_run: bool,
    /// Wait until the instances have no running tasks
    #[arg(long)]
    wait: bool,
    /// Maximum time to wait; exits with 4 on timeout
    #[arg(long, value_parser = parse_duration, default_value = "30m", value_name = "TIME")]
    timeout: Duration,
}

/// Runs `berth instance drains`, which lists the progress of all drains.
pub(super) async fn list(context: &Context, session: &Session) -> Result<(), Failure> {
    let response = drains(session, Vec::new()).await?;
    show(context, session, &response, &response.drains).await
}

// === impl Drain ===

impl Drain {
    pub(super) async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let ids = api::expand_instance_ids(session, &self.instances).await?;
        let volumes = match volume::on_instances(session, &ids).await {
            // Older controller releases do not support persistent volumes, so ignore the error.
            Err(_) if !self.move_volumes => Vec::new(),
            volumes => volumes?,
        };
        if self.dry_run {
            what_if::show(context, &what_if::ask_about_drain(session, &ids).await?)?;
            self.explain_dry_run(context, &volumes);
            return Ok(());
        }
        what_if::warn_of_drain(context, session, &ids).await;
        let request = DrainInstancesRequest {
            cluster: session.cluster.clone(),
            container_instances: ids.clone(),
            deadline_seconds: self.deadline.map(|time| u32::try_from(time.as_secs()).unwrap_or(u32::MAX)),
            stop_standalone: self.stop_standalone,
            move_volumes: self.move_volumes,
        };
        let response = session.client.call(request).await?;
        check_all_found(&response.failures)?;
        if self.move_volumes {
            let (staying, moving) = volume::split_unmoved(session, volumes, &ids).await?;
            volume::wait(context, session, &moving, self.timeout).await?;
            // A script may destroy the host if this command succeeds.
            if !staying.is_empty() {
                let text =
                    format!("the drain has begun, but these volumes cannot be moved: {}", staying.join(", "));
                return Err(Failure::rejected(text).hint(
                    "they have a driver or driver options, or share a task with such a volume: copy the data yourself, \
                     then run `berth volume release NAME --to INSTANCE`",
                ));
            }
        } else if !volumes.is_empty() {
            context.output.note(&format!(
                "These persistent volumes and their tasks stay on the instance: {}. Use --move-volumes to move them.",
                volumes.join(", ")
            ));
        }
        if self.wait {
            return self.until_empty(context, &session.for_waits(), &ids).await;
        }
        show(context, session, &response, &response.drains).await
    }

    /// Says how a drain differs from the loss that the forecast describes.
    fn explain_dry_run(&self, context: &Context, volumes: &[String]) {
        if !volumes.is_empty() {
            let fate = if self.move_volumes {
                "The drain would move them with their tasks, which need further room"
            } else {
                "Without --move-volumes, they and their tasks stay on the instance"
            };
            context
                .output
                .note(&format!("This answer counts these volumes as lost: {}. {fate}.", volumes.join(", ")));
        }
        context.output.note("This was a dry run: nothing was drained.");
    }

    async fn until_empty(&self, context: &Context, session: &Session, ids: &[String]) -> Result<(), Failure> {
        let end = Instant::now() + self.timeout;
        let mut progress = Progress::start(&context.output, "draining");
        loop {
            let response = drains(session, ids.to_vec()).await?;
            check_all_found(&response.failures)?;
            let is_open = |drain: &&Progressing| drain.phase() == DrainPhase::Draining;
            if response.drains.iter().any(|drain| drain.phase() == DrainPhase::NotDraining) {
                return Err(Failure::wait_failed("the instance was set to ACTIVE again"));
            }
            if response.drains.iter().find(is_open).is_none() {
                progress.done(&outcome(&response.drains));
                return Ok(());
            }
            let summary = summary(&response.drains);
            progress.update(&summary);
            if Instant::now() >= end {
                let failure = Failure::timed_out(format!("not drained after {:?}, {summary}", self.timeout));
                return Err(failure.hint("`berth instance drains` shows what each task is waiting for"));
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

async fn drains(session: &Session, instances: Vec<String>) -> Result<DescribeDrainsResponse, Failure> {
    let request = DescribeDrainsRequest { cluster: session.cluster.clone(), container_instances: instances };
    session.client.call(request).await
}

fn check_all_found(missing: &[Missing]) -> Result<(), Failure> {
    api::ensure_all_found(
        missing,
        "container instance",
        "`berth instance list` shows the instances of the cluster",
    )
}

async fn show(
    context: &Context,
    session: &Session,
    response: &impl crate::json::HasDescriptor,
    drains: &[Progressing],
) -> Result<(), Failure> {
    let ids = || drains.iter().map(|drain| short(&drain.container_instance_arn).to_owned()).collect();
    let instances = drains.iter().map(|drain| drain.container_instance_arn.as_str());
    let hosts = HostNames::of(context, session, instances.collect()).await;
    let table = view::scheduler::drains(drains, &hosts);
    context.output.result(response, ids, || context.output.table(&table, "No instance is DRAINING."))
}

/// Returns the final message of `--wait`, with a warning about instances whose agents are disconnected.
fn outcome(drains: &[Progressing]) -> String {
    let lost: Vec<&str> = drains
        .iter()
        .filter(|drain| drain.phase() == DrainPhase::Lost)
        .map(|drain| short_id(&drain.container_instance_arn))
        .collect();
    if lost.is_empty() {
        return "drained: no tasks remain".to_owned();
    }
    format!(
        "drained, but the agents of {} are disconnected: tasks may still be running there",
        lost.join(", ")
    )
}

/// Formats the progress of drains, such as `4 of 9 tasks left: 2 of service web (its successor is not healthy yet),
/// task 3f2a91c0b7e4 (…)`.
fn summary(drains: &[Progressing]) -> String {
    let blockers: Vec<_> = drains.iter().flat_map(|drain| &drain.blockers).collect();
    let began: u32 = drains.iter().map(|drain| drain.tasks_at_start).sum();
    let mut services = BTreeMap::<(&str, &str), usize>::new();
    let mut parts = Vec::new();
    for blocker in &blockers {
        match blocker.service.as_str() {
            "" => parts.push(format!("task {} ({})", short_id(&blocker.task_arn), blocker.reason)),
            service => *services.entry((service, &blocker.reason)).or_default() += 1,
        }
    }
    let services =
        services.iter().map(|((service, reason), count)| format!("{count} of service {service} ({reason})"));
    let parts: Vec<String> = services.chain(parts).collect();
    format!("{} of {began} tasks left: {}", blockers.len(), parts.join(", "))
}

#[cfg(test)]
mod tests {
    use berth_proto::scheduler::v1::Blocker;

    use super::*;

    #[test]
    fn the_summary_lists_remaining_tasks_and_their_reasons() {
        let blocker = |service: &str, id: &str, reason: &str| Blocker {
            service: service.to_owned(),
            task_arn: format!("arn:aws:ecs:r:0:task/default/{id}"),
            reason: reason.to_owned(),
            ..Blocker::default()
        };
        let drain = Progressing {
            tasks_at_start: 9,
            blockers: vec![
                blocker("web", "1", "it is stopping"),
                blocker("", "3f2a91c0b7e4aaaa", "no service wants it"),
                blocker("web", "2", "it is stopping"),
            ],
            ..Progressing::default()
        };
        assert_eq!(
            summary(&[drain]),
            "3 of 9 tasks left: 2 of service web (it is stopping), task 3f2a91c0b7e4 (no service wants it)"
        );
    }

    #[test]
    fn the_outcome_mentions_disconnected_agents() {
        let drain = |phase: DrainPhase| Progressing { phase: phase.into(), ..Progressing::default() };
        assert_eq!(outcome(&[drain(DrainPhase::Done)]), "drained: no tasks remain");
        assert!(outcome(&[drain(DrainPhase::Done), drain(DrainPhase::Lost)]).contains("are disconnected"));
    }
}
