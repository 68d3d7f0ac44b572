//! Tests that what Berth puts on a host outlasts a power cut that follows at once.

use berth_tests::harness::site::{Site, System, require_system};

#[tokio::test(flavor = "multi_thread")]
async fn a_power_cut_loses_what_was_not_synced() {
    let Some(disk) = require_system(System::Debian13) else { return };
    let site = Site::boot(&disk, 1).await.unwrap();
    let write = "for folder in /etc /var/lib/docker; do echo synced >$folder/canary; sync $folder/canary $folder; done
        for folder in /etc /var/lib/docker; do echo unsynced >>$folder/canary; done";
    site.run("m1", write).unwrap();
    site.power_off(&["m1"]).unwrap();
    site.power_on(&["m1"]).unwrap();
    assert_eq!(site.run("m1", "cat /etc/canary /var/lib/docker/canary").unwrap(), "synced\nsynced\n");
}
