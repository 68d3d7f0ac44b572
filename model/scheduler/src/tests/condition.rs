//! Tests of when conditions send messages.

use std::sync::Arc;
use std::time::Duration;

use berth_planners::condition::{Check, plan};
use berth_proto::admin::v1::UpdateNotificationSettingsRequest;
use berth_state::ecs::view::room;
use berth_state::fixture::service_key;
use berth_types::condition::limits::CAUSE_LENGTH;
use berth_types::condition::{Condition, Kind, Resource, Severity};
use berth_types::core::messagepack::encoded_len;
use berth_types::ecs::service::rollout::TaskFailure;
use berth_validation::condition::{assess, settings};
use proptest::prelude::*;
use serde_json::json;

use self::site::{DAY, HOUR, MINUTE, Site};

mod cures;
mod detours;
mod identity;
mod obstacles;
mod ports;
mod reboots;
mod releases;
mod servers;
mod site;
mod verdicts;
mod walk;
mod years;

fn silence(site: &mut Site, selector: &str, duration: Duration) -> bool {
    let request = UpdateNotificationSettingsRequest {
        silence: Some(selector.into()),
        silence_seconds: duration.as_secs() as u32,
        ..Default::default()
    };
    settings::update(&request, &|_| Vec::new(), &site.state, site.now)
        .map(|((), command)| site.commit(command))
        .is_ok()
}

#[test]
fn a_pause_of_seconds_sends_nothing() {
    let mut site = Site::new();
    site.power(site.database_host(), false);
    site.run(Duration::from_secs(20));
    site.power(site.database_host(), true);
    site.run(DAY);
    site.expect(&[]);
}

#[test]
fn many_long_causes_are_recorded_in_commands_that_fit_the_log() {
    const PROPOSAL_BYTES: u64 = 3 << 19;
    let condition = |number| Condition {
        id: format!("{}:{number}", Kind::NoLeader.name()),
        kind: Kind::NoLeader,
        severity: Severity::Failed,
        is_worse: false,
        region: None,
        resource: Resource::Installation,
        cause: "障".repeat(CAUSE_LENGTH),
        cure: String::new(),
        delay: Duration::ZERO,
        caused_by: None,
    };
    let (mut site, unknown) = (Site::new(), [].into());
    // The second set begins while the first ends.
    for numbers in [0..500, 500..1_000] {
        let conditions: Vec<_> = numbers.map(condition).collect();
        let check = Check { conditions: &conditions, unknown: &unknown, was_interrupted: false };
        while let Some(command) = plan(&site.state, check, site.now) {
            assert!(encoded_len(&command) < PROPOSAL_BYTES, "{} bytes", encoded_len(&command));
            site.commit(command);
        }
    }
    for number in 0..1_000 {
        let record = site.state.conditions.records.get(&condition(number).id).unwrap();
        assert_eq!((record.announced.is_some(), record.ended_at.is_some()), (true, number < 500));
    }
}

#[test]
fn a_lost_host_is_one_message_a_day_unless_it_is_silenced() {
    let mut site = Site::new();
    site.power(site.database_host(), false);
    site.run(23 * HOUR);
    assert!(
        site.chat[0].contains("controller-down:") && site.chat[0].contains("service-unhealthy:default/db"),
        "{:?}",
        site.chat
    );
    site.expect(&["Failed: host m"]);
    site.run(2 * DAY);
    site.expect(&["Still failing after 2", "Still failing after 2d"]);
    assert!(silence(&mut site, "host-lost", 3 * DAY));
    site.run(3 * DAY - HOUR);
    site.expect(&[]);
    site.run(2 * HOUR);
    site.expect(&["Still failing after"]);
    site.power(site.database_host(), true);
    site.run(DAY);
    site.expect(&["Resolved after 6d: host m"]);
}

#[test]
fn a_service_that_does_not_return_with_its_host_gets_its_own_message() {
    let mut site = Site::new();
    site.power(site.database_host(), false);
    site.run(HOUR);
    site.crashing = "db";
    site.power(site.database_host(), true);
    site.run(HOUR);
    site.expect(&["Failed: host", "Failed: service default/db is down", "Resolved after"]);
}

#[test]
fn an_outage_names_a_failure_that_follows_its_first_reason() {
    let mut site = Site::new();
    site.power(site.database_host(), false);
    site.run(HOUR);
    let (task, at) = (site.state.tasks_of(&service_key("db")).next().unwrap().id, site.now);
    let service = Arc::make_mut(site.state.services.get_mut(&service_key("db")).unwrap());
    service.deployments[0].trouble.last_failure =
        Some(TaskFailure { task, reason: "no image".into(), last_log_lines: Vec::new(), at });
    let listed = site.listed().conditions;
    assert!(listed.iter().any(|it| it.cause.contains("Since then: no image")), "{listed:?}");
}

