//! Tests that the data, flags and field numbers of commit 4d875c61 (storage format 4) still work.
//!
//! `format_4/record.py` wrote the fixtures: the data directories of a controller, an agent and a proxy, their backup
//! store, and the API's responses at that time. Never change them.

use anyhow::{Context as _, Result};
use berth_tests::harness::fleet::{Fleet, unpack};
use serde_json::Value;

use super::formats::{Format, check_superset};

const FORMAT: Format = Format("format-4");

#[tokio::test(flavor = "multi_thread")]
async fn stored_data_opens() {
    FORMAT.check_installation(async |fleet| check_additions(&FORMAT, fleet).await).await;
}

/// Checks the resources that format 3 does not have. Later formats have them too.
pub(super) async fn check_additions(format: &Format, fleet: &mut Fleet) -> Result<()> {
    format.check_command(fleet, "quota.json", &["cluster", "quota", "default"]).await;
    format.check_command(fleet, "federation.json", &["federation", "describe"]).await;
    format.check_command(fleet, "webhooks.json", &["notify", "list"]).await;
    format.check_command(fleet, "acme.json", &["acme", "describe"]).await;
    format.check_command(fleet, "domains.json", &["domain", "list"]).await;

    // The store is no longer in the folder where it was recorded, so the backups that are due fail.
    fleet.allow("a backup job failed");
    let recorded: Value = serde_json::from_str(&format.text("backups.json"))?;
    let listed = fleet.berth_json(&["backup", "list"]).await?;
    for part in ["/plan", "/backups/0/latest", "/backups/1/latest"] {
        let [then, now] = [&recorded, &listed].map(|backups| backups.pointer(part).context(part));
        check_superset(part, then?, now?)?;
    }

    // The sealed passphrase still opens the store.
    let store = fleet.scratch("backups").join("store");
    unpack(&format.file("stored.tar.gz"), "store", &store)?;
    fleet.berth(&["backup", "enable", &store.display().to_string()]).await?;
    fleet.berth(&["backup", "verify", "data"]).await?;
    fleet.berth(&["backup", "verify", "--installation"]).await.map(drop)
}

#[test]
fn flags_still_exist() {
    FORMAT.check_flags(&["berth-controller", "berth-agent", "berth-proxy"]);
}

#[test]
fn field_numbers_still_exist() {
    FORMAT.check_field_numbers();
}
