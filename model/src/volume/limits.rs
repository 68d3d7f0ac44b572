//! The limits of persistent volumes, and what happens when each is reached.

/// How often the copy of a volume may begin. After that the move fails, so that its services start again.
pub const VOLUME_COPY_ATTEMPTS: u32 = 5;
