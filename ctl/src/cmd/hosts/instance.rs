//! `berth instance`: manages container instances.

use berth_proto::ecs::v1::{
    ContainerInstance, ContainerInstanceStatus, DeregisterContainerInstanceRequest,
    UpdateContainerInstancesStateRequest,
};
use clap::{Args, Subcommand};

use crate::api;
use crate::context::{Context, Session};
use crate::details::render_all;
use crate::failure::{Exit, Failure};
use crate::names::short;
use crate::view;

mod drain;
mod interrupt;

/// The maximum number of instances in one `UpdateContainerInstancesState` call.
const UPDATE_BATCH_SIZE: usize = 10;

/// Manage container instances (hosts)
#[derive(Debug, Subcommand)]
pub(crate) enum Instance {
    /// List container instances
    #[command(visible_alias = "ls")]
    List(List),
    /// Show instance details
    #[command(visible_alias = "get")]
    Describe {
        /// Host names, instance IDs, ID prefixes or ARNs
        #[arg(required = true)]
        instances: Vec<String>,
    },
    /// Move service tasks off instances and stop placing tasks there
    Drain(drain::Drain),
    /// Show the progress of drains and what blocks them
    Drains,
    /// Interrupt the FARGATE_SPOT tasks on instances
    Interrupt(interrupt::Interrupt),
    /// Resume task placement on drained instances
    Activate {
        /// Host names, instance IDs, ID prefixes or ARNs
        #[arg(required = true)]
        instances: Vec<String>,
    },
    /// Deregister instances permanently
    #[command(visible_alias = "rm")]
    Deregister(Deregister),
    /// Manage placement attributes
    #[command(subcommand, visible_alias = "attributes")]
    Attribute(super::attribute::Attribute),
}

/// Show the container instances
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  berth instance list --filter 'attribute:rack == r1 and runningTasksCount > 0'"
)]
pub(crate) struct List {
    /// An expression of the cluster query language
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
}

/// Deregister container instances permanently
#[derive(Debug, Args)]
pub(crate) struct Deregister {
    /// Host names, instance IDs, ID prefixes or ARNs
    #[arg(required = true)]
    instances: Vec<String>,
    /// Deregister even with running tasks or persistent volumes; only service tasks are replaced
    #[arg(long)]
    force: bool,
}

// === impl Instance ===

impl Instance {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        match self {
            Self::List(list) => list.run(context, &session).await?,
            Self::Describe { instances } => describe(context, &session, &instances).await?,
            Self::Drain(drain) => drain.run(context, &session).await?,
            Self::Drains => drain::list(context, &session).await?,
            Self::Interrupt(interrupt) => interrupt.run(context, &session).await?,
            Self::Activate { instances } => {
                let ids = api::expand_instance_ids(&session, &instances).await?;
                set_status(context, &session, &ids, ContainerInstanceStatus::Active).await?;
            }
            Self::Deregister(deregister) => deregister.run(context, &session).await?,
            Self::Attribute(attribute) => attribute.run(context, &session).await?,
        }
        Ok(Exit::Success)
    }
}

fn ids(instances: &[ContainerInstance]) -> Vec<String> {
    instances.iter().map(|instance| short(instance.container_instance_arn()).to_owned()).collect()
}

async fn describe(context: &Context, session: &Session, instances: &[String]) -> Result<(), Failure> {
    let whole = api::expand_instance_ids(session, instances).await?;
    let response = api::instances(session, &whole).await?;
    let now = context.now_unix_ms();
    let is_wide = context.output.render_options().wide;
    let mut hosts = Vec::new();
    if context.output.is_human_readable() {
        let only = match ids(&response.container_instances).as_slice() {
            [one] => one.clone(),
            _ => String::new(),
        };
        match api::host_status(&session.client, &only).await {
            Ok(listed) => hosts = listed.hosts,
            Err(failure) => {
                context.output.note(&format!("The host's address and usage are unknown: {failure}"))
            }
        }
    }
    context.output.result(
        &response,
        || ids(&response.container_instances),
        || {
            let details = |instance: &ContainerInstance| {
                let id = short(instance.container_instance_arn());
                let host = hosts.iter().find(|host| host.container_instance_id == id);
                view::instance::details(instance, host, now, is_wide)
            };
            let all: Vec<_> = response.container_instances.iter().map(details).collect();
            render_all(&all, context.output.render_options())
        },
    )?;
    api::ensure_all_found(
        &response.failures,
        "container instance",
        "`berth instance list` shows all instances",
    )
}

/// Sets the status of container instances, and prints them.
async fn set_status(
    context: &Context,
    session: &Session,
    instances: &[String],
    status: ContainerInstanceStatus,
) -> Result<(), Failure> {
    for instances in instances.chunks(UPDATE_BATCH_SIZE) {
        let request = UpdateContainerInstancesStateRequest {
            cluster: session.cluster(),
            container_instances: instances.to_vec(),
            status: Some(status.into()),
        };
        let response = session.client.call(request).await?;
        let table = view::instance::table(&response.container_instances, context.now_unix_ms());
        let names = || ids(&response.container_instances);
        context.output.result(&response, names, || context.output.table(&table, ""))?;
        api::ensure_all_found(
            &response.failures,
            "container instance",
            "`berth instance list` shows all instances",
        )?;
    }
    Ok(())
}

// === impl List ===

impl List {
    async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let arns = api::instance_arns(session, self.filter).await?;
        let mut response = api::instances(session, &arns).await?;
        response.failures.clear();
        let table = view::instance::table(&response.container_instances, context.now_unix_ms());
        let when_empty =
            format!("Cluster {} has no container instances: start `berth-agent` on a host.", session.cluster);
        let names = || ids(&response.container_instances);
        context.output.result(&response, names, || context.output.table(&table, &when_empty))
    }
}

// === impl Deregister ===

impl Deregister {
    async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        for id in api::expand_instance_ids(session, &self.instances).await? {
            let request = DeregisterContainerInstanceRequest {
                cluster: session.cluster(),
                container_instance: Some(id),
                force: Some(self.force),
            };
            let response = session.client.call(request).await?;
            let instances = response.container_instance.as_slice();
            let table = view::instance::table(instances, context.now_unix_ms());
            context.output.result(&response, || ids(instances), || context.output.table(&table, ""))?;
        }
        Ok(())
    }
}
