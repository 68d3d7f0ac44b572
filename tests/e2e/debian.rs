//! Berth as people install it: its package, on a Debian that has nothing else of it, by the words of the manual.

use std::time::Duration;

use berth_tests::harness::package::{Machine, build, require_debian};
use berth_tests::harness::slot::{Slot, turn};

#[tokio::test(flavor = "multi_thread")]
async fn the_package_is_installed_upgraded_and_removed_as_the_manual_says() {
    let Some(disk) = require_debian() else { return };
    let _turn = turn().await;
    let slot = Slot::take_for(Duration::from_secs(900)).unwrap();
    let package = build(slot.dir()).unwrap();
    let machine = Machine::boot(&slot, &disk).await.unwrap();
    machine.copy(&package, "/opt").unwrap();
    let package = format!("/opt/{}", package.file_name().unwrap().display());
    // What each has to show, the script says; tests/vm.sh asks the same of a machine with a kernel of its own.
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
