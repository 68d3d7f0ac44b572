//! Records which machine acts for a host, with an event for a disk that was rolled back or an address that has changed.

use std::sync::Arc;

use berth_types::ecs::identity::Command;

use crate::apply::{APPLIED, Context, gone};
use crate::command::Reply;

pub(crate) fn apply(context: &mut Context<'_>, Command { host: id, identity, rollback }: &Command) -> Reply {
    let host =
        context.state.instances.get_mut(id).filter(|host| host.identity.version + 1 == identity.version);
    let host = host.map(Arc::make_mut).ok_or_else(|| gone("identity of container instance", id))?;
    let before = std::mem::replace(&mut *host.identity, identity.clone());
    let name = host.host_name().to_owned();
    let cluster = host.cluster.clone();

    let mut notices = Vec::new();
    if let Some(from) = before.address
        && let Some(to) = identity.address
        && from != to
    {
        notices.push(format!("host {name} has changed its address from {from} to {to}"));
    }
    if let Some(rollback) = rollback {
        crate::volume::apply::mark_rolled_back(context, *id, *rollback);
        notices.push(format!("the disk of host {name} was rolled back to a snapshot"));
    }
    for message in notices {
        context.record_event(&cluster, None, "container-instance", id.to_string(), message);
    }
    APPLIED
}
