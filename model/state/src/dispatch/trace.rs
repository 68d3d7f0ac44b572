//! Stores the trace of a sampled command with the services whose desired state it has changed.

use std::sync::Arc;

use berth_types::ecs::service::ServiceStatus;
use berth_types::ecs::service::trace::{LEVEL, Trace};

use crate::apply::Applied;
use crate::change::Change;
use crate::command::{Command, Envelope};
use crate::state::{Installation, RegionView, State};

/// Returns the command's region before the command, if the command is sampled.
pub(super) fn before(state: &Installation, envelope: &Envelope) -> Option<RegionView> {
    let flags = u8::from_str_radix(envelope.traceparent.as_deref()?.rsplit('-').next()?, 16).ok()?;
    let region = if let Command::InRegion(there) = &envelope.command { Some(&there.region) } else { None };
    (flags & 1 == 1 && state.level >= LEVEL).then(|| state.in_region(region))
}

pub(super) fn record(
    state: &mut Installation,
    before: &RegionView,
    envelope: &Envelope,
    applied: &Applied,
) -> Option<()> {
    let (parent, now) = (envelope.traceparent.as_deref()?, envelope.issued_at);
    for change in &applied.changes {
        let Change::Service(key) = change else { continue };
        let region: &mut State = match &applied.region {
            None => state,
            Some(name) => Arc::make_mut(state.regions.get_mut(name)?),
        };
        let Some(service) = region.service(key) else { continue };
        let is_changed = before.service(key).is_none_or(|it| it.generation != service.generation);
        // A new count does not take the remaining tasks out of the trace of a deployment that is in progress.
        if !is_changed
            || service.steady
            || service.status != ServiceStatus::Active
            || service.trace(now).is_some()
        {
            continue;
        }
        let waiting_since = service.refused.is_some().then_some(now);
        let service = Arc::make_mut(region.services.get_mut(key)?);
        if let Some(primary) = service.deployments.first_mut() {
            primary.trace = Some(Box::new(Trace { parent: parent.into(), began_at: now, waiting_since }));
        }
    }
    Some(())
}
