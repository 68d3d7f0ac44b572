//! Names the installation for its messages, and says what it still needs before it can be left alone.

use berth_proto::admin::v1::{DescribeNotificationSettingsRequest, UpdateNotificationSettingsRequest};
use berth_proto::backup::v1::DescribeBackupsRequest;

use crate::client::Client;

const NO_PASSPHRASE: &str = "\nWarning: this machine does not have the passphrase of the backups, and a rebuild needs it. If you \
                             have no copy, run `berth backup set-passphrase`.";

/// Returns the end of the output of `berth install`. `name` is given for a new installation.
pub(super) async fn missing(client: &Client, name: Option<&str>, may_lack_passphrase: bool) -> String {
    if let Some(name) = name {
        // An older controller, or a name that is too long, leaves the default name.
        let _ = client
            .call(UpdateNotificationSettingsRequest {
                installation: Some(name.to_owned()),
                ..Default::default()
            })
            .await;
    }
    let (Ok(settings), Ok(backups)) = (
        client.call(DescribeNotificationSettingsRequest {}).await,
        client.call(DescribeBackupsRequest {}).await,
    ) else {
        return "\nCould not check whether backups, notifications and the heartbeat are set up.".to_owned();
    };
    let warning = if may_lack_passphrase && backups.plan.is_some() { NO_PASSPHRASE } else { "" };
    let all = [
        (backups.plan.is_some_and(|plan| plan.enabled), "\n  backups          berth backup enable URL"),
        (settings.has_subscribers, "\n  notifications    berth notify add URL"),
        (!settings.heartbeat_url.is_empty(), "\n  the heartbeat    berth notify heartbeat URL"),
    ];
    match String::from_iter(all.into_iter().filter(|(is_set_up, _)| !is_set_up).map(|(_, line)| line))
        .as_str()
    {
        "" => format!("\nBackups, notifications and the heartbeat are set up.{warning}"),
        lines => format!("\nNot set up yet:{lines}{warning}"),
    }
}
