//! `berth what-if`: asks the scheduler what the loss of hosts or a zone would do. A drain asks the same question.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_proto::scheduler::v1::{WhatIfRequest, WhatIfResponse};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::json;

use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::names::short_id;
use crate::{api, json};

mod view;

/// The number of questions in flight. Each makes a controller run the planners.
const AT_ONCE: usize = 2;
/// How long a drain waits for its warnings.
const WARNING_TIMEOUT: Duration = Duration::from_secs(10);

/// Show what would stay down without a host or a zone
#[derive(Debug, Args)]
#[command(after_help = "\
The scheduler tries the loss on a copy of the state, so nothing changes. Without arguments, it tries each host and
each zone in turn. See docs/deploy/placement.md.

Examples:
  berth what-if
  berth what-if web-1 web-2
  berth what-if --zone rack-2 --check")]
pub(crate) struct WhatIf {
    /// Hosts that are lost together: names, instance IDs, ID prefixes or ARNs
    #[arg(value_name = "HOST", value_parser = NonEmptyStringValueParser::new())]
    hosts: Vec<String>,
    /// Lose all hosts of this availability zone
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    zone: Option<String>,
    /// Exit with 1 if a service would lack tasks, or a host would run out of memory
    #[arg(long)]
    check: bool,
}

/// Asks what a drain of these instances would do.
pub(crate) async fn ask_about_drain(session: &Session, ids: &[String]) -> Result<WhatIfResponse, Failure> {
    send(
        session,
        WhatIfRequest { container_instances: ids.to_vec(), drain: true, ..WhatIfRequest::default() },
    )
    .await
}

/// Asks what would happen without these instances and this zone, either of which may be empty.
async fn ask(session: &Session, ids: &[String], zone: &str) -> Result<WhatIfResponse, Failure> {
    let request = WhatIfRequest {
        container_instances: ids.to_vec(),
        availability_zone: zone.to_owned(),
        ..WhatIfRequest::default()
    };
    send(session, request).await
}

async fn send(session: &Session, request: WhatIfRequest) -> Result<WhatIfResponse, Failure> {
    let request = WhatIfRequest { cluster: session.cluster.clone(), ..request };
    session.client.call(request).await.map_err(|failure| {
        if failure.is_unknown_operation() {
            return Failure::rejected("the controllers are too old to say what the loss of a host would do")
                .hint("upgrade them with `berth upgrade`");
        }
        failure
    })
}

/// Prints an answer. `-o name` lists the services that would lack tasks.
pub(crate) fn show(context: &Context, answer: &WhatIfResponse) -> Result<(), Failure> {
    let names = || answer.shortfalls.iter().map(|it| it.service.clone()).collect();
    context.output.result(answer, names, || view::answer(answer, context.output.render_options()))
}

/// Warns of what a drain would cost. It is silent without an answer, because a drain must also work with older
/// controllers and with keys that may not ask.
pub(crate) async fn warn_of_drain(context: &Context, session: &Session, ids: &[String]) {
    if let Ok(Ok(answer)) = tokio::time::timeout(WARNING_TIMEOUT, ask_about_drain(session, ids)).await {
        for warning in view::drain_warnings(&answer) {
            context.output.prompt(&format!("warning: {warning}"));
        }
    }
}

// === impl WhatIf ===

impl WhatIf {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        let survives = if self.hosts.is_empty() && self.zone.is_none() {
            let losses = each_loss(&session).await?;
            show_losses(context, &losses)?
        } else {
            let ids = api::expand_instance_ids(&session, &self.hosts).await?;
            let answer = ask(&session, &ids, &self.zone.unwrap_or_default()).await?;
            show(context, &answer)?;
            answer.survives
        };
        Ok(if self.check && !survives { Exit::Rejected } else { Exit::Success })
    }
}

/// The answer for one host or zone.
struct Loss {
    kind: &'static str,
    name: String,
    answer: WhatIfResponse,
}

async fn each_loss(session: &Session) -> Result<Vec<Loss>, Failure> {
    let hosts = api::instances(session, &api::instance_arns(session, None).await?).await?.container_instances;
    let (mut questions, mut zones) = (BTreeSet::new(), BTreeSet::new());
    for host in &hosts {
        let (name, arn) = (host.ec2_instance_id(), host.container_instance_arn());
        questions.insert((
            "host",
            if name.is_empty() { short_id(arn) } else { name },
            vec![arn.to_owned()],
            "",
        ));
        let zone = host.attributes.iter().find(|it| it.name() == "ecs.availability-zone");
        zones.extend(zone.map(|it| it.value()).filter(|zone| !zone.is_empty()));
    }
    if zones.len() > 1 {
        questions.extend(zones.into_iter().map(|zone| ("zone", zone, Vec::new(), zone)));
    }
    let answers = stream::iter(questions).map(|(kind, name, ids, zone)| async move {
        ask(session, &ids, zone).await.map(|answer| Loss { kind, name: name.to_owned(), answer })
    });
    answers.buffered(AT_ONCE).try_collect().await
}

/// Prints the losses, and returns whether the cluster is known to survive each. `-o name` lists the others.
fn show_losses(context: &Context, losses: &[Loss]) -> Result<bool, Failure> {
    let row = |loss: &Loss| json!({ loss.kind: loss.name, "forecast": json::render(&loss.answer) });
    let fatal = || losses.iter().filter(|loss| !loss.answer.survives);
    context.output.document(
        &json!({ "losses": Vec::from_iter(losses.iter().map(row)) }),
        || fatal().map(|loss| loss.name.clone()).collect(),
        || context.output.table(&view::losses(losses), "The cluster has no hosts of its own."),
    )?;
    if fatal().next().is_some() && context.output.is_human_readable() {
        context.output.note("`berth what-if HOST` and `berth what-if --zone ZONE` have the details.");
    }
    Ok(!losses.is_empty() && fatal().next().is_none())
}
