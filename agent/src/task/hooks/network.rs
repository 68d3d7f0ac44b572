//! Adds the links between a task's containers in bridge mode. The runtime module handles network modes and ports.

use berth_proto::ecs::v1 as ecs;

use super::Context;
use crate::runtime::ContainerSpec;

pub(super) fn add(context: &Context<'_>, container_spec: &mut ContainerSpec) {
    if container_spec.network_mode != ecs::NetworkMode::Bridge {
        return;
    }
    let links = context.container.links.iter().map(|link| {
        let (name, alias) = link.split_once(':').unwrap_or((link, link));
        format!("{}:{alias}", context.unique_name(name))
    });
    container_spec.links = links.collect();
}
