//! The handlers of `berth disk`.

use berth_process::compute;
use berth_process::footprint::quoted;
use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::disks_server::Disks;
use berth_proto::agent::v1::{DiskItem, DiskReport, ReadDisks, ReadUsage};
use berth_proto::peer::v1::InspectRequest;
use berth_state::state::State;
use berth_state::volume::view::encloses;
use berth_types::core::error::ApiError;
use berth_types::retention::Reach;
use berth_types::volume::{Source, Volume};
use futures::future::join_all;
use tonic::{Request, Response};

use crate::api::error::Error;
use crate::api::handlers::{Handlers, RpcResult, Shared};

impl Disks for Handlers {
    async fn describe_disk_usage(
        &self,
        request: Request<pb::DescribeDiskUsageRequest>,
    ) -> RpcResult<pb::DiskUsageResponse> {
        Box::pin(respond(self.shared(), request.into_inner().container_instance_id, false)).await
    }

    async fn prune_disks(&self, request: Request<pb::PruneDisksRequest>) -> RpcResult<pb::DiskUsageResponse> {
        Box::pin(respond(self.shared(), request.into_inner().container_instance_id, true)).await
    }
}

async fn respond(
    shared: &Shared,
    container_instance_id: String,
    prune: bool,
) -> RpcResult<pb::DiskUsageResponse> {
    let reports = match container_instance_id.is_empty() {
        true => of_controllers(shared, prune).await?,
        false => vec![of_host(shared, ReadDisks { container_instance_id, prune }).await?],
    };
    Ok(Response::new(pb::DiskUsageResponse { reports }))
}

async fn of_controllers(shared: &Shared, prune: bool) -> Result<Vec<DiskReport>, Error> {
    let (whole, now, membership) = (shared.installation().await?, shared.now(), &shared.parts.membership);
    let (items, commands) = compute::run_for_request(move || {
        let items = whole
            .every_region()
            .flat_map(|region| berth_state::retention::view::items(region, Reach::Prune, now))
            .collect();
        let commands = whole
            .every_region()
            .filter(|_| prune)
            .flat_map(|region| berth_planners::retention::prune(region, now));
        (items, Vec::from_iter(commands))
    })
    .await;
    for command in commands {
        shared.commit(command).await?;
    }
    let controllers = membership.controllers().await?;
    let responses = join_all(
        controllers.iter().map(|it| membership.inspect(it, InspectRequest { measure: true, prune })),
    )
    .await;
    let reports = controllers.iter().zip(responses).map(|(controller, response)| DiskReport {
        owner: format!("controller {}", controller.address),
        ..response
            .and_then(|it| it.disks)
            .unwrap_or_else(|| missing("it does not respond, or is older than 0.5.0"))
    });
    Ok(reports
        .chain([DiskReport { owner: "each controller".to_owned(), items, ..DiskReport::default() }])
        .collect())
}

async fn of_host(shared: &Shared, question: ReadDisks) -> Result<DiskReport, Error> {
    let whole = shared.installation().await?;
    let found = question
        .container_instance_id
        .parse()
        .ok()
        .and_then(|id| Some((whole.region_of_instance(id)?, whole.instance_anywhere(id)?)));
    let (region, host) = found.ok_or_else(|| ApiError::invalid("No container instance has this id."))?;
    let mut report = match shared
        .parts
        .usage
        .read(host.id, ReadUsage { disks: Some(question), ..ReadUsage::default() })
        .await
    {
        Ok(usage) => usage.disks.unwrap_or_else(|| missing("its agent is older than 0.5.0")),
        Err(_) => missing("its agent does not respond"),
    };
    // The state is read again, because a volume may have moved here in the meantime.
    let region = shared.linearized_view(region.region()).await?;
    for item in &mut report.items {
        classify(item, &region, &|volume| volume.host == Some(host.id));
    }
    Ok(DiskReport { owner: format!("host {}", host.host_name()), ..report })
}

/// Tells a volume's current data from a kept copy. The commands are written here, because a host may send any text.
fn classify(item: &mut DiskItem, region: &State, is_here: &dyn Fn(&Volume) -> bool) {
    let written_at = item.kept_since.take();
    item.removal.clear();
    let Some((copy, source)) = item.volume.as_ref().and_then(|it| Some((it, Source::from_message(it)?)))
    else {
        return;
    };
    let is_current = |it: &&Volume| is_here(it) || it.active_operation().is_some();
    let overlaps =
        |it: &&Volume| it.source == source || encloses(&it.source, &source) || encloses(&source, &it.source);
    match region.volumes().filter(is_current).find(overlaps) {
        Some(volume) => {
            item.name = format!("volume {}/{}", volume.cluster, volume.name);
            if volume.is_kept_copy() {
                let (name, cluster, region) = (&volume.name, &volume.cluster, &region.scope().region);
                item.removal = format!("berth volume delete {name} --cluster {cluster} --region {region}");
                item.kept_since = Some(volume.created_at.to_message());
            }
        }
        // A Docker volume that the agent has no record of.
        None if copy.name.is_empty() => {}
        None => {
            let program = if matches!(source, Source::Path(_)) { "rm -r" } else { "docker volume rm" };
            item.name = format!("old copy of {}/{}", copy.cluster, copy.name);
            (item.removal, item.kept_since) =
                (format!("{program} -- {}", quoted(source.as_str())), written_at);
        }
    }
}

fn missing(error: &str) -> DiskReport {
    DiskReport { error: error.to_owned(), ..DiskReport::default() }
}
