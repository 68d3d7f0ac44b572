//! Tests Berth's Debian package on a clean Debian system, following the manual's instructions.

use std::time::Duration;

use berth_tests::harness::package::{Machine, build, require_debian};
use berth_tests::harness::slot::{Slot, acquire_permit};

#[tokio::test(flavor = "multi_thread")]
async fn the_package_is_installed_upgraded_and_removed_as_the_manual_says() {
    let Some(disk) = require_debian() else { return };
    let _turn = acquire_permit().await;
    let slot = Slot::take_for(Duration::from_secs(900)).unwrap();
    let package = build(slot.dir()).unwrap();
    let machine = Machine::boot(&slot, &disk).await.unwrap();
    machine.copy(&package, "/opt").unwrap();
    let package = format!("/opt/{}", package.file_name().unwrap().display());
    // The script contains the assertions of each step. tests/vm.sh runs the same steps in a virtual machine with its
    // own kernel.
    for step in [
        ["install", &package].as_slice(),
        &["upgrade"],
        &["firewalls"],
        &["way_back"],
        &["stateful"],
        &["watchdog"],
        &["remove"],
    ] {
        machine.run(&[&["/mnt/tests/vm/services.sh"], step].concat()).unwrap();
    }
}
