//! The reasons with which an agent says that a container was killed for lack of memory. Agents of earlier versions send
//! these texts too, so they must not change.

/// The reason of a container that the kernel has killed.
pub const BY_KERNEL: &str = "OutOfMemoryError: Container killed due to memory usage";
/// The start of the reason of a container that the agent has killed.
pub const BY_EVICTION: &str = "OutOfMemoryError: the host ran out of memory for tasks";

/// Who has killed a container for lack of memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryKill {
    /// The agent, because the host ran out of memory for tasks.
    Eviction,
    Kernel,
}

impl MemoryKill {
    /// Classifies a container's reason. The text has to decide, because no field of a report tells the two apart.
    pub fn of(reason: &str) -> Option<Self> {
        if reason.starts_with(BY_EVICTION) {
            Some(Self::Eviction)
        } else if reason.starts_with("OutOfMemoryError") {
            Some(Self::Kernel)
        } else {
            None
        }
    }
}
