//! For commands that read a service and send a changed copy, with the generation that they read.

use crate::failure::Failure;

/// The most conflicts before a command gives up. It is high, because each means that another change has succeeded.
const CONFLICTS: usize = 50;

/// Counts a conflict, and returns whether to read the service and try again.
pub(crate) fn should_repeat(failure: &Failure, conflicts: &mut usize) -> bool {
    *conflicts += 1;
    failure.is("ConflictException") && *conflicts <= CONFLICTS
}
