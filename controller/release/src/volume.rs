//! Finds the data of a project's new volumes on the hosts.

use std::collections::BTreeMap;

use berth_client::deploy::{deployed, storage};
use berth_client::{Context, Failure, Session, api};
use berth_proto::admin::v1::{ProjectService, ReleaseOptions};
use berth_proto::ecs::v1::TaskDefinition;
use berth_proto::volume::v1::AdoptVolumeRequest;

use crate::desired::Requested as _;
use crate::journal::Run;

/// Binds each new volume to the host that already has its data. Call this after the task definitions are registered, and
/// before any service starts.
pub(crate) async fn adopt(
    run: &Run<'_>,
    services: &[(&ProjectService, &TaskDefinition)],
    options: &ReleaseOptions,
) -> Result<(), Failure> {
    let (session, hosts) = (run.session, &options.volume_hosts);
    let mut requests: BTreeMap<String, AdoptVolumeRequest> = BTreeMap::new();
    for (wanted, definition) in services {
        let containers = &definition.container_definitions;
        for name in
            definition.volumes.iter().filter_map(|volume| storage::persistent_name(containers, volume))
        {
            let request = requests.entry(name.to_owned()).or_insert_with(|| AdoptVolumeRequest {
                cluster: session.cluster.clone(),
                name: name.to_owned(),
                task_definition: definition.task_definition_arn().to_owned(),
                ..Default::default()
            });
            request
                .constraints
                .extend(wanted.request().placement_constraints.iter().filter_map(|it| it.expression.clone()));
            request.constraints.sort();
            request.constraints.dedup();
        }
    }
    let existing = deployed::volumes(session, requests.keys().chain(hosts.keys()).cloned().collect()).await?;
    requests.retain(|name, _| !existing.contains_key(name));
    for (name, host) in hosts {
        if existing.contains_key(name) {
            continue;
        }
        let unknown = || Failure::usage(format!("--volume-host: this apply creates no volume {name}"));
        requests.get_mut(name).ok_or_else(unknown)?.container_instance =
            api::expand_instance_ids(session, std::slice::from_ref(host)).await?.pop().unwrap_or_default();
    }
    if run.journal.is_rehearsal() {
        return Ok(());
    }
    for request in requests.into_values() {
        adopt_one(run.context, session, request).await?;
    }
    Ok(())
}

async fn adopt_one(context: &Context, session: &Session, request: AdoptVolumeRequest) -> Result<(), Failure> {
    let (name, is_chosen) = (request.name.clone(), !request.container_instance.is_empty());
    let response = match session.client.call(request).await {
        Err(failure) if !is_chosen && deployed::is_unavailable(&failure) => {
            context.reporter.note(&format!(
                "Volume {name} is new, and the hosts were not searched for its data: {failure}"
            ));
            return Ok(());
        }
        Err(failure) if failure.is("ClientException") => {
            return Err(failure.hint(format!("choose its host with `--volume-host {name}=INSTANCE`")));
        }
        response => response?,
    };
    if !response.host_name.is_empty() {
        context.reporter.note(&format!("Volume {name} uses what {} already has.", response.host_name));
    }
    if !response.unchecked_hosts.is_empty() {
        let hosts = response.unchecked_hosts.join(", ");
        context.reporter.note(&format!(
            "Volume {name} is new, and these hosts could not be searched for its data: {hosts}."
        ));
    }
    Ok(())
}
