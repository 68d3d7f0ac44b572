//! Measures the way from a release on a web server to the shop over HTTPS, on three blank machines.

use berth_tests::harness::release::{Release, SHOP_IMAGES};
use berth_tests::harness::site::{Site, System, require_system};
use berth_tests::harness::software::require_software;
use tokio::time::Instant;

use super::report;

pub(crate) async fn measure() {
    let Some(disk) = require_system(System::Debian12).filter(|_| require_software(&SHOP_IMAGES)) else {
        return;
    };
    let site = Site::boot(&disk, 3).await.expect("boot three machines");
    for host in site.hosts() {
        site.run(host, "systemctl stop docker.socket; apt-get purge docker.io containerd runc")
            .expect("remove Docker");
    }
    let mut release = Release::publish(&site).await.expect("publish a release");
    if !release.prepare_shop().await.expect("prepare the shop") {
        return;
    }
    timed("in all", || {
        timed("install.sh", || release.install_cli().expect("install the CLI"));
        timed("three machines without Docker", || release.run("berth install m1 m2 m3").expect("install"));
        timed("the shop, until an order over HTTPS", || release.deploy_shop().expect("deploy the shop"));
    });
    timed("again, with nothing to change", || release.run("berth install m1 m2 m3").expect("install again"));
}

fn timed<T>(what: &str, work: impl FnOnce() -> T) {
    let start = Instant::now();
    work();
    report(&format!("install: {what}"), &format!("{:.1?}", start.elapsed()));
}
