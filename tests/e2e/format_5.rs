//! Tests that the data, flags and field numbers of commit 17ff75ec (storage format 5) still work.
//!
//! `format_5/record.py` wrote the fixtures: the data directories of a controller, an agent and a proxy, their backup
//! store, and the API's responses at that time. Never change them.

use anyhow::{Context as _, Result};
use berth_tests::harness::fleet::Fleet;
use serde_json::Value;

use super::formats::{Format, check_superset};

const FORMAT: Format = Format("format-5");

#[tokio::test(flavor = "multi_thread")]
async fn stored_data_opens() {
    FORMAT.check_installation(async |fleet| check_additions(&FORMAT, fleet).await).await;
}

/// Checks the resources that format 3 does not have. Later formats have them too.
pub(super) async fn check_additions(format: &Format, fleet: &mut Fleet) -> Result<()> {
    format.check_command(fleet, "notifications.json", &["notify", "settings"]).await;
    // The other parts describe the hosts as they are now.
    for (name, command, part) in [
        ("ingress.json", ["ingress", "describe"], "/program"),
        ("ingress.json", ["ingress", "describe"], "/trusted"),
        ("reboots.json", ["reboot", "status"], "/window"),
    ] {
        let recorded: Value = serde_json::from_str(&format.text(name))?;
        let printed = fleet.berth_json(&command).await?;
        let [then, now] = [&recorded, &printed].map(|document| document.pointer(part).context(part));
        check_superset(part, then?, now?)?;
    }
    super::format_4::check_additions(format, fleet).await
}

#[test]
fn flags_still_exist() {
    FORMAT.check_flags(&["berth-controller", "berth-agent", "berth-proxy"]);
}

#[test]
fn field_numbers_still_exist() {
    FORMAT.check_field_numbers();
}
