//! `berth notify`: sends notifications of problems to chat webhooks. It maintains an ordinary EventBridge rule and SNS
//! topic, both named [`NAME`], and a second rule for Runtime Monitoring, whose events have no `eventName`.

use std::time::Duration;

use berth_proto::events::v1 as events;
use berth_proto::sns::v1 as sns;
use clap::Subcommand;
use serde::Serialize;
use serde_json::json;
use tokio::time::Instant;

use crate::client::Client;
use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::input;
use crate::table::{Table, Visibility};
use crate::wait::POLL;

mod settings;

const NAME: &str = "berth-notifications";
const MONITORING_RULE: &str = "berth-notifications-monitoring";
const TARGET: &str = "topic";
/// The pattern of the rule. Controllers from 0.5.0 on replace most of these events by those of conditions.
const EVENT_TYPES: [&str; 5] = [
    "ECS Deployment State Change",
    "ECS Service Action",
    "ECS Container Instance State Change",
    "Scheduled Run Failed",
    "Backup State Change",
];
const EVENT_NAMES: &str = "SERVICE_DEPLOYMENT_FAILED LOST RUN_FAILED SERVICE_TASK_START_IMPAIRED BACKUP_FAILED \
    BACKUP_OVERDUE VERIFICATION_FAILED VOLUME_RECOVERED RECOVERY_FAILED";

const FORMAT_ATTRIBUTE: &str = "BerthChatFormat";
/// How long `berth notify test` waits for a result. It is longer than one delivery attempt can take.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Send what is wrong to a chat, and a heartbeat to a monitor
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Webhooks hear when a condition of `berth status` has lasted, and when it ends. They also get failed deployments and recoveries of
volumes, and with `berth monitor` its findings. See docs/operate/status.md.

Examples:
  berth notify add https://chat.example.com/hooks/SECRET
  berth notify add < webhook.txt
  berth notify test
  berth notify heartbeat https://monitor.example.com/ping/SECRET
  berth notify silence host-lost --for 2d")]
pub(crate) enum Notify {
    /// Add an incoming webhook of Slack, Mattermost, Discord, Microsoft Teams or Google Chat
    Add {
        /// The webhook's URL; it is stored encrypted and never shown [default: read from standard input]
        url: Option<String>,
        /// The message format; Mattermost takes slack [default: chosen by the URL]
        #[arg(long, value_parser = ["slack", "discord", "teams", "google-chat"])]
        format: Option<String>,
    },
    /// List webhooks and their last errors
    #[command(visible_alias = "ls")]
    List,
    /// Send a test message to all webhooks, and wait for the result
    Test,
    /// Remove a webhook
    #[command(visible_alias = "rm")]
    Remove {
        /// Its ID from `berth notify list`
        id: String,
    },
    #[command(flatten)]
    Settings(settings::Settings),
}

/// A chat webhook that is subscribed to the SNS topic.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Webhook {
    id: String,
    subscription_arn: String,
    endpoint: String,
    format: Option<String>,
    delivered: u64,
    pending: u64,
    last_error: Option<String>,
    last_error_time: Option<String>,
}

// === impl Notify ===

impl Notify {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let (client, output) = (&context.connect()?.client, &context.output);
        let topic = find_topic(client).await?;
        let ids = |all: &[Webhook]| all.iter().map(|webhook| webhook.id.clone()).collect();
        match self {
            Self::Add { url, format } => {
                let added = add(client, topic, input::value_of(url, None)?, format).await?;
                if let Err(failure) = include_findings(client).await {
                    output.note(&format!("It will not get the findings of `berth monitor`: {failure}"));
                }
                let text = format!(
                    "Added webhook {} ({}). Check it with `berth notify test`.",
                    added.id, added.endpoint
                );
                output.document(&added, || vec![added.id.clone()], || text)?;
            }
            Self::Settings(settings) => Box::pin(settings.run(context, client)).await?,
            Self::List => {
                let all = webhooks(client, topic.as_deref()).await?;
                let when_empty = "No webhooks. Add one with `berth notify add URL`.";
                output.document(&all, || ids(&all), || output.table(&table(&all), when_empty))?;
            }
            Self::Test => {
                let all = send_test(client, topic).await?;
                output.document(&all, || ids(&all), || output.table(&table(&all), ""))?;
                if all.iter().any(|webhook| webhook.format.as_deref() == Some("teams")) {
                    output.note(
                        "Teams accepts a message before its workflow runs. Check that it is in the channel.",
                    );
                }
            }
            Self::Remove { id } => {
                let removed = remove(client, topic.as_deref(), &id).await?;
                output.document(
                    &removed,
                    || vec![removed.id.clone()],
                    || format!("Removed webhook {}.", removed.id),
                )?;
            }
        }
        Ok(Exit::Success)
    }
}

