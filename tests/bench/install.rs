//! Measures `berth install` on three blank machines that have Docker. The target is 60 s.

use berth_tests::harness::site::{Site, System, require_system};
use tokio::time::Instant;

use super::report;

pub(crate) async fn measure() {
    let Some(disk) = require_system(System::Debian12) else { return };
    let site = Site::boot(&disk, 3).await.expect("boot three machines");
    for what in ["install: three machines that have Docker", "install: again, with nothing to change"] {
        let start = Instant::now();
        site.install_all().expect("install a cluster");
        report(what, &format!("{:.1?}", start.elapsed()));
    }
}
