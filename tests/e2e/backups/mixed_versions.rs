//! Backups and restores in the middle of an upgrade, when a host and its controller have different versions.

use std::process::Command;

use berth_tests::harness::command::output;
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::{package, require_hosts, require_shell_image};
use serde_json::json;

use super::{enable, register, shell, volumes};

/// Enough data that a restore needs many reads.
const FILL: &str = "for n in $(seq 20); do head -c 8000000 /dev/urandom >/rows/$n; done";
const LIST: &str = "sha256sum /rows/*";

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_is_restored_with_a_controller_or_an_agent_of_format_5() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let (earlier, unpacked) = (package::earlier("17ff75ec").unwrap(), tempfile::tempdir().unwrap());
    output(Command::new("dpkg-deb").arg("--extract").arg(earlier).arg(unpacked.path())).unwrap();
    for program in ["berth-controller", "berth-agent"] {
        let file = unpacked.path().join("usr/bin").join(program);
        let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().other_program(file).start().await;
        register(&fleet, volumes(&["rows"]), json!({"berth.backup.every": "off"})).await;
        fleet.berth(&["service", "create", "db", "-t", "db", "--at-most-one"]).await.unwrap();
        let (_, saved) = shell(&fleet, &format!("{FILL} && {LIST}")).await;
        enable(&fleet).await;
        fleet.berth(&["backup", "run", "rows"]).await.unwrap();
        shell(&fleet, "rm /rows/1 && echo changed >/rows/2").await;

        fleet.berth(&["backup", "restore", "rows"]).await.unwrap();
        assert_eq!(shell(&fleet, LIST).await.1, saved, "with the earlier {program}");
        fleet.finish().await;
    }
}
