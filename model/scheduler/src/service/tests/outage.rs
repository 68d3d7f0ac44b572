//! Tests when a service counts as down, and that each outage is reported once.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_state::command::{Command, Outcome};
use berth_state::fixture::service_key;
use berth_types::core::id::TaskId;
use berth_types::core::wire::Wire;
use berth_types::ecs::service::ServiceAction::{self, Degraded, Down, OutageClosed, Recovered};
use berth_types::ecs::service::availability::OutageCause;
use berth_types::ecs::task::{Health, Stop, StopCode, TaskStatus, host_fault};

use super::super::outage;
use super::World;

/// A steady service, and the reports about it so far.
struct Watch {
    world: World,
    reports: Vec<ServiceAction>,
}

impl Watch {
    fn new(desired: u32, change: impl FnOnce(&mut pb::Service)) -> Self {
        let mut world = World::new(desired);
        let mut spec = world.service().spec.to_owned_message();
        change(&mut spec);
        world.update(|update| update.spec = Some(Wire::new(spec)));
        let mut watch = Self { world, reports: Vec::new() };
        watch.pass(70);
        assert!(watch.world.service().availability.is_empty());
        watch
    }

    fn on_failure(desired: u32, attempts: i32) -> Self {
        let policy = pb::ServiceRestartPolicy { only_on_failure: Some(true), max_attempts: Some(attempts) };
        Self::new(desired, |spec| spec.restart_policy = Some(policy))
    }

    /// Runs both planners and the agents for about `seconds`.
    fn pass(&mut self, seconds: u64) {
        let step = (seconds / 40).max(1);
        for _ in 0..seconds / step {
            self.world.settle();
            self.world.simulate_agents();
            self.assess();
            self.world.wait(Duration::from_secs(step));
        }
    }

    fn assess(&mut self) {
        let World { machine, policy, .. } = &mut self.world;
        for _ in 0..4 {
            let Some(command) =
                outage::plan(&machine.state, &BTreeMap::new(), machine.now, policy).commands.pop()
            else {
                return;
            };
            if let Command::RecordAvailability(record) = &command {
                self.reports.extend(record.event.as_ref().and_then(|event| event.action()));
            }
            machine.must_apply(command.clone());
            assert_eq!(machine.must_apply(command), Outcome::Unchanged, "a repeated command reports nothing");
        }
        panic!("the outage planner does not come to rest");
    }

    fn newest(&self) -> TaskId {
        self.world.wanted().iter().max_by_key(|task| task.created_at).unwrap().id
    }

    fn exit(&mut self, code: i32) {
        let (id, at) = (self.newest(), self.world.machine.now);
        let container = serde_json::json!({
            "name": "web", "runtime_id": "", "image_digest": "", "last_status": "Stopped", "exit_code": code,
            "reason": "", "bindings": [], "health": "Unknown",
        });
        self.world.machine.observe(id, |observed| {
            observed.last_status = TaskStatus::Stopping;
            observed.stop =
                Some(Stop { code: StopCode::EssentialContainerExited, reason: "exited".into(), at });
            observed.containers = vec![serde_json::from_value(container).unwrap()];
        });
        self.assess();
        self.world.machine.end(id);
    }

    fn fail(&mut self, times: u32, interval_s: u64) {
        for _ in 0..times {
            self.exit(1);
            self.pass(interval_s);
        }
    }

    fn set_health(&mut self, health: Health, seconds: u64) {
        let id = self.newest();
        self.world.machine.observe(id, |observed| observed.health = health);
        self.pass(seconds);
    }

    #[track_caller]
    fn expect(&self, cause: Option<OutageCause>, reports: &[ServiceAction]) {
        let found = &self.world.service().availability;
        assert_eq!(
            (found.outage.as_ref().map(|it| it.cause), self.reports.as_slice()),
            (cause, reports),
            "{found:?}"
        );
    }
}

#[test]
fn an_unhealthy_task_is_an_outage_despite_the_grace_period() {
    let mut watch = Watch::new(1, |spec| spec.health_check_grace_period_seconds = Some(3600));
    watch.set_health(Health::Unhealthy, 20);
    watch.set_health(Health::Healthy, 20);
    watch.expect(None, &[]);
    for _ in 0..2 {
        watch.set_health(Health::Unhealthy, 40);
        watch.set_health(Health::Healthy, 5);
        watch.expect(Some(OutageCause::NoHealthyTask), &[Down]);
    }
    watch.pass(20);
    watch.expect(None, &[Down, Recovered]);
}

