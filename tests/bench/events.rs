//! Measures whether 1,000 rules and 1,000 events a second slow placement down. Each event matches one rule and is
//! logged.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use berth_proto::events::v1 as pb;
use berth_proto::logs::v1::CreateLogGroupRequest;
use berth_tests::harness::api::Api;
use berth_tests::harness::fleet::{Fleet, ServiceSpec};
use berth_tests::harness::wait::{until, until_precisely};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{rate, report};

const RULES: usize = 1_000;
/// PutEvents with ten entries at this interval makes 1,000 events a second.
const INTERVAL: Duration = Duration::from_millis(10);
const SENDING: Duration = Duration::from_secs(10);
const INSTANCES: usize = 500;
const TASKS: usize = 5_000;
const DEADLINE: Duration = Duration::from_secs(300);

pub(crate) async fn measure() {
    let quiet = fleet().await;
    place(&quiet, "no rules").await;
    drop(quiet);

    let fleet = fleet().await;
    let api = fleet.api();
    create_rules(api.clone()).await.expect("create the rules");
    let (began, is_placed) = (Instant::now(), AtomicBool::new(false));
    let placing = async {
        until("events are flowing", DEADLINE, async || {
            ensure!(delivered(api.clone()).await? >= RULES);
            Ok(())
        })
        .await;
        place(&fleet, &format!("{RULES} busy rules")).await;
        is_placed.store(true, Ordering::Relaxed);
    };
    let (accepted, ()) = tokio::join!(send(&api, &is_placed), placing);
    report("events accepted", &rate(accepted, began.elapsed()));
    let ended = Instant::now();
    until_precisely("all events are delivered", DEADLINE, async || {
        let delivered = delivered(api.clone()).await?;
        ensure!(delivered >= accepted, "{delivered} of {accepted}");
        Ok(())
    })
    .await;
    report("last event delivered after", &format!("{} ms", ended.elapsed().as_millis()));
}

async fn fleet() -> Fleet {
    let fleet =
        Fleet::builder().agents(1).simulated().agent_flag(&format!("--sim-count {INSTANCES}")).start().await;
    until("all instances are registered", DEADLINE, async || {
        let count = fleet.api().cluster().await?.registered_container_instances_count();
        ensure!(usize::try_from(count)? == INSTANCES, "{count} instances");
        Ok(())
    })
    .await;
    fleet.register("web", "1", &[]).await.expect("register a task definition");
    fleet
}

async fn place(fleet: &Fleet, label: &str) {
    let began = Instant::now();
    let count = i32::try_from(TASKS).expect("the count fits an i32");
    fleet.create_service(&ServiceSpec::new("web", count)).await.expect("create a service");
    for (stage, counts_pending) in [("placed", true), ("running", false)] {
        until_precisely(stage, DEADLINE, async || {
            let service = fleet.api().service("web").await?;
            let done = service.running_count() + if counts_pending { service.pending_count() } else { 0 };
            ensure!(done == count, "{done} of {count}");
            Ok(())
        })
        .await;
        report(&format!("{TASKS} tasks, {label}: {stage}"), &rate(TASKS, began.elapsed()));
    }
}

/// Creates the event rules. Every rule could also match task state changes, so the benchmark includes the cost of
/// recording and matching those events.
async fn create_rules(mut api: Api) -> Result<()> {
    let group = CreateLogGroupRequest { log_group_name: Some("events".into()), ..Default::default() };
    api.logs.create_log_group(group).await?;
    let arn = Some("arn:aws:logs:us-east-1:000000000000:log-group:events".to_owned());
    let targets = vec![pb::Target { id: Some("log".into()), arn, ..Default::default() }];
    for number in 0..RULES {
        let name = Some(format!("rule-{number}"));
        let pattern = format!(
            r#"{{"source":["aws.ecs","shop"],"detail":{{"group":["service:{number}"],"exit":[{{"anything-but":0}}]}}}}"#
        );
        let rule =
            pb::PutRuleRequest { name: name.clone(), event_pattern: Some(pattern), ..Default::default() };
        api.events.put_rule(rule).await?;
        api.events
            .put_targets(pb::PutTargetsRequest { rule: name, event_bus_name: None, targets: targets.clone() })
            .await?;
    }
    Ok(())
}

/// Sends events at a fixed rate, however long the responses take. Returns how many events were accepted.
async fn send(api: &Api, is_placed: &AtomicBool) -> usize {
    let (began, mut ticks, mut calls) = (Instant::now(), tokio::time::interval(INTERVAL), JoinSet::new());
    let mut numbers = (0..RULES).cycle();
    while began.elapsed() < SENDING || !is_placed.load(Ordering::Relaxed) {
        ticks.tick().await;
        let entry = |number| pb::PutEventsRequestEntry {
            source: Some("shop".into()),
            detail_type: Some("order".into()),
            detail: Some(format!(r#"{{"group":"service:{number}","exit":1}}"#)),
            ..Default::default()
        };
        let (mut events, entries) = (api.events.clone(), numbers.by_ref().take(10).map(entry).collect());
        calls.spawn(async move {
            events
                .put_events(pb::PutEventsRequest { entries })
                .await
                .map_or(0, |response| response.get_ref().entries.len())
        });
    }
    calls.join_all().await.into_iter().sum()
}

async fn delivered(mut api: Api) -> Result<usize> {
    let (mut sum, mut next_token) = (0, None);
    loop {
        let page = api
            .events
            .list_rules(pb::ListRulesRequest { next_token, ..Default::default() })
            .await?
            .into_inner();
        sum += page.rules.iter().filter_map(|rule| rule.deliveries.as_ref()?.delivered).sum::<i64>();
        next_token = page.next_token;
        if next_token.is_none() {
            return Ok(usize::try_from(sum)?);
        }
    }
}
