//! Tests how long reboots wait, and that the chat hears when they give up.

use std::collections::BTreeSet;

use berth_planners::ecs::disruption::Surroundings;
use berth_proto::admin::v1::RebootHostsRequest;
use berth_proto::agent::v1::BootReport;
use berth_state::reboot::view::record;
use berth_types::core::id::InstanceId;
use berth_types::ecs::boot::{LOCK_LEVEL, Phase};

use super::site::{DAY, MINUTE, Site};

const APT: &str = "apt holds a lock";

/// Queues all hosts, each with a lock.
fn locked_round() -> Site {
    let mut site = Site::new();
    (1..=3).for_each(|host| report(&mut site, host, "first", APT));
    let all = RebootHostsRequest { all: true, ..Default::default() };
    let commands = berth_validation::reboot::request(&all, &site.state, site.now).expect("all can reboot");
    commands.into_iter().for_each(|command| site.commit(command));
    site
}

fn report(site: &mut Site, host: u128, boot: &str, lock: &str) {
    let report =
        BootReport { boot_id: boot.into(), can_reboot: true, blocked_by: lock.into(), ..Default::default() };
    let host = site.state.instance(InstanceId::new(host)).expect("a host");
    assert!(record(host, &report, LOCK_LEVEL - 1).is_none_or(|command| command.level() < LOCK_LEVEL));
    site.commit(record(host, &report, LOCK_LEVEL));
}

/// Returns the phases of the hosts afterwards.
fn pass(site: &mut Site, minutes: u32) -> Vec<Option<Phase>> {
    for _ in 0..minutes {
        let plan =
            berth_planners::reboot::plan(&Surroundings::new(&site.state, &[]), &BTreeSet::new(), site.now);
        plan.commands.into_iter().for_each(|command| site.commit(command));
        site.run(MINUTE);
    }
    site.state.instances().map(|host| host.boot.phase()).collect()
}

fn free_first_host_until(site: &mut Site, phase: Phase) {
    report(site, 1, "first", "");
    assert!((0..9).any(|_| pass(site, 1)[0] == Some(phase)), "{:?}", site.listed().conditions);
}

#[track_caller]
fn assert_said(site: &Site, text: &str) {
    assert!(site.chat.iter().any(|it| it.contains(text)), "{:#?}", site.chat);
}

#[test]
fn a_round_expires_once_it_has_stood_still() {
    let mut site = locked_round();
    assert_eq!(pass(&mut site, 45), [Some(Phase::Queued); 3]);
    free_first_host_until(&mut site, Phase::Rebooting);
    report(&mut site, 1, "second", "");
    assert_eq!(pass(&mut site, 45), [None, Some(Phase::Queued), Some(Phase::Queued)]);
    assert_eq!(pass(&mut site, 10), [None; 3]);
    assert_said(&site, &format!("m2 failed its reboot: it could not begin within 50 minutes, because {APT}"));
}

#[test]
fn a_host_that_brings_back_the_quorum_days_later_starts_no_reboot() {
    let mut site = locked_round();
    site.now = site.now.plus(2 * DAY);
    report(&mut site, 1, "first", "");
    report(&mut site, 3, "second", "");
    assert_eq!(pass(&mut site, 3), [None; 3]);
    assert_said(&site, "m1 failed its reboot: it could not begin");
}

#[test]
fn a_later_lock_keeps_tasks_running_or_gives_them_back() {
    let mut site = locked_round();
    free_first_host_until(&mut site, Phase::Draining);
    report(&mut site, 1, "first", APT);
    assert_eq!(pass(&mut site, 5)[0], Some(Phase::Draining));
    free_first_host_until(&mut site, Phase::Stopping);
    report(&mut site, 1, "first", APT);
    assert_eq!(pass(&mut site, 3)[0], Some(Phase::Rebooting));
    assert_eq!(pass(&mut site, 5), [None; 3]);
    assert_said(&site, &format!("m1 failed its reboot: after 4 minutes, {APT}"));
    assert!(site.listed().conditions.iter().all(|it| it.section != "services"));
}
