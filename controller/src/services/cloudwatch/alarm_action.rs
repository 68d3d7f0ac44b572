//! Actions of alarms that are URLs: the leader posts there how the alarm is.
//!
//! A URL that does not take it is asked again, for as long as [`PATIENCE`]. Nothing outlives the leader: a new one
//! goes on with what the log does not say is over, so whoever is told is told at least once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_model::cloudwatch::{Alarm, Command as Change, Deed, is_url};
use berth_model::command::Command;
use berth_model::core::id::Region;
use berth_model::core::time::Timestamp;
use berth_model::state::State;
use berth_process::clock::Clock;
use berth_process::net::Web;
use berth_process::shutdown::Shutdown;
use berth_process::telemetry::chain;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::feed::Feed;
use crate::limits::{ALARM_POSTS, WEBHOOK_TIMEOUT};
use crate::proposer::Proposer;
use crate::web;

/// How long a URL is tried.
const PATIENCE: Duration = Duration::from_secs(600);
/// How long until it is tried again.
const RETRY: Duration = Duration::from_secs(5);
/// How often the state is looked through for alarms that changed.
const LOOK: Duration = Duration::from_millis(500);

/// What a URL is to be told.
#[derive(Clone, Debug, PartialEq)]
struct Post {
    region: Option<Region>,
    deed: Deed,
    body: String,
}

/// By what posts are told apart.
type Key = (Option<Region>, String, Timestamp, String);

/// Tells every URL that waits, for as long as this controller leads.
pub(crate) async fn run(
    feed: Feed,
    proposer: Proposer,
    web: Web,
    clock: Clock,
    epoch: Shutdown,
) -> Result<(), std::convert::Infallible> {
    // When each was tried first, and when it is tried again; none while it is being told.
    let mut due: BTreeMap<Key, (Instant, Option<Instant>)> = BTreeMap::new();
    let mut under_way = JoinSet::new();
    loop {
        let now = Timestamp::from_unix_ms(clock.unix_ms());
        let posts: Vec<Post> = feed.view().every_region().flat_map(|region| posts(region, now)).collect();
        let keys: BTreeSet<Key> = posts.iter().map(Post::key).collect();
        due.retain(|key, (_, at)| at.is_none() || keys.contains(key));
        for post in posts {
            let now = Instant::now();
            let (first, next) = due.get(&post.key()).copied().unwrap_or((now, Some(now)));
            if next.is_some_and(|next| next <= now) && under_way.len() < ALARM_POSTS {
                due.insert(post.key(), (first, None));
                let is_last = now - first >= PATIENCE;
                under_way.spawn(attend(post, is_last, proposer.clone(), web.clone()));
            }
        }
        tokio::select! {
            biased;
            // Cancel-safe: the token stays cancelled. What is under way ends with the set.
            () = epoch.token().cancelled() => return Ok(()),
            // Cancel-safe: a task that ended stays in the set until it is taken out.
            Some(ended) = under_way.join_next(), if !under_way.is_empty() => {
                if let Ok(key) = ended && let Some((_, next)) = due.get_mut(&key) {
                    *next = Some(Instant::now() + RETRY);
                }
            }
            () = tokio::time::sleep(LOOK) => {}
        }
    }
}

/// Tells it once, and notes in the log that it is over, if it is.
async fn attend(post: Post, is_last: bool, proposer: Proposer, web: Web) -> Key {
    let told =
        tokio::time::timeout(WEBHOOK_TIMEOUT, web::ask(&web, &post.deed.action, Some(post.body.clone())));
    let failure = match told.await {
        Ok(Ok((status, _))) if status.is_success() => String::new(),
        Ok(Ok((status, _))) => format!("it responded with {status}"),
        Ok(Err(error)) => chain(&error).to_string(),
        Err(_elapsed) => format!("no response in {WEBHOOK_TIMEOUT:?}"),
    };
    if !failure.is_empty() && !is_last {
        let (url, alarm) = (&post.deed.action, &post.deed.alarm);
        tracing::info!(%url, %alarm, %failure, "cannot deliver an alarm notification; retrying");
        return post.key();
    }
    let key = post.key();
    let note = Command::Cloudwatch(Box::new(Change::NoteAction(Deed { failure, ..post.deed })));
    if let Err(error) = proposer.propose(note.in_region(post.region.as_ref())).await {
        tracing::info!(%error, "cannot record a delivered alarm notification; sending it again");
    }
    key
}

// === impl Post ===

impl Post {
    fn key(&self) -> Key {
        (self.region.clone(), self.deed.alarm.clone(), self.deed.since, self.deed.action.clone())
    }
}

/// What is to be told in a region.
fn posts(view: &State, now: Timestamp) -> Vec<Post> {
    let mut posts = Vec::new();
    let muted = std::cell::LazyCell::new(|| view.cloudwatch().muted(now));
    for alarm in view.cloudwatch().alarms().filter(|alarm| alarm.is_enabled) {
        let Some(since) = alarm.standing.since else { continue };
        let mut urls = alarm.open_actions().filter(|action| is_url(action)).peekable();
        let is_quiet = || {
            muted.contains_key(alarm.name.as_str())
                || view.cloudwatch().suppressed_by(alarm, view.scope(), now).is_some()
        };
        if urls.peek().is_none() || is_quiet() {
            continue;
        }
        posts.extend(urls.map(|url| Post {
            region: view.region().cloned(),
            deed: Deed { alarm: alarm.name.clone(), since, action: url.clone(), failure: String::new() },
            body: event(view, alarm, since),
        }));
    }
    posts
}

/// As CloudWatch tells EventBridge. Source: CloudWatch user guide, "Alarm events and EventBridge".
fn event(view: &State, alarm: &Alarm, since: Timestamp) -> String {
    let (scope, standing) = (view.scope(), &alarm.standing);
    let history = view.cloudwatch().history();
    let before = history.filter(|item| item.alarm == alarm.name).find_map(|item| item.from);
    let time = since.to_message().to_string();
    let event = json!({
        "version": "0",
        "source": "aws.cloudwatch",
        "detail-type": "CloudWatch Alarm State Change",
        "account": scope.account,
        "region": scope.region,
        "time": time,
        "resources": [alarm.arn(scope)],
        "detail": {
            "alarmName": alarm.name,
            "state": {
                "value": standing.state.as_str(),
                "reason": standing.reason,
                "reasonData": standing.evidence,
                "timestamp": time,
            },
            "previousState": {"value": before.unwrap_or_default().as_str()},
            "configuration": {"description": alarm.spec.alarm_description()},
        },
    });
    event.to_string()
}
