//! `berth finding`: the findings of Runtime Monitoring.

use berth_proto::admin::v1::DescribeQuarantineRequest;
use berth_proto::guardduty::v1 as pb;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::monitor::{Coverage, detector};
use crate::client::Client;
use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::json::to_value;
use crate::view::finding as view;

mod allow;

/// The most ids of one request. Source: GuardDuty API.
const BATCH: usize = 50;

/// Show and archive the findings of `berth monitor`
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  berth finding list --severity high
  berth finding describe 5e0c1f7a
  berth finding archive 5e0c1f7a")]
pub(crate) enum Finding {
    /// List findings, the latest first; of all clusters unless --cluster is given
    #[command(visible_alias = "ls")]
    List(List),
    /// Show a finding's task, process and parents
    #[command(visible_alias = "get")]
    Describe {
        /// The finding's ID or a prefix of it
        id: String,
    },
    /// Archive a finding, and suppress its repeats in that service
    Allow {
        /// The finding's ID or a prefix of it
        id: String,
        /// Report its repeats again
        #[arg(long)]
        undo: bool,
    },
    /// Hide findings from the list
    Archive {
        /// The findings' IDs or prefixes of them
        #[arg(required = true)]
        ids: Vec<String>,
        /// Show them again
        #[arg(long)]
        undo: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Only the findings of this service
    service: Option<String>,
    /// Only findings of at least this severity
    #[arg(long, value_parser = ["low", "medium", "high"])]
    severity: Option<String>,
    /// List the archived findings instead
    #[arg(long)]
    archived: bool,
}

/// The findings of a region. Without a detector there are none.
struct Findings<'a> {
    client: &'a Client,
    detector_id: Option<String>,
}

// === impl Finding ===

impl Finding {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let (client, output) = (&context.connect()?.client, &context.output);
        let findings = Findings { client, detector_id: detector(client).await? };
        match self {
            Self::List(list) => {
                let ids = findings.ids(Some(list.criteria(context))).await?;
                let found = findings.get(&ids).await?;
                let text = || output.table(&view::table(&found, context.now_unix_ms()), "No findings.");
                output.document(&json!({"findings": found}), || ids, text)?;
                if let Some(warning) = blind_spot(client).await {
                    output.note(&warning);
                }
            }
            Self::Describe { id } => {
                let ids = vec![resolve(&findings.ids(None).await?, &id)?];
                let found = findings.get(&ids).await?.pop().ok_or_else(|| missing(&id))?;
                let tasks = match client.call(DescribeQuarantineRequest { finding_id: ids.concat() }).await {
                    Ok(quarantine) => quarantine.tasks.iter().flat_map(view::quarantined).collect(),
                    Err(failure) => vec![format!("Unknown: {failure}")],
                };
                let text = view::details(&found).lines("Quarantine", tasks).render(output.render_options());
                output.document(&found, || ids, || text)?;
            }
            Self::Allow { id, undo } => {
                let ids = vec![resolve(&findings.ids(None).await?, &id)?];
                let found = findings.get(&ids).await?.pop().ok_or_else(|| missing(&id))?;
                let name = Box::pin(allow::run(client, findings.detector_id, &found, undo)).await?;
                let text = format!(
                    "{} the filter {name}.",
                    if undo { "Deleted" } else { "Repeats are archived by" }
                );
                output.document(&json!({"name": name}), || vec![name.clone()], || text)?;
            }
            Self::Archive { ids, undo } => {
                let all = findings.ids(None).await?;
                let ids = ids.iter().map(|id| resolve(&all, id)).collect::<Result<Vec<_>, _>>()?;
                for some in ids.chunks(BATCH) {
                    let (detector_id, finding_ids) = (findings.detector_id.clone(), some.to_vec());
                    if undo {
                        client.call(pb::UnarchiveFindingsRequest { detector_id, finding_ids }).await?;
                    } else {
                        client.call(pb::ArchiveFindingsRequest { detector_id, finding_ids }).await?;
                    }
                }
                let text = format!("{} {}.", if undo { "Unarchived" } else { "Archived" }, ids.join(", "));
                output.document(&json!({"findingIds": ids}), || ids.clone(), || text)?;
            }
        }
        Ok(Exit::Success)
    }
}

