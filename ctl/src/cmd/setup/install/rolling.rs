//! Restarts the servers of one host at a time, the leader's last, for `berth upgrade` and `berth rotate distribute`.
//!
//! A host has come back when everything on it that worked before works again. That needs no request that older
//! controllers lack.

use std::cell::Cell;
use std::time::Duration;

use berth_proto::admin::v1::{Controller, DescribeRebootsRequest};

use super::cluster::{self, START_TIMEOUT, until};
use super::host::{Facts, Host};
use crate::context::{Context, Session};
use crate::failure::Failure;

/// The time between the two looks that must both find a host well. Just after a restart, the controllers still report
/// the old process, and a server that is about to crash still runs.
const SETTLE: Duration = Duration::from_secs(2);

/// Why a host has not come back, and the server whose log would say more.
struct Setback {
    unit: String,
    failure: Failure,
}

/// Waits while a host is being rebooted. Controllers that do not know the call reboot nothing.
pub(crate) async fn await_turn(context: &Context, session: &Session) -> Result<(), Failure> {
    let check = || async {
        let reason = session
            .client
            .call(DescribeRebootsRequest::default())
            .await
            .unwrap_or_default()
            .upgrade_blocked_by;
        if reason.is_empty() { Ok(()) } else { Err(Failure::rejected(reason)) }
    };
    let Err(failure) = check().await else { return Ok(()) };
    context.output.note(&format!("Waiting, because {}.", failure.message));
    until(START_TIMEOUT, check).await
}

/// Waits until a host whose servers were restarted has come back. `before` has the controllers from before the restart.
pub(crate) async fn await_back(
    session: &Session,
    host: &Host,
    before: &[Controller],
    was_connected: bool,
) -> Result<(), Failure> {
    let unit_at_fault = Cell::new(String::new());
    let look = || async {
        check_back(session, host, before, was_connected).await.map_err(|setback| {
            unit_at_fault.set(setback.unit);
            setback.failure
        })
    };
    let twice = || async {
        look().await?;
        tokio::time::sleep(SETTLE).await;
        look().await
    };
    let Err(failure) = until(START_TIMEOUT, twice).await else { return Ok(()) };
    let failure = Failure::wait_failed(format!("{} did not come back: {}", host.facts.name, failure.message));
    Err(host.with_log(failure, &unit_at_fault.take()).await)
}

/// Orders the hosts: followers, then hosts without a controller, then the leader.
pub(crate) fn turn(facts: &Facts, controllers: &[Controller]) -> u8 {
    match controllers.iter().find(|one| facts.advertised() == Some(one.address.as_str())) {
        Some(own) if own.leader => 2,
        Some(_) => 0,
        None => 1,
    }
}

/// False also for a host with the shared keys, which the controllers do not list.
pub(crate) async fn is_connected(session: &Session, facts: &Facts) -> bool {
    let joined = cluster::joined(session).await.unwrap_or_default();
    joined.iter().any(|host| host.host_id == facts.host_id && host.agent_connected)
}

pub(crate) async fn healthy_controllers(session: &Session) -> Result<Vec<Controller>, Failure> {
    let controllers = cluster::controllers(session).await?;
    check_controllers(&controllers)?;
    Ok(controllers)
}

pub(crate) fn check_controllers(controllers: &[Controller]) -> Result<(), Failure> {
    if let Some(down) = controllers.iter().find(|one| !one.reachable) {
        return Err(Failure::rejected(format!("the controller at {} is down", down.address)));
    }
    if !controllers.iter().any(|one| one.leader) {
        return Err(Failure::rejected("the controllers have no leader"));
    }
    Ok(())
}

async fn check_back(
    session: &Session,
    host: &Host,
    before: &[Controller],
    was_connected: bool,
) -> Result<(), Setback> {
    let of = |unit: &'static str| move |failure| Setback { unit: unit.to_owned(), failure };
    check_units(&host.facts, &Box::pin(host.look()).await.map_err(of("agent"))?)?;
    let controllers = healthy_controllers(session).await.map_err(of("controller"))?;
    check_caught_up(before, &controllers).map_err(of("controller"))?;
    if was_connected && !is_connected(session, &host.facts).await {
        return Err(of("agent")(Failure::rejected("its agent is not connected")));
    }
    Ok(())
}

/// Checks that every voter votes again, and has the log entries that existed before the restart.
fn check_caught_up(before: &[Controller], now: &[Controller]) -> Result<(), Failure> {
    let newest = before.iter().filter_map(|one| one.log_index).max().unwrap_or_default();
    for old in before.iter().filter(|one| one.voter) {
        let is_back = |one: &Controller| {
            one.address == old.address && one.voter && one.log_index.is_none_or(|index| index >= newest)
        };
        if !now.iter().any(is_back) {
            return Err(Failure::rejected(format!("the controller at {} has not caught up", old.address)));
        }
    }
    Ok(())
}

fn check_units(before: &Facts, now: &Facts) -> Result<(), Setback> {
    let setback = |unit: &str, state: &str| Setback {
        unit: unit.to_owned(),
        failure: Failure::rejected(format!("berth-{unit} {state}")),
    };
    if let Some(unit) = before.active.iter().find(|unit| !now.runs(unit)) {
        return Err(setback(unit, "does not run"));
    }
    match before.ready.iter().chain(&now.was_ready).find(|unit| !now.ready.contains(unit)) {
        Some(unit) => Err(setback(unit, "is not ready")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn controllers(leader: &str, log_index: u64) -> Vec<Controller> {
        let one = |address: &str| Controller {
            address: address.to_owned(),
            voter: true,
            reachable: true,
            leader: address == leader,
            log_index: Some(log_index),
            ..Controller::default()
        };
        vec![one("a:1"), one("b:1")]
    }

    #[test]
    fn the_leader_comes_last() {
        let host = |flags: &str| Facts { controller_flags: flags.to_owned().into(), ..Facts::default() };
        let hosts = [host("--advertise a:1"), host("--advertise=b:1"), host("")];
        assert_eq!(hosts.each_ref().map(|facts| turn(facts, &controllers("a:1", 1))), [2, 0, 1]);
        assert_eq!(hosts.each_ref().map(|facts| turn(facts, &controllers("b:1", 1))), [0, 2, 1]);
    }

    #[test]
    fn a_controller_that_is_down_or_behind_stops_the_upgrade() {
        let mut all = controllers("a:1", 7);
        assert!(check_controllers(&all).is_ok() && check_caught_up(&all, &controllers("b:1", 8)).is_ok());
        assert!(check_caught_up(&all, &controllers("a:1", 6)).is_err());
        all[1].reachable = false;
        assert_eq!(check_controllers(&all).unwrap_err().message, "the controller at b:1 is down");
    }

    #[test]
    fn what_worked_before_must_work_again() {
        let running = Facts { active: vec!["proxy".to_owned()], ..Facts::default() };
        let ready = Facts { ready: vec!["proxy".to_owned()], ..running.clone() };
        assert!(check_units(&running, &running).is_ok() && check_units(&running, &ready).is_ok());
        assert!(check_units(&ready, &running).is_err() && check_units(&running, &Facts::default()).is_err());
        let broken_earlier = Facts { was_ready: vec!["proxy".to_owned()], ..running.clone() };
        assert_eq!(check_units(&running, &broken_earlier).unwrap_err().unit, "proxy");
    }
}