#[test]
fn a_disk_is_announced_again_only_if_it_gets_worse() {
    let mut site = Site::new();
    for percent in [85.5, 84.5, 85.5, 83.0, 90.0] {
        site.fill(percent);
        site.run(DAY);
    }
    site.observed.samples.clear();
    site.run(DAY);
    site.expect(&["Warning: host m1"]);
    site.fill(99.0);
    site.run(HOUR);
    site.fill(50.0);
    site.run(HOUR);
    site.expect(&["Failed: host m1", "Resolved after"]);
}

#[test]
fn a_clock_that_jumps_is_no_gap_and_delays_no_message() {
    let mut site = Site::new();
    let before = site.now;
    site.now = before.plus(100 * DAY);
    site.observed.controllers[1].reachable = false;
    site.check(false);
    site.now = before;
    site.run(5 * MINUTE);
    site.chat.retain(|text| text.contains("controller"));
    site.expect(&["Failed: controller m2:7400 is unreachable"]);
}

#[test]
fn a_new_webhook_hears_of_what_is_already_wrong() {
    let mut site = Site::new();
    let subscriptions = std::mem::take(&mut site.state.sns.subscriptions);
    site.fill(90.0);
    site.run(DAY);
    let revision = site.state.conditions.generation;
    site.run(HOUR);
    assert_eq!(site.state.conditions.generation, revision, "nothing is written while nobody listens");
    site.state.sns.subscriptions = subscriptions;
    site.run(MINUTE);
    site.expect(&["Warning: host m1"]);
}

#[test]
fn a_caller_learns_nothing_of_resources_that_it_may_not_describe() {
    let mut site = Site::new();
    site.power(site.database_host(), false);
    site.run(3 * HOUR);
    let listed = |may_see: fn(&Resource) -> bool| {
        assess(&site.state, &site.observed, &|_, it| may_see(it), site.now)
            .into_response(&site.state, site.now)
    };
    let text = format!(
        "{:?}",
        listed(|it| !matches!(it, Resource::Host(..) | Resource::Service(_) | Resource::Volume(..)))
    );
    assert!(
        text.contains("is unreachable") && !text.contains("default/") && !text.contains("host-lost"),
        "{text}"
    );
    assert!(!listed(|_| false).healthy);
}

#[test]
fn a_deployment_is_obstructed_only_if_no_wait_can_make_room() {
    let obstacle = |site: &Site| {
        room::obstacle(&site.state, site.state.service(&service_key("big")).unwrap(), &Default::default())
            .map(|it| it.cause)
    };
    let mut site = Site::new();
    site.create("big", 3, json!({"memory": 600}));
    site.run(MINUTE);
    site.power(3, false);
    site.deploy("big", json!({"memory": 100}));
    site.run(5 * MINUTE);
    assert_eq!(obstacle(&site), None);
    site.power(3, true);
    site.deploy("big", json!({"memory": 600}));
    site.run(5 * MINUTE);
    assert_eq!(obstacle(&site), None);
    site.deploy("big", json!({"memory": 600}));
    site.run(MINUTE);
    assert!(obstacle(&site).unwrap().starts_with("A new task needs 600 MiB of memory"));
    site.update(
        "big",
        json!({"deploymentConfiguration": {"minimumHealthyPercent": 0, "maximumPercent": 200}}),
    );
    site.run(5 * MINUTE);
    assert!(site.state.service(&service_key("big")).unwrap().steady);
}

#[test]
fn a_certificate_that_is_due_on_arrival_is_ordered_every_two_days() {
    let mut site = Site::new();
    let issued_at = site.now;
    site.now = issued_at.plus(100 * DAY);
    site.issue(issued_at);
    let certificate = site.state.certificates().next().unwrap();
    assert!(!certificate.is_due(site.now.plus(47 * HOUR)) && certificate.is_due(site.now.plus(2 * DAY)));
    assert!(certificate.is_due(issued_at.plus(61 * DAY)), "a corrected clock renews it in time");
    assert!(site.listed().conditions.iter().any(|it| it.cause.contains("clock is probably ahead")));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn any_name_gives_an_id_that_can_be_silenced_and_needs_no_quoting(name in "(?s).{1,40}") {
        let mut site = Site::new();
        (site.observed.controllers[1].address, site.observed.controllers[1].reachable) = (name, false);
        let condition = site.listed().conditions.remove(0);
        prop_assert!(condition.id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./:+%".contains(&byte)));
        prop_assert!(!condition.cause.contains(char::is_control));
        prop_assert!(silence(&mut site, &condition.id, HOUR) && site.listed().conditions[0].silenced_until.is_some());
    }
}

#[test]
fn a_service_that_serves_again_is_not_called_down() {
    let mut site = Site::new();
    site.crashing = "db";
    site.run(10 * MINUTE);
    site.crashing = "";
    let mut causes = Vec::new();
    for _ in 0..120 {
        site.run(Duration::from_secs(5));
        causes.extend(site.listed().conditions.into_iter().map(|it| it.cause));
    }
    causes.dedup();
    assert!(causes.iter().any(|it| it.contains("is unstable: 1 of 1")), "{causes:#?}");
    assert_eq!(causes.last().unwrap(), "service default/db is recovering: 1 of 1 running");
}
