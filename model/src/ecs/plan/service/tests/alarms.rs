//! Tests alarms that fail a deployment, and alarms that are already firing when it begins.

use std::collections::BTreeMap;
use std::time::Duration;

use super::World;
use crate::cloudwatch::evaluate::{AlarmState, Comparison, Missing, Need};
use crate::cloudwatch::metric::{Metric, Statistic};
use crate::cloudwatch::{Alarm, Command as Change, Figures, Standing, Subject, Transition, Watch};
use crate::command::Command;
use crate::core::wire::Wire;
use crate::ecs::service::rollout::ServiceDeploymentStatus;
use crate::ecs::service::settings::{Alarms, DeploymentSettings};

const ERRORS: &str = "errors";

impl World {
    /// Creates a service with three running tasks, and a deployment alarm that evaluates two one-minute periods and
    /// triggers a rollback.
    fn with_alarm() -> Self {
        let mut world = Self::new(3);
        let (metric, statistic) = (Metric::new("Shop", ERRORS, []), Statistic::Sum);
        let watch = Watch {
            of: Figures::Metric { metric, statistic, unit: String::new() },
            period: Duration::from_secs(60),
            need: Need { breaching: 2, of: 2 },
            threshold: 1.0,
            comparison: Comparison::Above,
            missing: Missing::Missing,
        };
        world.change(Change::PutAlarm(Box::new(Alarm {
            name: ERRORS.to_owned(),
            spec: Wire::default(),
            subject: Subject::Figures(watch),
            is_enabled: true,
            updated_at: world.machine.now,
            tags: BTreeMap::new(),
            generation: 1,
            standing: Standing::default(),
            suppressor: None,
        })));
        let alarms = Some(Alarms { names: vec![ERRORS.to_owned()], rollback: true });
        world.update(|update| update.settings = Some(DeploymentSettings { alarms, ..Default::default() }));
        world.come_to_rest();
        world
    }

    /// Runs the planner and the simulated agents for `seconds` seconds.
    fn go_on(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.settle();
            self.obey();
            self.wait(Duration::from_secs(1));
        }
        self.settle();
    }

    fn change(&mut self, change: Change) {
        self.machine.must(Command::Cloudwatch(Box::new(change)));
    }

    fn ring(&mut self, state: AlarmState) {
        let standing = Standing { state, since: Some(self.machine.now), ..Standing::default() };
        let transition = Transition { alarm: ERRORS.to_owned(), generation: 1, standing };
        self.change(Change::SetStates(vec![transition]));
    }

    fn has_said(&self, text: &str) -> bool {
        self.service().events.iter().any(|event| event.message.contains(text))
    }
}

#[test]
fn an_alarm_rolls_back_a_deployment_even_after_all_tasks_run() {
    let mut world = World::with_alarm();
    world.ring(AlarmState::Ok);
    world.go_on(1);
    let new = world.deploy(|_| {});
    world.go_on(60);
    assert_eq!(world.of(new).len(), 3);
    assert_eq!(world.record().status, ServiceDeploymentStatus::InProgress, "its alarm needs two minutes");
    world.ring(AlarmState::Alarm);
    world.go_on(60);
    assert!(world.has_said("deployment failed: alarm detected: errors is in the state ALARM."));
    assert_eq!(world.record().status, ServiceDeploymentStatus::RollbackSuccessful);
    assert_eq!(world.of(new).len(), 0);
}

#[test]
fn a_deployment_succeeds_if_no_alarm_fires_during_the_bake_time() {
    let mut world = World::with_alarm();
    world.ring(AlarmState::Ok);
    world.go_on(1);
    world.deploy(|_| {});
    world.go_on(200);
    assert_eq!(world.record().status, ServiceDeploymentStatus::Successful);
}

#[test]
fn an_alarm_already_firing_is_ignored_and_an_event_reports_it() {
    let mut world = World::with_alarm();
    world.ring(AlarmState::Alarm);
    world.go_on(1);
    world.deploy(|_| {});
    world.go_on(3);
    // The alarm clears and fires again, but stays ignored for the whole deployment.
    world.ring(AlarmState::Ok);
    world.go_on(1);
    world.ring(AlarmState::Alarm);
    world.go_on(60);
    assert_eq!(world.record().status, ServiceDeploymentStatus::Successful);
    assert!(world.has_said("is ignoring its alarms: errors was in the state ALARM when it started."));
}
