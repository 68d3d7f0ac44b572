//! Selects the region in which a command is applied.

use std::sync::Arc;

use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::Revision;
use berth_types::core::limits::REGIONS;
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::ContainerInstance;

use crate::apply::Applied;
use crate::command::{Command, Envelope, InRegion, Rejection};
use crate::state::Installation;
use crate::state::shared::SharedValues;

/// Applies a command in the region that it names, or in the home region if it names none.
pub(super) fn apply(state: &mut Installation, revision: Revision, envelope: &Envelope) -> Applied {
    let now = envelope.issued_at;
    let Command::InRegion(there) = &envelope.command else {
        return match check_instance(state, None, &envelope.command) {
            Ok(()) => state.apply_at_home(revision, now, &envelope.command),
            Err(rejection) => rejected(rejection),
        };
    };
    let InRegion { region, command } = there;
    if command.is_installation_wide() {
        return rejected(Rejection::Malformed(format!("region {region} has no part in this command")));
    }
    if state.is_region_named(region) {
        let command = (**command).clone();
        return apply(state, revision, &Envelope { command, ..envelope.clone() });
    }
    match check_instance(state, Some(there), command) {
        Ok(()) => apply_in_other_region(state, revision, now, there),
        Err(rejection) => rejected(rejection),
    }
}

fn apply_in_other_region(
    state: &mut Installation,
    revision: Revision,
    now: Timestamp,
    there: &InRegion,
) -> Applied {
    let InRegion { region, command } = there;
    let shared = SharedValues::of(state, Some(region));
    let is_full = state.regions.len() >= REGIONS;
    let applied = match state.regions.get_mut(region) {
        Some(known) => {
            let known = Arc::make_mut(known);
            let before = known.revision;
            let applied = known.apply_in_region(revision, now, shared, command);
            if applied.reply.is_err() {
                known.revision = before;
            }
            applied
        }
        None if is_full => {
            let message = format!("Region {region} cannot be used: the limit is {REGIONS} regions.");
            return rejected(ApiError::new(Exception::LimitExceeded, message).into());
        }
        None => {
            let mut made = state.empty_region(region);
            let applied = made.apply_in_region(revision, now, shared, command);
            if applied.reply.is_ok() {
                state.regions.insert(region.clone(), Arc::new(made));
            }
            applied
        }
    };
    if state.regions.get(region).is_some_and(|region| region.is_vacant()) {
        state.regions.remove(region);
    }
    applied
}

/// Rejects the registration of an instance that belongs to another region, or whose addresses are taken. An instance id
/// must be unique across regions, because its agent, leases and tasks are looked up by the id alone.
fn check_instance(
    state: &Installation,
    there: Option<&InRegion>,
    command: &Command,
) -> Result<(), Rejection> {
    let Command::RegisterInstance(offer) = command else { return Ok(()) };
    let region = there.map(|there| &there.region);
    match state.region_of_instance(offer.id).filter(|known| known.region() != region) {
        None => check_block(state, offer),
        Some(known) => {
            let message =
                format!("Container instance {} belongs to region {}.", offer.id, known.scope().region);
            Err(ApiError::invalid(message).into())
        }
    }
}

/// Rejects an address block that overlaps the block of another instance. All regions of an installation share one
/// address space.
fn check_block(state: &Installation, offer: &ContainerInstance) -> Result<(), Rejection> {
    let Some(place) = offer.network else { return Ok(()) };
    match state.other_holder(place.block, offer.id) {
        None => Ok(()),
        Some(id) => Err(Rejection::AddressesTaken { block: place.block.to_string(), instance: id }),
    }
}

fn rejected(rejection: Rejection) -> Applied {
    Applied { reply: Err(rejection), changes: Vec::new(), region: None }
}
