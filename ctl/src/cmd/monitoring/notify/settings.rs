//! The commands of `berth notify` for the heartbeat, silences and the installation's name.

use std::time::Duration;

use berth_proto::admin::v1::{
    DescribeNotificationSettingsRequest, ListConditionsRequest, NotificationSettings,
    UpdateNotificationSettingsRequest as Update,
};
use clap::Subcommand;
use tokio::time::Instant;

use crate::client::Client;
use crate::context::Context;
use crate::failure::Failure;
use crate::input;
use crate::time::{parse_duration, span_ms, unix_ms};
use crate::wait::POLL;

#[derive(Debug, Subcommand)]
pub(crate) enum Settings {
    /// Request a URL every minute, so that an outside monitor notices when everything is down
    Heartbeat {
        /// The monitor's URL; it is stored encrypted and never shown [default: read from standard input]
        url: Option<String>,
        /// Stop the heartbeat
        #[arg(long, conflicts_with = "url")]
        remove: bool,
    },
    /// Send no messages about a condition for a time. `berth status` still shows it
    Silence {
        /// Its ID from `berth status`, the kind before the colon, or `all`
        condition: String,
        /// Up to 90d; 0s ends the silence
        #[arg(long = "for", value_parser = parse_duration, default_value = "1d", value_name = "TIME")]
        duration: Duration,
    },
    /// Show the heartbeat and the silences, or change the name and the delay of messages
    #[command(name = "settings")]
    General {
        /// The installation's name in messages
        #[arg(long)]
        name: Option<String>,
        /// The longest that a condition must last before it is announced; 1d restores the defaults
        #[arg(long, value_parser = parse_duration, value_name = "TIME")]
        longest_delay: Option<Duration>,
    },
}

impl Settings {
    pub(super) async fn run(self, context: &Context, client: &Client) -> Result<(), Failure> {
        let seconds = |duration: Duration| u32::try_from(duration.as_secs()).unwrap_or(u32::MAX);
        let settings = match self {
            Self::Heartbeat { remove: true, .. } => {
                client.call(Update { heartbeat_url: Some(String::new()), ..Update::default() }).await?
            }
            Self::Heartbeat { url, .. } => set_heartbeat(client, input::value_of(url, None)?.trim()).await?,
            Self::Silence { condition, duration } => {
                let update = Update {
                    silence: Some(condition.clone()),
                    silence_seconds: seconds(duration),
                    ..Update::default()
                };
                let (settings, listed) =
                    (client.call(update).await?, client.call(ListConditionsRequest {}).await?);
                if condition.contains(':')
                    && !duration.is_zero()
                    && listed.conditions.iter().all(|it| it.id != condition)
                {
                    context.output.note("No condition has this ID now. `berth status` shows the IDs.");
                }
                settings
            }
            Self::General { name: None, longest_delay: None } => {
                client.call(DescribeNotificationSettingsRequest {}).await?
            }
            Self::General { name, longest_delay } => {
                client
                    .call(Update {
                        installation: name,
                        longest_delay_seconds: longest_delay.map(seconds),
                        ..Update::default()
                    })
                    .await?
            }
        };
        context.output.result(
            &settings,
            || vec![settings.installation.clone()],
            || render(&settings, context.now_unix_ms()),
        )
    }
}

/// Stores the URL, and waits for the result of the first request.
async fn set_heartbeat(client: &Client, url: &str) -> Result<NotificationSettings, Failure> {
    if url.is_empty() {
        return Err(Failure::usage("the URL is empty").hint("`--remove` stops the heartbeat"));
    }
    let mut settings =
        client.call(Update { heartbeat_url: Some(url.to_owned()), ..Update::default() }).await?;
    let deadline = Instant::now() + super::TEST_TIMEOUT;
    while settings.heartbeat_status == "PENDING" {
        if Instant::now() >= deadline {
            return Err(Failure::timed_out("the first heartbeat has no result yet")
                .hint("`berth notify settings` shows it"));
        }
        tokio::time::sleep(POLL).await;
        settings = client.call(DescribeNotificationSettingsRequest {}).await?;
    }
    if settings.heartbeat_status == "FAILED" {
        return Err(Failure::wait_failed(format!(
            "the first heartbeat failed: {}",
            settings.heartbeat_error
        ))
        .hint("the leader tries this URL every minute until you set another"));
    }
    Ok(settings)
}

fn render(settings: &NotificationSettings, now_unix_ms: i64) -> String {
    let heartbeat = match settings.heartbeat_url.as_str() {
        "" => "none; set one with `berth notify heartbeat URL`".to_owned(),
        url => format!("every minute to {url}: {} {}", settings.heartbeat_status, settings.heartbeat_error),
    };
    let mut text =
        format!("Name:           {}\nHeartbeat:      {}\n", settings.installation, heartbeat.trim_end());
    if let Some(seconds) = settings.longest_delay_seconds {
        text += &format!("Longest delay:  {}\n", span_ms(i64::from(seconds) * 1_000));
    }
    for silence in &settings.silences {
        let left_ms = silence.until.as_ref().map_or(0, unix_ms) - now_unix_ms;
        text += &format!("Silenced:       {} for {}\n", silence.selector, span_ms(left_ms));
    }
    text
}
