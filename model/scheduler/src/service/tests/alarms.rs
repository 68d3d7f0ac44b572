//! Tests alarms that fail a deployment, and alarms that are already firing when it begins.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_state::command::Command;
use berth_types::cloudwatch::evaluate::{AlarmState, Comparison, DatapointsToAlarm, TreatMissingData};
use berth_types::cloudwatch::metric::{Metric, Statistic};
use berth_types::cloudwatch::{
    Alarm, AlarmInput, AlarmStatus, Command as Change, MetricCondition, MetricInput, Transition,
};
use berth_types::core::wire::Wire;
use berth_types::ecs::service::rollout::ServiceDeploymentStatus;
use berth_types::ecs::service::settings::{Alarms, DeploymentSettings};

use super::World;

const ERRORS: &str = "errors";

impl World {
    /// Creates a service with three running tasks, and a deployment alarm that evaluates two one-minute periods and
    /// triggers a rollback.
    fn with_alarm() -> Self {
        let mut world = Self::new(3);
        let (metric, statistic) = (Metric::new("Shop", ERRORS, []), Statistic::Sum);
        let watch = MetricCondition {
            of: MetricInput::Metric { metric, statistic, unit: String::new() },
            period: Duration::from_secs(60),
            need: DatapointsToAlarm { breaching: 2, of: 2 },
            threshold: 1.0,
            comparison: Comparison::Above,
            missing: TreatMissingData::Missing,
        };
        world.change(Change::PutAlarm(Box::new(Alarm {
            name: ERRORS.to_owned(),
            spec: Wire::default(),
            subject: AlarmInput::Figures(watch),
            is_enabled: true,
            updated_at: world.machine.now,
            tags: BTreeMap::new(),
            generation: 1,
            standing: AlarmStatus::default(),
            suppressor: None,
            sealed_urls: Vec::new(),
        })));
        let alarms = Some(Alarms { names: vec![ERRORS.to_owned()], rollback: true });
        world.update(|update| update.settings = Some(DeploymentSettings { alarms, ..Default::default() }));
        world.run_until_idle();
        world
    }

    /// Runs the planner and the simulated agents for `seconds` seconds.
    fn run_for_seconds(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.settle();
            self.simulate_agents();
            self.wait(Duration::from_secs(1));
        }
        self.settle();
    }

    fn change(&mut self, change: Change) {
        self.machine.must_apply(Command::Cloudwatch(Box::new(change)));
    }

    fn set_alarm_state(&mut self, state: AlarmState) {
        let standing = AlarmStatus { state, since: Some(self.machine.now), ..AlarmStatus::default() };
        let transition = Transition { alarm: ERRORS.to_owned(), generation: 1, standing };
        self.change(Change::SetStates(vec![transition]));
    }

    fn has_event_containing(&self, text: &str) -> bool {
        self.service().events.iter().any(|event| event.message.contains(text))
    }
}

#[test]
fn an_alarm_rolls_back_a_deployment_even_after_all_tasks_run() {
    let mut world = World::with_alarm();
    world.set_alarm_state(AlarmState::Ok);
    world.run_for_seconds(1);
    let new = world.deploy(|_| {});
    world.run_for_seconds(60);
    assert_eq!(world.task_ids_of(new).len(), 3);
    assert_eq!(world.record().status, ServiceDeploymentStatus::InProgress, "its alarm needs two minutes");
    world.set_alarm_state(AlarmState::Alarm);
    world.run_for_seconds(60);
    assert!(world.has_event_containing("deployment failed: alarm detected: errors is in the state ALARM."));
    assert_eq!(world.record().status, ServiceDeploymentStatus::RollbackSuccessful);
    assert_eq!(world.task_ids_of(new).len(), 0);
}

#[test]
fn a_deployment_succeeds_if_no_alarm_fires_during_the_bake_time() {
    let mut world = World::with_alarm();
    world.set_alarm_state(AlarmState::Ok);
    world.run_for_seconds(1);
    world.deploy(|_| {});
    world.run_for_seconds(200);
    assert_eq!(world.record().status, ServiceDeploymentStatus::Successful);
}

#[test]
fn an_alarm_already_firing_is_ignored_and_an_event_reports_it() {
    let mut world = World::with_alarm();
    world.set_alarm_state(AlarmState::Alarm);
    world.run_for_seconds(1);
    world.deploy(|_| {});
    world.run_for_seconds(3);
    // The alarm clears and fires again, but stays ignored for the whole deployment.
    world.set_alarm_state(AlarmState::Ok);
    world.run_for_seconds(1);
    world.set_alarm_state(AlarmState::Alarm);
    world.run_for_seconds(60);
    assert_eq!(world.record().status, ServiceDeploymentStatus::Successful);
    assert!(
        world.has_event_containing("is ignoring its alarms: errors was in the state ALARM when it started.")
    );
}
