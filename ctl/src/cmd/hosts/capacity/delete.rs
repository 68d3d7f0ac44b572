//! `berth capacity delete`: performs the steps of `create` in reverse. Nothing is deleted if tasks, services or volumes
//! block the deletion.

use std::time::Duration;

use berth_proto::asg::v1 as asg;
use berth_proto::capacity::v1 as pb;
use berth_proto::ecs::v1 as ecs;
use clap::Args;

use super::provider::{self, Association};
use super::template;
use crate::api;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::time::parse_duration;
use crate::view::capacity::plural;

/// Delete a group with its machines, capacity provider and launch template
#[derive(Debug, Args)]
#[command(after_help = "\
Waits until the machines are gone. If the command is interrupted, run it again. A launch template that
`berth capacity create` did not create is not deleted.")]
pub(crate) struct Delete {
    /// Group name
    name: String,
    /// Also if it has tasks: those of its capacity provider are stopped, and its machines are drained
    #[arg(long)]
    force: bool,
    /// Maximum time to wait; exits with 4 on timeout
    #[arg(long, value_parser = parse_duration, default_value = "20m", value_name = "TIME")]
    timeout: Duration,
}

/// Deletes a group, and waits until the deletion is complete.
pub(super) async fn group(
    context: &Context,
    session: &Session,
    name: &str,
    timeout: Duration,
) -> Result<(), Failure> {
    let auto_scaling_group_name = Some(name.to_owned());
    session
        .client
        .call(asg::DeleteAutoScalingGroupRequest { auto_scaling_group_name, force_delete: Some(true) })
        .await?;
    until_deleted(context, session, name, timeout).await
}

// === impl Delete ===

impl Delete {
    pub(super) async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let name = self.name.as_str();
        let known = super::describe(session, name).await?;
        match &known.group {
            Some(found) if found.status == "DELETING" => {
                until_deleted(context, session, name, self.timeout).await?
            }
            Some(found) => {
                self.check(session, found, &known.machines).await?;
                if let Some(own) = &found.provider {
                    self.delete_provider(context, session, own).await?;
                }
                group(context, session, name, self.timeout).await?;
            }
            None => {}
        }
        if template::exists(session, name).await? {
            template::delete(session, name).await?;
            context.output.note(&format!("Deleted launch template {}.", template::name(name)));
        } else if known.group.is_none() {
            return Err(super::not_found(name));
        }
        context.output.result(&known, || vec![name.to_owned()], String::new)
    }

    async fn delete_provider(
        &self,
        context: &Context,
        session: &Session,
        own: &pb::Provider,
    ) -> Result<(), Failure> {
        if !own.cluster.is_empty() {
            let session = session.in_cluster(&own.cluster);
            if self.force {
                stop_tasks(&session, &own.name).await?;
            }
            provider::associate(&session, &own.name, Association::None).await?;
            context
                .output
                .note(&format!("Removed capacity provider {} from cluster {}.", own.name, own.cluster));
        }
        provider::delete(session, &own.name).await?;
        context.output.note(&format!("Deleted capacity provider {}.", own.name));
        Ok(())
    }

    async fn check(
        &self,
        session: &Session,
        group: &pb::Group,
        machines: &[pb::Machine],
    ) -> Result<(), Failure> {
        let (name, provider) = (&self.name, group.provider.clone().unwrap_or_default());
        if provider.managed_instances {
            return Err(Failure::rejected(format!(
                "group {name} belongs to the managed instances provider {}",
                provider.name
            ))
            .hint("delete that with `aws ecs delete-capacity-provider`"));
        }
        let mut services = Vec::new();
        if !provider.cluster.is_empty() {
            let session = session.in_cluster(&provider.cluster);
            services = api::services(&session, &api::service_arns(&session).await?).await?.services;
        }
        let obstacles = self.blockers(group, machines, &services);
        if obstacles.is_empty() {
            return Ok(());
        }
        Err(Failure::rejected(format!(
            "group {name} is in use, and nothing was deleted:\n  {}",
            obstacles.join("\n  ")
        )))
    }

    /// Returns the reasons why the group cannot be deleted, each with its remedy.
    fn blockers(
        &self,
        group: &pb::Group,
        machines: &[pb::Machine],
        services: &[ecs::Service],
    ) -> Vec<String> {
        let provider = group.provider.as_ref().map(|provider| provider.name.as_str());
        let uses_it = |service: &&ecs::Service| {
            let deployed =
                service.deployments.iter().flat_map(|deployment| &deployment.capacity_provider_strategy);
            let mut items = service.capacity_provider_strategy.iter().chain(deployed);
            service.status() == "ACTIVE" && items.any(|item| Some(item.capacity_provider()) == provider)
        };
        let service = |service: &ecs::Service| {
            let name = service.service_name();
            format!(
                "Service {name} uses it. Delete it, or run `berth service update {name} --capacity-provider OTHER`."
            )
        };
        let mut found: Vec<String> = services.iter().filter(uses_it).map(service).collect();
        found.extend(
            machines.iter().map(|machine| machine.pinned_by.clone()).filter(|reason| !reason.is_empty()),
        );
        let tasks = machines.iter().map(|machine| machine.task_count).sum::<u32>() + group.waiting_tasks;
        if tasks > 0 && !self.force {
            found
                .push(format!("It has {}. Add `--force` to delete the group anyway.", plural(tasks, "task")));
        }
        found
    }
}

/// Stops a capacity provider's tasks, because a provider cannot be removed from its cluster while it has tasks.
async fn stop_tasks(session: &Session, provider: &str) -> Result<(), Failure> {
    let arns = api::task_arns(session, ecs::ListTasksRequest::default(), false).await?;
    let tasks = api::tasks(session, &arns).await?.tasks;
    for task in tasks.into_iter().filter(|task| task.capacity_provider_name() == provider) {
        let reason = Some("Stopped by berth capacity delete --force".to_owned());
        session
            .client
            .call(ecs::StopTaskRequest { cluster: session.cluster(), task: task.task_arn, reason })
            .await?;
    }
    Ok(())
}

async fn until_deleted(
    context: &Context,
    session: &Session,
    name: &str,
    timeout: Duration,
) -> Result<(), Failure> {
    let deleted = || format!("deleted group {name}");
    super::wait(context, session, name, timeout, |now| Ok(now.group.is_none().then(deleted))).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::syntax::capacity_provider;

    #[test]
    fn force_overrides_tasks_but_not_services_or_volumes() {
        let provider = Some(pb::Provider { name: "pool".to_owned(), ..Default::default() });
        let group = pb::Group { provider, waiting_tasks: 1, ..Default::default() };
        let machines = [pb::Machine {
            task_count: 2,
            pinned_by: "Volume db is on it.".to_owned(),
            ..Default::default()
        }];
        let service = |name: &str, status: &str, provider| ecs::Service {
            service_name: Some(name.to_owned()),
            status: Some(status.to_owned()),
            capacity_provider_strategy: vec![capacity_provider(provider).unwrap()],
            ..Default::default()
        };
        let services = [
            service("web", "ACTIVE", "pool"),
            service("old", "DRAINING", "pool"),
            service("api", "ACTIVE", "other"),
        ];
        let obstacles = |force| {
            Delete { name: "pool".to_owned(), force, timeout: Duration::ZERO }
                .blockers(&group, &machines, &services)
        };
        let (plain, forced) = (obstacles(false), obstacles(true));
        assert!(plain[0].starts_with("Service web ") && plain[2].starts_with("It has 3 tasks."), "{plain:?}");
        assert_eq!(forced, [plain[0].as_str(), "Volume db is on it."]);
    }
}
