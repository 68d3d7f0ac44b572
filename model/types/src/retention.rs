//! Bounds what Berth's own commands make: revisions, the secrets of Compose files, and builds
//! (docs/design/releases.md).

/// The tag of a task definition, secret or repository that one of Berth's commands has made.
pub const TAG: &str = "berth:generated";

/// How much is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    Routine,
    /// A controller's disk is running out of room.
    Pressure,
    /// An operator has asked. This includes what versions without [`TAG`] have made.
    Prune,
}