/// Subscribes a webhook, creating the topic and the rule if needed. Each step is idempotent, so an interrupted command
/// can be run again.
async fn add(
    client: &Client,
    topic: Option<String>,
    url: String,
    format: Option<String>,
) -> Result<Webhook, Failure> {
    if !url.starts_with("http://") && !url.starts_with("https://") {
        return Err(Failure::usage("the webhook must be an http or https URL"));
    }
    let topic_arn = match topic {
        Some(arn) => Some(arn),
        None => {
            let policy = json!({"Version": "2012-10-17", "Statement": [{
                "Effect": "Allow",
                "Principal": {"Service": ["events.amazonaws.com", "cloudwatch.amazonaws.com"]},
                "Action": "sns:Publish",
                "Resource": "*",
            }]});
            let attributes = [("Policy".to_owned(), policy.to_string())].into();
            client
                .call(sns::CreateTopicRequest { name: text(NAME), attributes, tags: Vec::new() })
                .await?
                .topic_arn
        }
    };
    let subscribe = sns::SubscribeRequest {
        topic_arn: topic_arn.clone(),
        protocol: text("chat"),
        endpoint: Some(url),
        ..sns::SubscribeRequest::default()
    };
    let subscription = client.call(subscribe).await?;
    put_rule(client, topic_arn).await?;
    if format.is_some() {
        // A separate call also changes the format of a webhook that exists.
        let request = sns::SetSubscriptionAttributesRequest {
            subscription_arn: subscription.subscription_arn.clone(),
            attribute_name: text(FORMAT_ATTRIBUTE),
            attribute_value: format,
        };
        client.call(request).await?;
    }
    webhook(client, subscription.subscription_arn()).await
}

/// Tells the user how to hear of `what`, if there is no webhook.
pub(crate) async fn offer(context: &Context, client: &Client, what: &str) {
    if !rule(client, NAME).await.is_ok_and(|rule| rule.is_some_and(|it| it.state() != "DISABLED")) {
        context.output.note(&format!("To hear of {what}, run `berth notify add URL`."));
    }
}

async fn put_rule(client: &Client, topic_arn: Option<String>) -> Result<(), Failure> {
    let names = Vec::from_iter(EVENT_NAMES.split(' '));
    let pattern =
        json!({"source": ["aws.ecs", "berth"], "detail-type": EVENT_TYPES, "detail": {"eventName": names}});
    forward(client, NAME, &pattern, topic_arn).await
}

/// Adds the rule for Runtime Monitoring, if there are webhooks. A rule that exists keeps its pattern and its state.
pub(crate) async fn include_findings(client: &Client) -> Result<(), Failure> {
    let topic = find_topic(client).await?;
    if webhooks(client, topic.as_deref()).await?.is_empty() {
        return Ok(());
    }
    if rule(client, MONITORING_RULE).await?.is_some() {
        return put_target(client, MONITORING_RULE, topic).await;
    }
    let types = [
        "GuardDuty Finding",
        "GuardDuty Runtime Protection Unhealthy",
        "GuardDuty Runtime Protection Healthy",
        "Quarantine State Change",
    ];
    forward(
        client,
        MONITORING_RULE,
        &json!({"source": ["aws.guardduty", "berth"], "detail-type": types}),
        topic,
    )
    .await
}

/// Returns whether findings are sent to the webhooks.
pub(crate) async fn has_findings(client: &Client) -> Result<bool, Failure> {
    Ok(rule(client, MONITORING_RULE).await?.is_some_and(|rule| rule.state() != "DISABLED"))
}

async fn rule(client: &Client, name: &str) -> Result<Option<events::Rule>, Failure> {
    let request = events::ListRulesRequest { name_prefix: text(name), ..Default::default() };
    Ok(client.call(request).await?.rules.into_iter().find(|rule| rule.name() == name))
}

/// Writes a rule that sends the events of `pattern` to the topic.
async fn forward(
    client: &Client,
    name: &str,
    pattern: &serde_json::Value,
    topic_arn: Option<String>,
) -> Result<(), Failure> {
    let rule = events::PutRuleRequest {
        name: text(name),
        event_pattern: Some(pattern.to_string()),
        description: text("Managed by `berth notify`."),
        ..events::PutRuleRequest::default()
    };
    client.call(rule).await?;
    put_target(client, name, topic_arn).await
}

async fn put_target(client: &Client, name: &str, topic_arn: Option<String>) -> Result<(), Failure> {
    let targets = vec![events::Target { id: text(TARGET), arn: topic_arn, ..events::Target::default() }];
    let response =
        client.call(events::PutTargetsRequest { rule: text(name), event_bus_name: None, targets }).await?;
    response.failed_entries.first().map_or(Ok(()), |failed| Err(Failure::rejected(failed.error_message())))
}

