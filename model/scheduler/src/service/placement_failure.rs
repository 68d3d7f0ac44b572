//! Stores on a service the reasons why its tasks could not be placed.

use berth_state::command::Command;
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::RecordPlacementFailure;
use berth_types::ecs::service::Service;

use super::start::PlacementResult;

/// Returns the command that stores the result of a placement attempt on the service, or `None` if the stored result is
/// unchanged.
pub(super) fn to_record(
    service: &Service,
    placement_result: &PlacementResult,
    now: Timestamp,
) -> Option<Command> {
    let refused = placement_result
        .rejections
        .as_ref()
        .map(|refusals| refusals.recorded(now, placement_result.unplaced));
    let is_known = match (&service.refused, &refused) {
        (None, None) => true,
        (Some(known), Some(refused)) => known.eq_ignoring_time(refused),
        (Some(_), None) | (None, Some(_)) => false,
    };
    if is_known {
        return None;
    }

    let record = RecordPlacementFailure { key: service.key.clone(), generation: service.generation, refused };
    Some(Command::RecordRefusal(Box::new(record)))
}
