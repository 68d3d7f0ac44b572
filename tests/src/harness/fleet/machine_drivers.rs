//! Support for testing fleets whose controllers have a machine driver.

use anyhow::{Result, ensure};
use berth_proto::capacity::v1::DescribeMachineDriversRequest;

use super::Fleet;
use crate::harness::machines::{self, LocalMachine, TestDriver};

// === impl Fleet ===

impl Fleet {
    /// Returns the test driver of a fleet that was built with [`Builder::test_driver`](super::Builder::test_driver).
    #[must_use]
    pub fn test_driver(&self) -> TestDriver {
        TestDriver::of(&self.dir)
    }

    /// Returns the machines of a fleet that was built with [`Builder::local_driver`](super::Builder::local_driver).
    #[must_use]
    pub fn local_machines(&self) -> Vec<LocalMachine> {
        machines::local_machines(&self.dir)
    }

    /// Kills all processes of a machine of the `local` driver.
    ///
    /// # Panics
    /// If the machine has never started.
    pub fn power_off_machine(&self, token: &str) {
        machines::power_off(&self.dir, token).expect("the machine has started");
    }

    /// Checks that the leader has recorded the machine types that the driver offers. Auto Scaling groups can be created
    /// only after that.
    pub(super) async fn ensure_driver_described(&self) -> Result<()> {
        let described =
            self.api().capacity.describe_machine_drivers(DescribeMachineDriversRequest {}).await?;
        let drivers = described.into_inner().drivers;
        ensure!(drivers.iter().any(|driver| !driver.shapes.is_empty()), "no driver has shapes: {drivers:?}");
        Ok(())
    }
}
