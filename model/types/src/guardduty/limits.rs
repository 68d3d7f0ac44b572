//! The limits of GuardDuty. They apply to each region.
//!
//! Manual section: GuardDuty.

use std::time::Duration;

/// The maximum number of findings. A further one replaces a finding of the service or family that has the most.
pub const FINDINGS: usize = 2_000;
/// The maximum number of findings of one type for one container of a service or family. Further programs are counted in
/// a shared finding.
pub const SIMILAR_FINDINGS: usize = 16;
/// How long a finding is kept after its last occurrence. Source: GuardDuty quotas.
pub const RETENTION: Duration = Duration::from_secs(90 * 24 * 3600);
/// The maximum number of affected tasks that a finding counts.
pub const AFFECTED_TASKS: usize = 20;
/// The maximum size of a path or other text in a finding. A longer one is truncated.
pub const TEXT_BYTES: usize = 320;
/// The maximum number of filters. Source: GuardDuty quotas.
pub const FILTERS: usize = 100;
/// The maximum number of members in finding criteria, and of values in one condition. Source: GuardDuty user guide.
pub const CRITERIA: usize = 50;
/// The maximum encoded size of finding criteria.
pub const CRITERIA_BYTES: usize = 16 << 10;
/// The maximum number of detections in one report of an agent. Further ones are discarded.
pub const DETECTIONS: usize = 32;
/// The shortest time between two reports of one agent in the Raft log. A report that comes sooner waits.
pub const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// How long an agent may take to restart before a coverage event reports the gap.
pub const RESTART_GRACE: Duration = Duration::from_secs(60);
/// How long a host may be silent before it is a gap in coverage, if it is not declared lost sooner.
pub const SILENCE: Duration = Duration::from_secs(15);
/// The shortest time from an Unhealthy coverage event to the Healthy one.
pub const SHORTEST_GAP: Duration = Duration::from_secs(30);
// Not in the manual.
/// The maximum size of a process name, a hash or an id in a finding. A longer one is truncated.
pub const NAME_BYTES: usize = 128;
// Not in the manual.
/// The maximum number of context members of a finding. Further ones are discarded.
pub const CONTEXT_MEMBERS: usize = 3;
// Not in the manual.
/// The maximum number of parents in a finding. Further ones are discarded.
pub const PARENTS: usize = 4;
// Not in the manual.
/// The maximum number of sandboxed tasks that are stored for a host.
pub const SANDBOXED_TASKS: usize = 100;
// Not in the manual.
/// The maximum number of issues that a cluster's coverage spells out. The others are counted.
pub const ISSUES: usize = 3;
// Not in the manual.
/// The maximum number of events that one command of the planner sends. The others follow in the next round.
pub const EVENTS_PER_COMMAND: usize = 25;