#[test]
fn an_outage_that_outlasts_a_change_gets_its_generation_without_another_report() {
    let mut watch = Watch::new(1, |spec| spec.health_check_grace_period_seconds = Some(3600));
    watch.set_health(Health::Unhealthy, 40);
    let outage_generation =
        |watch: &Watch| watch.world.service().availability.outage.as_ref().unwrap().generation;
    let before = outage_generation(&watch);

    watch.world.update(|update| update.desired_count = Some(1));
    watch.pass(1);
    assert!(watch.world.service().generation > before);
    assert_eq!(outage_generation(&watch), watch.world.service().generation);
    watch.expect(Some(OutageCause::NoHealthyTask), &[Down]);
}

#[test]
fn repeated_exits_are_one_outage_at_short_and_long_intervals() {
    for interval_s in [20, 65, 2_400, 86_400] {
        let mut watch = Watch::new(1, |_| {});
        watch.fail(2, interval_s);
        watch.expect(None, &[]);
        watch.fail(3, interval_s);
        watch.expect(Some(OutageCause::RepeatedExits), &[Down]);
        watch.pass(3 * interval_s + 60);
        watch.fail(1, interval_s);
        watch.expect(None, &[Down, Recovered]);
    }
}

#[test]
fn a_deployment_ends_slow_exits_early_and_a_worse_cause_is_not_masked() {
    let mut watch = Watch::new(1, |_| {});
    watch.fail(3, 7_200);
    (1..=6).for_each(|host| watch.world.set_connected(host, false));
    watch.pass(60);
    watch.expect(Some(OutageCause::NoHealthyTask), &[Down, Down]);
    (1..=6).for_each(|host| watch.world.set_connected(host, true));
    watch.world.deploy(|_| {});
    watch.pass(400);
    watch.expect(None, &[Down, Down, Recovered]);
}

#[test]
fn a_crash_loop_beside_a_healthy_task_only_degrades_the_service() {
    let mut watch = Watch::new(2, |_| {});
    watch.fail(5, 20);
    watch.expect(None, &[Degraded]);
}

#[test]
fn a_restart_policy_that_gave_up_is_an_outage_until_the_service_is_started_or_stopped() {
    for (desired, end) in [(1, Recovered), (0, OutageClosed)] {
        let mut watch = Watch::on_failure(1, 2);
        watch.fail(3, 10);
        watch.pass(3_600);
        watch.expect(Some(OutageCause::RestartsExhausted), &[Down]);
        watch.world.scale(desired);
        watch.pass(120);
        watch.world.scale(0);
        watch.pass(600);
        watch.expect(None, &[Down, end]);
    }
}

#[test]
fn stopped_and_completed_services_are_not_down() {
    let mut completed = Watch::on_failure(1, 2);
    completed.fail(1, 10);
    completed.exit(0);
    completed.pass(3_600);
    completed.expect(None, &[]);

    let mut stopped = Watch::on_failure(2, 0);
    stopped.fail(1, 10);
    for desired in [0, 1, 0] {
        stopped.world.scale(desired);
        stopped.pass(600);
    }
    stopped.expect(None, &[Degraded]);
}

#[test]
fn a_slow_start_has_five_minutes_and_deletion_closes_the_outage() {
    let mut watch = Watch::new(0, |_| {});
    watch.world.scale(1);
    watch.world.settle();
    for _ in 0..6 {
        watch.expect(None, &[]);
        watch.world.wait(Duration::from_secs(60));
        watch.assess();
    }
    watch.expect(Some(OutageCause::NoHealthyTask), &[Down]);
    watch.world.machine.must_apply(Command::DeleteService(service_key("web")));
    watch.pass(10);
    watch.expect(None, &[Down, OutageClosed]);
}

#[test]
fn unclean_restarts_of_the_host_are_no_outage_of_a_service_that_returns() {
    let mut watch = Watch::on_failure(1, 2);
    watch.world.machine.must_apply(Command::RaiseLevel(berth_state::level::SUPPORTED));
    for _ in 0..4 {
        watch.world.end_with(watch.newest(), StopCode::EssentialContainerExited, host_fault::HOST_RESTARTED);
        watch.pass(120);
    }
    watch.expect(None, &[]);
}
