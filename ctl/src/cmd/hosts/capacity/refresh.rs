//! `berth capacity refresh`: starts or cancels an instance refresh.

use std::time::Duration;

use berth_proto::asg::v1 as asg;
use berth_proto::capacity::v1 as pb;
use clap::Args;

use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::time::parse_duration;
use crate::view::capacity as view;
use crate::wait::WaitArgs;

/// Replace a group's machines, a few at a time
#[derive(Debug, Args)]
#[command(after_help = "\
By default each replacement is in service before an old machine is drained.

Examples:
  berth capacity refresh workers --wait
  berth capacity refresh workers --min-healthy 50 --max-healthy 100      if the driver has no spare machine
  berth capacity refresh workers --cancel")]
pub(crate) struct Refresh {
    /// Group name
    name: String,
    /// Share of the desired capacity that stays in service
    #[arg(long, default_value_t = 100, value_name = "PERCENT", value_parser = clap::value_parser!(i32).range(0..=100))]
    min_healthy: i32,
    /// How large the group may become, in percent of the desired capacity
    #[arg(long, default_value_t = 110, value_name = "PERCENT", value_parser = clap::value_parser!(i32).range(100..=200))]
    max_healthy: i32,
    /// How long a replacement must be in service before the next batch starts [default: that of the group]
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    warmup: Option<Duration>,
    /// Skip machines that already have the current template version and shape
    #[arg(long)]
    skip_matching: bool,
    /// Cancel the refresh that is in progress
    #[arg(long, conflicts_with_all = ["min_healthy", "max_healthy", "warmup", "skip_matching", "wait"])]
    cancel: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

// === impl Refresh ===

impl Refresh {
    pub(super) async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let (name, auto_scaling_group_name) = (self.name.as_str(), Some(self.name.clone()));
        if self.cancel {
            let request = asg::CancelInstanceRefreshRequest { auto_scaling_group_name, ..Default::default() };
            session.client.call(request).await?;
            return super::show(context, session, name).await;
        }
        let preferences = asg::RefreshPreferences {
            min_healthy_percentage: Some(self.min_healthy),
            max_healthy_percentage: Some(self.max_healthy),
            instance_warmup: self.warmup.map(|time| i32::try_from(time.as_secs()).unwrap_or(i32::MAX)),
            skip_matching: Some(self.skip_matching),
            ..Default::default()
        };
        let request = asg::StartInstanceRefreshRequest {
            auto_scaling_group_name,
            preferences: Some(preferences),
            ..Default::default()
        };
        let id = session.client.call(request).await?.instance_refresh_id.unwrap_or_default();
        if self.wait.wait {
            super::wait(context, session, name, self.wait.timeout, |now| {
                outcome(name, &id, now.refresh.as_ref())
            })
            .await?;
        }
        super::show(context, session, name).await
    }
}

fn outcome(name: &str, id: &str, last: Option<&pb::Refresh>) -> Result<Option<String>, Failure> {
    let failed = |text: String| {
        Failure::wait_failed(format!("instance refresh of {name}: {text}"))
            .hint(format!("see `berth capacity activities {name}`"))
    };
    let own = last.filter(|refresh| refresh.id == id);
    let refresh =
        own.ok_or_else(|| failed("it ended, and the group was deleted or refreshed again".to_owned()))?;
    match refresh.status.as_str() {
        "InProgress" => Ok(None),
        "Successful" => Ok(Some(format!("instance refresh of {name}: {}", view::refresh(refresh)))),
        _ => Err(failed(view::refresh(refresh))),
    }
}
