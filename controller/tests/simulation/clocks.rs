//! The leader's clock is wrong for a while, and is then corrected.

use std::time::Duration;

use crate::workload::Workload;
use crate::world::scenario;

#[test]
fn steps_of_hours_and_weeks_leave_time_schedules_and_secrets_intact() {
    scenario(3, async |world| {
        let mut workload = Box::pin(Workload::create(&world)).await;
        for hours in [2, 30 * 24, -30 * 24] {
            world.step_clock(world.leader().await, hours * 3_600);
            workload.run(Duration::from_secs(5)).await;
            world.heal();
            world.await_voters().await;
        }
        workload.check_recovery().await;
    });
}
