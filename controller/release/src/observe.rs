//! Reads all that a plan depends on. The number of calls follows the size of the project.

use std::collections::{BTreeMap, BTreeSet};

use berth_client::deploy::deployed::{self, OWNER, tag};
use berth_client::deploy::scaling::CurrentScaling;
use berth_client::deploy::storage::{Storage, mounts, search_terms};
use berth_client::deploy::{archive, namespace, ports};
use berth_client::{Failure, Session};
use berth_proto::admin::v1 as pb;
use berth_proto::convention::primary;
use berth_proto::ecs::v1 as ecs;

use crate::desired::{Desired, Requested as _};
use crate::journal::Progress;
use crate::{domain, network, secret, service};

/// What a plan takes from the controllers' own records, because no call returns it.
pub struct Records<'a> {
    /// Whether this release or another one is under way, and may have created the namespace.
    pub has_begun: bool,
    pub progress: Option<Progress>,
    /// Returns the facts about an active service.
    pub facts: &'a (dyn Fn(&str) -> Facts + Sync),
}

#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// The digest that its primary deployment has pinned for each container.
    pub images: BTreeMap<String, String>,
    /// Whether the project's data has been restored from before this service last ran as a job, or ran its release command.
    pub is_restored_since_migration: bool,
    /// Whether a task of it cannot be placed unless other services stop.
    pub lacks_room: bool,
}

/// The part of the cluster that a project names or owns.
#[derive(Default)]
pub(crate) struct Observed {
    /// In the order of the content's secrets.
    pub secrets: Vec<secret::Stored>,
    /// The stored size of each archive.
    pub archives: BTreeMap<String, usize>,
    pub has_namespace: bool,
    pub networks: BTreeMap<String, pb::SecurityGroup>,
    /// The active services.
    pub services: BTreeMap<String, ecs::Service>,
    /// Of the services that the release may change or delete.
    pub surroundings: BTreeMap<String, Surroundings>,
    pub facts: BTreeMap<String, Facts>,
    /// By ARN, or by family for the newest active revision.
    pub definitions: BTreeMap<String, (ecs::TaskDefinition, Vec<ecs::Tag>)>,
    pub storage: Storage,
}

/// What belongs to an existing service.
#[derive(Default)]
pub(crate) struct Surroundings {
    pub ports: pb::DescribeExposedPortsResponse,
    pub domains: domain::FromFile,
    pub scaling: CurrentScaling,
}

pub(crate) async fn read(
    session: &Session,
    desired: &Desired,
    records: &Records<'_>,
) -> Result<Observed, Failure> {
    let content = &desired.content;
    let mut observed = Observed::default();
    let running = deployed::of_project(session, &[&desired.name], desired.service_names()).await?;
    observed.services = running.iter().map(|it| (it.service_name().to_owned(), it.clone())).collect();
    for one in &content.secrets {
        observed.secrets.push(secret::compare(session, &one.name, &one.value).await?);
    }
    for name in desired.archives().into_keys() {
        observed
            .archives
            .extend(archive::stored_bytes(session, name).await?.map(|size| (name.to_owned(), size)));
    }
    observed.has_namespace =
        !content.namespace.is_empty() && namespace::find(session, &content.namespace).await?.is_some();
    // Another cluster may have taken the namespace since the client chose it.
    if observed.has_namespace
        && running.is_empty()
        && !records.has_begun
        && desired.compose_project().is_some()
    {
        Box::pin(namespace::confirm(session, &desired.name, &content.namespace)).await?;
    }
    for one in &content.networks {
        observed.networks.extend(network::find(session, one).await?.map(|group| (one.group.clone(), group)));
    }
    for one in &content.task_definitions {
        observed
            .definitions
            .extend(deployed::newest(session, one.family()).await?.map(|it| (one.family().to_owned(), it)));
    }
    for wanted in &content.services {
        Box::pin(read_service(session, desired, wanted, &mut observed)).await?;
        if observed.services.contains_key(wanted.name()) {
            observed.facts.insert(wanted.name().to_owned(), (records.facts)(wanted.name()));
        }
    }
    if desired.options.prune {
        Box::pin(read_orphans(session, desired, &mut observed)).await?;
    }
    let own = running.iter().filter(|it| tag(&it.tags, OWNER) == Some(&desired.name));
    let mut names: BTreeSet<String> = own.map(|it| it.service_name().to_owned()).collect();
    if desired.compose_project().is_some() {
        names.extend(desired.service_names());
    }
    observed.storage = deployed::storage(session, &running, names, &desired.name).await?;
    if observed.storage.mounts().next().is_some() {
        let registered =
            observed.definitions.values().map(|(it, _)| mounts(&it.container_definitions, &it.volumes));
        let wanted = content.task_definitions.iter().map(|it| mounts(&it.container_definitions, &it.volumes));
        let terms = search_terms(registered.chain(wanted).flatten().chain(observed.storage.mounts()));
        observed.storage.volumes = deployed::volumes(session, terms).await?;
    }
    observed.storage.replaced.extend(desired.options.replace_volumes.iter().cloned());
    Ok(observed)
}

async fn read_service(
    session: &Session,
    desired: &Desired,
    wanted: &pb::ProjectService,
    observed: &mut Observed,
) -> Result<(), Failure> {
    let name = wanted.name();
    let reference = desired.reference_of(wanted);
    if desired.definition_of(wanted).is_none() {
        match deployed::definition(session, reference).await {
            Ok(found) => drop(observed.definitions.insert(reference.to_owned(), found)),
            // The release may be about to register this revision.
            Err(failure) if failure.is("ClientException") => {}
            Err(failure) => return Err(failure),
        }
    }
    if desired.is_one_off(wanted) {
        return Ok(());
    }
    let known = observed.services.get(name);
    let ports = ports::describe(session, name, &wanted.ports, known).await?;
    let Some(known) = known else { return Ok(()) };
    for arn in service::revisions(known) {
        let running = match observed.definitions.get(reference) {
            Some(newest) if newest.0.task_definition_arn() == arn => newest.clone(),
            _ => deployed::definition(session, arn).await?,
        };
        observed.definitions.insert(arn.to_owned(), running);
    }
    let domains = domain::from_file(session, name, !wanted.domains.is_empty()).await?;
    let scaling = CurrentScaling::load(session, name).await?;
    observed.surroundings.insert(name.to_owned(), Surroundings { ports, domains, scaling });
    Ok(())
}

/// Reads the ports and domains of the services that the release deletes, because other services may take them over.
async fn read_orphans(session: &Session, desired: &Desired, observed: &mut Observed) -> Result<(), Failure> {
    let staying: BTreeSet<String> =
        desired.service_names().into_iter().chain(desired.content.other_services.iter().cloned()).collect();
    for (name, known) in &observed.services {
        if !staying.contains(name) && tag(&known.tags, OWNER) == Some(&desired.name) {
            let ports = ports::describe(session, name, &[], Some(known)).await?;
            let domains = domain::from_file(session, name, false).await?;
            observed.surroundings.insert(name.clone(), Surroundings { ports, domains, ..Default::default() });
        }
    }
    Ok(())
}

impl Observed {
    pub(crate) fn has_completed(&self, job: &str) -> bool {
        let deployment = self.services.get(job).and_then(primary);
        deployment
            .is_some_and(|deployment| deployment.completed_count() > 0 && deployment.desired_count() == 0)
    }
}