// === impl List ===

impl List {
    fn criteria(self, context: &Context) -> pb::FindingCriteria {
        let equals = |value: String| pb::Condition { equals: vec![value], ..Default::default() };
        let lowest = match self.severity.as_deref() {
            Some("high") => 7,
            Some("medium") => 4,
            _ => 0,
        };
        let cluster = context.overrides.cluster.as_deref().and_then(|cluster| cluster.rsplit('/').next());
        let group = self.service.map(|name| format!("service:{name}"));
        let conditions = [
            ("service.archived", Some(equals(self.archived.to_string()))),
            ("severity", Some(pb::Condition { greater_than_or_equal: Some(lowest), ..Default::default() })),
            ("resource.ecsClusterDetails.name", cluster.map(str::to_owned).map(equals)),
            ("resource.ecsClusterDetails.taskDetails.group", group.map(equals)),
        ];
        let given =
            conditions.into_iter().filter_map(|(path, condition)| Some((path.to_owned(), condition?)));
        pb::FindingCriteria { criterion: given.collect() }
    }
}

// === impl Findings ===

impl Findings<'_> {
    async fn ids(&self, finding_criteria: Option<pb::FindingCriteria>) -> Result<Vec<String>, Failure> {
        let detector_id @ Some(_) = self.detector_id.clone() else { return Ok(Vec::new()) };
        let mut request = pb::ListFindingsRequest { detector_id, finding_criteria, ..Default::default() };
        let mut ids = Vec::new();
        loop {
            let mut page = self.client.call(request.clone()).await?;
            // A repeat changes the order between two pages.
            page.finding_ids.retain(|id| !ids.contains(id));
            ids.append(&mut page.finding_ids);
            if page.next_token().is_empty() {
                return Ok(ids);
            }
            request.next_token = page.next_token;
        }
    }

    async fn get(&self, ids: &[String]) -> Result<Vec<Value>, Failure> {
        let mut found = Vec::new();
        for some in ids.chunks(BATCH) {
            let (detector_id, finding_ids) = (self.detector_id.clone(), some.to_vec());
            let page = self
                .client
                .call(pb::GetFindingsRequest { detector_id, finding_ids, sort_criteria: None })
                .await?;
            found.extend(to_value(&page)["findings"].as_array().into_iter().flatten().cloned());
        }
        Ok(found)
    }
}

/// Returns why the list may lack findings.
async fn blind_spot(client: &Client) -> Option<String> {
    let what = match Coverage::read(client).await {
        Err(failure) => return Some(format!("Cannot tell what is monitored: {failure}")),
        Ok(coverage) if !coverage.is_enabled => "is off",
        Ok(coverage) if coverage.gaps().next().is_some() => "has gaps",
        Ok(coverage) if coverage.excludes_any() => "excludes some clusters",
        Ok(_) => return None,
    };
    Some(format!("Runtime Monitoring {what}, so findings may be missing. See `berth monitor status`."))
}

fn resolve(all: &[String], prefix: &str) -> Result<String, Failure> {
    let mut found = all.iter().filter(|id| !prefix.is_empty() && id.starts_with(prefix));
    match (found.next(), found.next()) {
        (Some(id), None) => Ok(id.clone()),
        (Some(_), Some(_)) => {
            Err(Failure::rejected(format!("the IDs of several findings begin with {prefix}")))
        }
        (None, _) => Err(missing(prefix)),
    }
}

fn missing(id: &str) -> Failure {
    Failure::rejected(format!("finding {id} was not found")).hint("`berth finding list` shows the IDs")
}
