//! Tests that the cause of a failed start gets out of the systemd units, each of which has its own user and directories.

use anyhow::ensure;
use berth_tests::harness::site::{CLIENT, Site, System, require_system};
use berth_tests::harness::wait::until;

use super::{PATIENCE, healthy};

#[tokio::test(flavor = "multi_thread")]
async fn status_names_the_damaged_key_of_each_server_of_a_single_host() {
    let Some(disk) = require_system(System::Debian13) else { return };
    let site = Site::boot(&disk, 1).await.unwrap();
    site.install_all().unwrap();
    for server in ["proxy", "agent", "controller"] {
        let key = format!("/etc/berth/{server}.json");
        site.run("m1", &format!("cp {key} /etc/berth/key.kept; : >{key}; systemctl restart berth-{server}"))
            .unwrap();
        for command in ["berth status", "berth doctor"] {
            until("the cause is named", PATIENCE, async || {
                let output = site.try_run(CLIENT, command)?;
                let said = String::from_utf8([output.stdout, output.stderr].concat())?;
                let names_it = |line: &str| {
                    line.contains(&format!("berth-{server}")) && line.contains("is not a valid identity")
                };
                ensure!(
                    said.lines().any(names_it) && !said.contains("systemctl restart"),
                    "{command}: {said}"
                );
                Ok(())
            })
            .await;
        }
        site.run("m1", &format!("cat /etc/berth/key.kept >{key}")).unwrap();
        healthy(&site).await.unwrap();
    }
}
