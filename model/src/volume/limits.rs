//! The limits of persistent volumes, and what happens when each is reached.
//!
//! Manual section: ECS.

/// The maximum number of attempts to copy a volume. After that the move fails, so that the volume's services start
/// again.
pub const VOLUME_COPY_ATTEMPTS: u32 = 5;
