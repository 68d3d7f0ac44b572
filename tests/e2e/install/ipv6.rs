//! IPv6 on three machines. The steps are in `ipv6/scenario.py`.

use berth_tests::harness::require_aws_clients;
use berth_tests::harness::site::{Site, System, require_system};
use berth_tests::harness::software::{SHOP, require_software};

use super::{healthy, step};

#[tokio::test(flavor = "multi_thread")]
async fn clients_and_tasks_use_ipv6_and_a_closed_group_blocks_both_families() {
    let (Some(disk), Some(python), true) =
        (require_system(System::Debian13), require_aws_clients(), require_software(&[SHOP]))
    else {
        return;
    };
    let site = step("boot", async || Site::boot(&disk, 3).await).await;
    step("load the image", async || site.load_images(&[SHOP])).await;
    step("install", async || site.install_all()).await;
    step("status", async || healthy(&site).await).await;
    step("add IPv6", async || site.add_dualstack_links()).await;
    let scenario = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/install/ipv6/scenario.py");
    step("scenario", async || site.run_beside_client(&python, scenario)).await;
}
