//! Validates the request that turns the maintenance page of a service's domains on or off.

use std::sync::Arc;

use berth_proto::admin::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::id::ServiceKey;
use berth_types::ecs::gateway::Command as Change;
use berth_types::ecs::limits::{MAINTENANCE_BYTES_PER_CLUSTER, MAINTENANCE_PAGE_BYTES};

use crate::ecs::service;
use crate::{Admission, MaybeAccepted};

/// Validates UpdateDomainMaintenance. Repeating the request changes nothing.
pub fn update_maintenance(
    request: &pb::UpdateDomainMaintenanceRequest,
    view: &State,
    _: &mut Admission,
) -> MaybeAccepted<ServiceKey> {
    let key = &service::find(Some(&request.cluster), Some(&request.service), view)?.key;
    if request.enabled {
        check_page(&request.page, key, view)?;
    } else if !request.page.is_empty() {
        return Err(ApiError::invalid("A page can be given only when maintenance is turned on."));
    }
    let page: Option<Arc<str>> = request.enabled.then(|| request.page.as_str().into());
    let is_changed = view.gateways().maintenance.get(key) != page.as_ref();
    Ok((key.clone(), is_changed.then(|| Command::Gateway(Change::PutMaintenance(key.clone(), page)))))
}

fn check_page(page: &str, key: &ServiceKey, view: &State) -> Result<(), ApiError> {
    let tables = view.gateways();
    if tables.domains().all(|domain| domain.service != *key) {
        return Err(ApiError::invalid(format!(
            "The service {} has no domain, so nobody would see its maintenance page.",
            key.name
        )));
    }
    if page.len() > MAINTENANCE_PAGE_BYTES {
        return Err(ApiError::invalid(format!(
            "The page has {} bytes, and can have at most {MAINTENANCE_PAGE_BYTES}. Load large images from another site.",
            page.len()
        )));
    }
    let others = tables.maintenance.iter().filter(|(other, _)| other.cluster == key.cluster && *other != key);
    let shown_bytes: usize = others.map(|(_, shown)| shown.len()).sum();
    if shown_bytes + page.len() > MAINTENANCE_BYTES_PER_CLUSTER {
        return Err(ApiError::invalid(format!(
            "The maintenance pages of a cluster can have at most {MAINTENANCE_BYTES_PER_CLUSTER} bytes together. Leave out \
             the page to show Berth's own."
        )));
    }
    Ok(())
}
