//! `berth monitor`: turns Runtime Monitoring and quarantine on and off, and shows what is covered.

use std::time::Duration;

use berth_proto::admin::v1 as admin;
use berth_proto::guardduty::v1 as pb;
use clap::Subcommand;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::notify;
use crate::client::Client;
use crate::context::Context;
use crate::details::Details;
use crate::failure::{Exit, Failure};
use crate::json::to_value;
use crate::time::parse_duration;
use crate::view::finding as view;
use crate::wait::POLL;

const FEATURE: &str = "RUNTIME_MONITORING";

/// Detect suspicious behaviour in containers
#[derive(Debug, Subcommand)]
#[command(after_help = "\
These commands apply to all clusters in the region. See docs/security/runtime-monitoring.md.

Examples:
  berth monitor enable
  berth monitor enable --quarantine high
  berth monitor status")]
pub(crate) enum Monitor {
    /// Start the sensors, and show the status
    Enable {
        /// Kill, keep and replace tasks with findings of at least this severity [default: unchanged, at first off]
        #[arg(long, value_parser = ["off", "low", "medium", "high"], value_name = "SEVERITY")]
        quarantine: Option<String>,
        /// Maximum time to wait for the sensors; exits with 1 if a gap remains
        #[arg(long, value_parser = parse_duration, default_value = "20s", value_name = "TIME")]
        timeout: Duration,
    },
    /// Stop the sensors and turn quarantine off; findings are kept
    Disable,
    /// Show coverage and quarantined tasks; exits with 1 if monitoring is off or has a gap
    Status,
    /// Let a quarantined task's containers be removed, or cancel a waiting quarantine
    Release {
        /// The task's ID or a prefix of it
        task: String,
    },
}

/// What is monitored in a region.
#[derive(Default)]
pub(crate) struct Coverage {
    pub(crate) is_enabled: bool,
    resources: Vec<Value>,
}

pub(crate) async fn detector(client: &Client) -> Result<Option<String>, Failure> {
    Ok(client.call(pb::ListDetectorsRequest::default()).await?.detector_ids.pop())
}

// === impl Monitor ===

impl Monitor {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let (client, output) = (&context.connect()?.client, &context.output);
        match self {
            Self::Enable { quarantine, timeout } => {
                if let Some(severity) = quarantine {
                    client.call(admin::UpdateQuarantineRequest { severity: severity.to_uppercase() }).await?;
                }
                // The rule comes first, so that it matches the first findings and gaps.
                if let Err(failure) = notify::include_findings(client).await {
                    output.note(&format!("Cannot add findings to `berth notify`: {failure}"));
                }
                enable(client).await?;
                let began = Instant::now();
                while began.elapsed() < timeout && Coverage::read(client).await?.gaps().next().is_some() {
                    sleep(POLL).await;
                }
                return status(context, client).await;
            }
            Self::Status => return status(context, client).await,
            Self::Disable => {
                if client.call(admin::DescribeQuarantineRequest::default()).await?.severity != "OFF" {
                    client.call(admin::UpdateQuarantineRequest { severity: "OFF".to_owned() }).await?;
                }
                if let detector_id @ Some(_) = detector(client).await? {
                    let features = vec![feature("DISABLED")];
                    client
                        .call(pb::UpdateDetectorRequest { detector_id, features, ..Default::default() })
                        .await?;
                }
                output.document(&json!({"enabled": false}), Vec::new, || {
                    "Runtime Monitoring is off.".to_owned()
                })?;
            }
            Self::Release { task } => {
                let task = client.call(admin::ReleaseQuarantinedTaskRequest { task }).await?;
                output.result(
                    &task,
                    || vec![task.task_id.clone()],
                    || format!("Released task {}.", task.task_id),
                )?;
            }
        }
        Ok(Exit::Success)
    }
}

// === impl Coverage ===

impl Coverage {
    pub(crate) async fn read(client: &Client) -> Result<Self, Failure> {
        let detector_id @ Some(_) = detector(client).await? else { return Ok(Self::default()) };
        let found = client.call(pb::GetDetectorRequest { detector_id: detector_id.clone() }).await?;
        let is_enabled = found.status() == "ENABLED"
            && found.features.iter().any(|it| it.name() == FEATURE && it.status() == "ENABLED");
        let (mut request, mut resources) =
            (pb::ListCoverageRequest { detector_id, ..Default::default() }, Vec::new());
        loop {
            let page = client.call(request.clone()).await?;
            resources.extend(to_value(&page)["resources"].as_array().into_iter().flatten().cloned());
            if page.next_token().is_empty() {
                return Ok(Self { is_enabled, resources });
            }
            request.next_token = page.next_token;
        }
    }

    /// Returns the clusters and hosts that should be monitored, but are not or only partly.
    pub(crate) fn gaps(&self) -> impl Iterator<Item = &Value> {
        self.resources.iter().filter(|it| view::coverage_status(it) == "UNHEALTHY")
    }

    pub(crate) fn excludes_any(&self) -> bool {
        self.resources.iter().any(|it| view::coverage_status(it) == "EXCLUDED")
    }
}

fn feature(status: &str) -> pb::Feature {
    pb::Feature { name: Some(FEATURE.to_owned()), status: Some(status.to_owned()), ..Default::default() }
}

async fn enable(client: &Client) -> Result<(), Failure> {
    // A detector that monitors only tagged clusters stays so.
    if Coverage::read(client).await?.is_enabled {
        return Ok(());
    }
    let everywhere = pb::FeatureSetting {
        name: Some("ECS_FARGATE_AGENT_MANAGEMENT".to_owned()),
        status: Some("ENABLED".to_owned()),
    };
    let features = vec![pb::Feature { additional_configuration: vec![everywhere], ..feature("ENABLED") }];
    let enable = Some(true);
    match detector(client).await? {
        None => {
            client.call(pb::CreateDetectorRequest { enable, features, ..Default::default() }).await.map(drop)
        }
        detector_id => client
            .call(pb::UpdateDetectorRequest { detector_id, enable, features, ..Default::default() })
            .await
            .map(drop),
    }
}

async fn status(context: &Context, client: &Client) -> Result<Exit, Failure> {
    let coverage = Coverage::read(client).await?;
    let quarantine = client.call(admin::DescribeQuarantineRequest::default()).await?;
    let notifies = notify::has_findings(client).await.ok();
    let is_healthy = coverage.is_enabled && coverage.gaps().next().is_none();
    let document = json!({
        "enabled": coverage.is_enabled, "healthy": is_healthy, "notifies": notifies,
        "coverage": coverage.resources, "quarantine": to_value(&quarantine),
    });
    let summary = match (coverage.is_enabled, is_healthy) {
        (false, _) => "off; start it with `berth monitor enable`",
        (true, false) => "on, with gaps",
        (true, true) => "on",
    };
    let response = match quarantine.severity.as_str() {
        "OFF" => "off".to_owned(),
        severity => format!("from {} severity", severity.to_lowercase()),
    };
    let text = Details::new()
        .field("Monitoring", summary)
        .field("Quarantine", response)
        .optional("Chat", notifies.map(|is_on| if is_on { "on" } else { "off; see `berth notify add`" }))
        .table("Coverage", view::coverage(&coverage.resources))
        .lines("Gaps", coverage.gaps().map(view::gap).collect())
        .lines("Tasks", quarantine.tasks.iter().flat_map(view::quarantined).collect())
        .render(context.output.render_options());
    context.output.document(
        &document,
        || coverage.gaps().map(|it| view::text(&it["resourceId"])).collect(),
        || text,
    )?;
    Ok(if is_healthy { Exit::Success } else { Exit::Rejected })
}
