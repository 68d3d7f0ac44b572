//! The recurring time in which hosts are rebooted without a request.

use std::time::Duration;

use berth_proto::admin::v1::RebootWindow;

use crate::core::schedule::Schedule;
use crate::core::time::Timestamp;

/// Returns the start of the window that is open at `now`, or else of the next one.
pub fn start(window: &RebootWindow, now: Timestamp) -> Option<Timestamp> {
    let schedule = Schedule::parse(&window.schedule, &window.timezone).ok()?;
    schedule.next(now.minus(Duration::from_secs(u64::from(window.minutes) * 60)), Timestamp::default())
}