/// Unsubscribes a webhook. Removing the last webhook also deletes the rules. The topic stays, because alarms may refer
/// to it.
async fn remove(client: &Client, topic: Option<&str>, id: &str) -> Result<Webhook, Failure> {
    let all = webhooks(client, topic).await?;
    let found = all.iter().find(|webhook| webhook.id == id || webhook.subscription_arn == id);
    let found = found.ok_or_else(|| {
        Failure::rejected("no webhook has this ID").hint("`berth notify list` shows the IDs")
    })?;
    let unused: &[&str] = if all.len() == 1 { &[NAME, MONITORING_RULE] } else { &[] };
    for &name in unused {
        let ids = vec![TARGET.to_owned()];
        match client.call(events::RemoveTargetsRequest { rule: text(name), event_bus_name: None, ids }).await
        {
            Err(failure) if failure.is("ResourceNotFoundException") => {}
            // A policy from before Runtime Monitoring may name only the first rule.
            Err(failure) if name == MONITORING_RULE && failure.is("AccessDeniedException") => {}
            removed => {
                removed?;
                client.call(events::DeleteRuleRequest { name: text(name), event_bus_name: None }).await?;
            }
        }
    }
    client.call(sns::UnsubscribeRequest { subscription_arn: text(&found.subscription_arn) }).await?;
    Ok(found.clone())
}

/// Publishes a test message, and returns the webhooks once all have accepted it.
async fn send_test(client: &Client, topic_arn: Option<String>) -> Result<Vec<Webhook>, Failure> {
    let before = webhooks(client, topic_arn.as_deref()).await?;
    if before.is_empty() {
        return Err(Failure::rejected("there are no webhooks").hint("add one with `berth notify add URL`"));
    }
    let message = text("This is a test message from Berth.");
    client.call(sns::PublishRequest { topic_arn, message, ..sns::PublishRequest::default() }).await?;
    let (deadline, mut after) = (Instant::now() + TEST_TIMEOUT, Vec::new());
    for old in before {
        let mut new = webhook(client, &old.subscription_arn).await?;
        while (new.delivered, &new.last_error_time) == (old.delivered, &old.last_error_time) {
            if Instant::now() >= deadline {
                return Err(Failure::timed_out(format!(
                    "webhook {} has no result after {TEST_TIMEOUT:?}",
                    old.id
                )));
            }
            tokio::time::sleep(POLL).await;
            new = webhook(client, &old.subscription_arn).await?;
        }
        after.push(new);
    }
    let errors: Vec<_> = after
        .iter()
        .filter_map(|it| Some(format!("webhook {}: {}", it.id, it.last_error.as_ref()?)))
        .collect();
    if errors.is_empty() { Ok(after) } else { Err(Failure::wait_failed(errors.join("; "))) }
}

async fn find_topic(client: &Client) -> Result<Option<String>, Failure> {
    let mut next_token = None;
    loop {
        let page = client.call(sns::ListTopicsRequest { next_token }).await?;
        let mut arns = page.topics.into_iter().filter_map(|topic| topic.topic_arn);
        let found = arns.find(|arn| arn.rsplit(':').next() == Some(NAME));
        if found.is_some() || page.next_token.is_none() {
            return Ok(found);
        }
        next_token = page.next_token;
    }
}

/// Returns the confirmed subscribers of the topic. All subscriptions of a topic fit in one page.
async fn webhooks(client: &Client, topic: Option<&str>) -> Result<Vec<Webhook>, Failure> {
    let Some(topic) = topic else { return Ok(Vec::new()) };
    let page = client
        .call(sns::ListSubscriptionsByTopicRequest { topic_arn: text(topic), next_token: None })
        .await?;
    let mut all = Vec::new();
    for arn in page
        .subscriptions
        .iter()
        .map(sns::Subscription::subscription_arn)
        .filter(|arn| arn.starts_with("arn:"))
    {
        all.push(webhook(client, arn).await?);
    }
    Ok(all)
}

async fn webhook(client: &Client, arn: &str) -> Result<Webhook, Failure> {
    let mut attributes =
        client.call(sns::GetSubscriptionAttributesRequest { subscription_arn: text(arn) }).await?.attributes;
    let mut take = |name: &str| attributes.remove(name);
    Ok(Webhook {
        id: arn.rsplit(':').next().unwrap_or_default().chars().take(8).collect(),
        subscription_arn: arn.to_owned(),
        endpoint: take("Endpoint").unwrap_or_default(),
        format: take(FORMAT_ATTRIBUTE),
        delivered: take("BerthDelivered").and_then(|count| count.parse().ok()).unwrap_or(0),
        pending: take("BerthPending").and_then(|count| count.parse().ok()).unwrap_or(0),
        last_error: take("BerthLastError"),
        last_error_time: take("BerthLastErrorTime"),
    })
}

fn table(webhooks: &[Webhook]) -> Table {
    let mut table = Table::new(&[
        ("ID", Visibility::Always),
        ("WEBHOOK", Visibility::Always),
        ("DELIVERED", Visibility::IfRoom(1)),
        ("PENDING", Visibility::IfRoom(2)),
        ("FORMAT", Visibility::IfRoom(3)),
        ("LAST ERROR", Visibility::Always),
    ]);
    for webhook in webhooks {
        table.row([
            webhook.id.as_str().into(),
            webhook.endpoint.as_str().into(),
            webhook.delivered.to_string().into(),
            webhook.pending.to_string().into(),
            webhook.format.clone().unwrap_or_default().into(),
            webhook.last_error.clone().unwrap_or_default().into(),
        ]);
    }
    table
}

fn text(text: &str) -> Option<String> {
    Some(text.to_owned())
}
