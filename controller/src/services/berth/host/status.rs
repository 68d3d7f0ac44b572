//! Renders `ListHostStatus`: what the state and the leader's samples say about each container instance.

use std::collections::BTreeMap;

use berth_proto::agent::v1::HostSample;
use berth_proto::host::v1 as pb;
use berth_state::state::Installation;
use berth_types::core::error::ApiError;
use berth_types::core::id::InstanceId;
use berth_types::core::page::{self, Order};
use berth_types::ec2::network::Addressing;
use berth_types::ecs::attribute::CPU_ARCHITECTURE;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};

/// The default and maximum size of a page. A host takes about 250 bytes.
const PAGE_HOSTS: u16 = 1_000;

/// The attribute in which an agent reports Docker's `live-restore` setting.
const LIVE_RESTORE: &str = "berth.docker.live-restore";

/// Returns one page of hosts. The caller adds the expiry of the CA.
pub(super) fn list(
    request: &pb::ListHostStatusRequest,
    view: &Installation,
    own_region: &str,
    addressing: &Addressing,
    samples: &[HostSample],
) -> Result<pb::ListHostStatusResponse, ApiError> {
    let size = (request.max_results > 0).then(|| i32::try_from(request.max_results).unwrap_or(i32::MAX));
    let token = Some(request.next_token.as_str());
    let bounds = page::parse_up_to(i32::from(PAGE_HOSTS), token, size, usize::from(PAGE_HOSTS))?;
    let mut wanted: Vec<(&str, &ContainerInstance)> = Vec::new();
    for region in view.every_region() {
        for instance in region.instances() {
            let is_named = request.host.is_empty()
                || instance.spec.ec2_instance_id() == request.host
                || request.host.parse::<InstanceId>().is_ok_and(|id| id == instance.id);
            let is_in_cluster = request.cluster.is_empty()
                || (instance.cluster.as_str() == request.cluster && region.scope().region == own_region);
            if is_named && is_in_cluster && instance.status != InstanceStatus::Inactive {
                wanted.push((region.scope().region.as_str(), instance.as_ref()));
            }
        }
    }
    let page = bounds.paginate(wanted, Order::Ascending, |(_, instance)| instance.id.to_string());
    let samples: BTreeMap<&str, &HostSample> =
        samples.iter().map(|sample| (sample.container_instance_id.as_str(), sample)).collect();
    let mut hosts = Vec::new();
    for (region, instance) in page.items {
        let mut host = render(instance, region, addressing);
        host.revoked = view.hosts().is_revoked(instance.id);
        if let Some(sample) = samples.get(host.container_instance_id.as_str()).copied() {
            add_usage(&mut host, sample);
        }
        hosts.push(host);
    }
    Ok(pb::ListHostStatusResponse {
        hosts,
        next_token: page.next_token.unwrap_or_default(),
        task_network: addressing.range.to_string(),
        ca_expires_at: None,
        regions: view.every_region().map(|region| region.scope().region.clone()).collect(),
    })
}

fn render(instance: &ContainerInstance, region: &str, addressing: &Addressing) -> pb::HostStatus {
    let versions = instance.spec.version_info.clone().unwrap_or_default();
    let address = instance.address.or_else(|| instance.network.as_ref().map(|network| network.address));
    let transport = match (&instance.network, addressing.encrypted, addressing.overlay_only) {
        (None, _, _) => "",
        (Some(_), true, _) => "wireguard",
        (Some(_), false, true) => "vxlan",
        (Some(_), false, false) => "direct",
    };
    pb::HostStatus {
        container_instance_id: instance.id.to_string(),
        cluster: instance.cluster.to_string(),
        region: region.to_owned(),
        name: instance.spec.ec2_instance_id().to_owned(),
        address: address.map(|address| address.to_string()).unwrap_or_default(),
        task_block: instance.network.as_ref().map(|network| network.block.to_string()).unwrap_or_default(),
        peer_transport: transport.to_owned(),
        zone: instance.zone().to_owned(),
        architecture: instance.attribute(CPU_ARCHITECTURE).unwrap_or_default().to_owned(),
        version: versions.agent_version().to_owned(),
        commit: versions.agent_hash().to_owned(),
        docker_version: versions.docker_version().to_owned(),
        live_restore: instance.attribute(LIVE_RESTORE).and_then(|value| value.parse().ok()),
        status: instance.status.as_str().to_owned(),
        agent_connected: instance.has_agent(),
        faults: instance.health.fault_messages(),
        ..pb::HostStatus::default()
    }
}

fn add_usage(host: &mut pb::HostStatus, sample: &HostSample) {
    host.docker_disk =
        Some(pb::DiskSpace { used_percent: sample.disk, available_bytes: sample.disk_available_bytes });
    host.agent_disk = sample.agent_disk.map(|used_percent| pb::DiskSpace {
        used_percent,
        available_bytes: sample.agent_disk_available_bytes,
    });
    host.cpu_percent = Some(sample.cpu);
    host.memory_percent = Some(sample.memory);
    host.load = sample.load;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_that_an_older_agent_does_not_measure_stay_absent() {
        let mut host = pb::HostStatus::default();
        add_usage(&mut host, &HostSample { disk: 75.0, memory: 50.0, ..HostSample::default() });
        assert_eq!(host.docker_disk, Some(pb::DiskSpace { used_percent: 75.0, available_bytes: None }));
        assert_eq!((host.agent_disk, host.load, host.memory_percent), (None, None, Some(50.0)));
    }
}
