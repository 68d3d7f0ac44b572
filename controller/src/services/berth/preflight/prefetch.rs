//! Gives a registry's login to a host that prefetches an image with it.

use berth_proto::agent::v1::RegistryCredentials;
use berth_scheduler::prefetch::prefetch;
use berth_state::state::RegionView;
use berth_types::core::id::{InstanceId, ServiceKey, ServiceName};

use super::WantedImage;
use super::credentials::{self, Credentials};
use crate::api::handlers::Shared;

/// Returns `None` unless the host may get a task of the service now, and that task would get this login.
pub(crate) fn login(
    shared: &Shared,
    view: &RegionView,
    host: InstanceId,
    service: &str,
    image: &str,
) -> Option<RegistryCredentials> {
    let key = ServiceKey { cluster: view.instance(host)?.cluster.clone(), name: ServiceName::new(service) };
    let service = view.service(&key)?;
    if !prefetch(view, service)?.instances.contains(&host) {
        return None;
    }
    let definition = &view.task_definition(&service.task_definition)?.definition;
    let container = definition.container_definitions.iter().find(|container| container.image() == image)?;
    match credentials::of(shared, view, WantedImage { service: &key, definition, container, digest: None }) {
        Credentials::Login(login) => Some(login),
        Credentials::OfHost | Credentials::Withheld => None,
    }
}
