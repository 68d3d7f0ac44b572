//! Tests of the target health planner, with proxies that report wrong results, respond slowly or run an older version.

use std::time::Duration;

use TargetHealth::{Draining, Healthy, Initial, Unhealthy, Unspecified};
use berth_planners::elbv2::target_health::*;
use berth_planners::elbv2::votes::Proxy;
use berth_proto::traffic::v1 as wire;
use berth_state::command::Command;
use berth_state::command::Outcome;
use berth_state::fixture::START;
use berth_types::core::id::TaskId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::trial::BakePolicy;
use berth_types::ecs::task::{DesiredStatus, TaskStatus};
use berth_types::ecs::task::{Scheduling, Task};
use berth_types::elbv2;
use berth_types::elbv2::TaskTargetStatus;
use berth_types::elbv2::TaskTargetStatusUpdate;
use berth_types::elbv2::health;
use berth_types::project::PLANNED_STOP_LEVEL;
use wire::TargetHealth;

use crate::elbv2::tests::routes::Shop;

/// A test fixture with one task behind a load balancer, and proxies whose ids are numbers.
struct Fixture {
    shop: Shop,
    planner: Planner,
    task: TaskId,
    level: u32,
}

impl Fixture {
    fn new(proxies: usize) -> Self {
        let mut shop = Shop::new();
        let task = shop.start(0, 1);
        let mut scene = Self { shop, planner: Planner::default(), task, level: health::LEVEL };
        (0..proxies).for_each(|id| scene.report(&id.to_string(), Unspecified));
        scene
    }

    /// Records a health report on the task from the proxy `id`, whose routing table is up to date.
    fn report(&mut self, id: &str, health: TargetHealth) {
        let revision = self.shop.world.state.revision();
        self.report_from(id, Proxy { host: format!("h{id}"), revision, ..Proxy::default() }, health);
    }

    fn report_from(&mut self, id: &str, proxy: Proxy, health: TargetHealth) {
        let (target_group, address) = (self.shop.group.clone(), "10.0.1.1:8080".to_owned());
        let target =
            wire::TargetReport { target_group, address, health: health.into(), detail: String::new() };
        self.planner.votes.record_report(id, proxy, &[target], false);
    }

    fn settle_at(&mut self, now: Timestamp) -> Option<TaskTargetStatus> {
        for _ in 0..5 {
            let plan = self.planner.plan(&self.shop.world.state, self.level, now);
            if plan.commands.is_empty() {
                return self.task().standing;
            }
            for command in plan.commands {
                assert!(command.level() <= self.level);
                assert_eq!(self.shop.world.apply(command), Outcome::Applied);
            }
        }
        panic!("the planner does not come to rest");
    }

    fn settle(&mut self) -> Option<TaskTargetStatus> {
        self.settle_at(START)
    }

    fn task(&self) -> &Task {
        self.shop.world.state.task(self.task).expect("started")
    }

    fn checkers(&self) -> Vec<String> {
        self.shop.world.state.elb().health("web").expect("assigned").checkers.clone()
    }

    /// Returns a fixture whose task became healthy and was then asked to stop.
    fn draining() -> Self {
        let mut scene = Self::new(3);
        ["0", "1", "2"].into_iter().for_each(|id| scene.report(id, Healthy));
        assert_eq!(scene.settle(), Some(TaskTargetStatus::Healthy));
        scene.shop.stop(scene.task);
        assert_eq!(scene.settle(), Some(TaskTargetStatus::Healthy));
        scene
    }

    /// Returns a fixture with one proxy, in which the only task of a project must exit before the next, and is stopped.
    fn stopping_first(feature_level: u32) -> Self {
        let mut shop = Shop::with_bake_policy(Some(BakePolicy::default()));
        shop.world.apply(Command::RaiseLevel(feature_level));
        let task = shop.start_with(0, 1, Scheduling { is_fenced: true, ..Scheduling::default() });
        let mut scene = Self { shop, planner: Planner::default(), task, level: feature_level };
        scene.report("0", Healthy);
        assert_eq!(scene.settle(), Some(TaskTargetStatus::Healthy));
        scene.shop.stop(task);
        scene
    }
}

#[test]
fn a_proxy_that_reaches_no_task_does_not_block_a_deployment() {
    for (proxies, blind) in [(2, Initial), (2, Unhealthy), (3, Initial), (3, Unhealthy), (20, Unhealthy)] {
        let mut scene = Fixture::new(proxies);
        assert_eq!(scene.settle(), None);
        let checkers = scene.checkers();
        assert_eq!(checkers.len(), proxies.min(3));
        scene.report(&checkers[0], blind);
        assert_eq!(scene.settle(), None, "one failure is no majority");
        checkers[1..].iter().for_each(|id| scene.report(id, Healthy));
        assert_eq!(scene.settle(), Some(TaskTargetStatus::Healthy));
        checkers.iter().for_each(|id| scene.report(id, Unhealthy));
        assert_eq!(scene.settle(), Some(TaskTargetStatus::Unhealthy));
    }
}

#[test]
fn only_checkers_vote_and_verdicts_survive_checker_and_leader_changes() {
    let mut scene = Fixture::new(20);
    scene.settle();
    let checkers = scene.checkers();
    let others: Vec<String> = (0..20).map(|id| id.to_string()).filter(|id| !checkers.contains(id)).collect();
    others.iter().for_each(|id| scene.report(id, Healthy));
    assert_eq!(scene.settle(), None);
    checkers.iter().for_each(|id| scene.report(id, Healthy));
    assert_eq!(scene.settle(), Some(TaskTargetStatus::Healthy));
    scene.planner = Planner::default();
    others.iter().for_each(|id| scene.report(id, Initial));
    assert_eq!(scene.settle(), Some(TaskTargetStatus::Healthy));
    assert!(scene.checkers().iter().all(|id| others.contains(id)));
    assert_eq!(scene.planner.summary("")[0].health(), Healthy);
}

#[test]
fn a_verdict_does_not_apply_to_the_next_task_with_the_address() {
    let mut scene = Fixture::new(1);
    scene.report("0", Healthy);
    scene.settle();
    let health = scene.shop.world.state.elb().health("web").unwrap();
    let verdict = |task| health.verdict("10.0.1.1:8080".parse().unwrap(), Some(task));
    assert!(verdict(scene.task).is_some() && verdict(TaskId::new(99)).is_none());
}

#[test]
fn an_older_proxy_has_to_finish_its_own_first_check() {
    for level in [health::LEVEL - 1, health::LEVEL] {
        let mut scene = Fixture { level, ..Fixture::new(2) };
        let old = Proxy { has_full_tables: true, ..Proxy::default() };
        ["0", "1"].into_iter().for_each(|id| scene.report(id, Healthy));
        scene.report_from("old", old.clone(), Initial);
        assert_eq!(scene.settle(), None);
        scene.report_from("old", old.clone(), Unhealthy);
        assert_eq!(scene.settle(), Some(TaskTargetStatus::Healthy));
        scene.shop.stop(scene.task);
        scene.settle();
        ["0", "1"].into_iter().for_each(|id| scene.report(id, Unspecified));
        assert_eq!(scene.settle(), Some(TaskTargetStatus::Healthy), "the older proxy still lists it");
        scene.report_from("old", old, Unspecified);
        assert_eq!(scene.settle(), Some(TaskTargetStatus::Released));
    }
}

#[test]
fn a_task_stops_once_every_proxy_has_dropped_it_and_finished_its_requests() {
    let mut scene = Fixture::draining();
    assert_eq!(
        (scene.task().desired_for_agent(), scene.task().shown_status()),
        (DesiredStatus::Running, TaskStatus::Deactivating)
    );
    scene.report("0", Unspecified);
    scene.report("1", Unspecified);
    scene.report_from("2", Proxy { revision: 1, ..Proxy::default() }, Unspecified);
    assert_eq!(scene.settle(), Some(TaskTargetStatus::Healthy), "one has an older table");
    scene.report("2", Draining);
    assert_eq!(scene.settle(), Some(TaskTargetStatus::Healthy), "one has a request there");
    scene.report("2", Unspecified);
    scene.planner.votes.add_live_proxy("3");
    assert_eq!(scene.settle(), Some(TaskTargetStatus::Healthy), "one is live and has not reported");
    scene.planner.votes.remove_proxy("3");
    assert_eq!(scene.settle(), Some(TaskTargetStatus::Released));
    let late = vec![TaskTargetStatusUpdate { task: scene.task, standing: TaskTargetStatus::Healthy }];
    assert_eq!(scene.shop.world.apply(Command::NoteStandings(late)), Outcome::Unchanged);
    assert_eq!(scene.task().desired_for_agent(), DesiredStatus::Stopped);
    assert!(scene.shop.world.state.elb().health("web").unwrap().verdicts.is_empty());
}

#[test]
fn a_proxy_that_never_acknowledges_delays_a_task_by_the_deregistration_delay() {
    let mut scene = Fixture::draining();
    assert_eq!(scene.settle_at(START.plus(Duration::from_secs(299))), Some(TaskTargetStatus::Healthy));
    assert_eq!(scene.settle_at(START.plus(Duration::from_secs(300))), Some(TaskTargetStatus::Released));
}

#[test]
fn a_task_is_healthy_when_no_proxy_will_check_it() {
    assert_eq!(Fixture::new(0).settle(), Some(TaskTargetStatus::Healthy));
    let mut scene = Fixture::new(1);
    assert_eq!(scene.settle(), None);
    scene.shop.world.apply(Command::Elb(elbv2::Command::DeleteBalancer("web".into())));
    assert_eq!(scene.settle(), Some(TaskTargetStatus::Healthy));
    let mut scene = Fixture::new(1);
    assert_eq!(scene.settle(), None);
    scene.planner.votes.remove_proxy("0");
    assert_eq!(scene.settle(), Some(TaskTargetStatus::Healthy));
}

#[test]
fn an_idle_round_inspects_nothing() {
    let mut scene = Fixture::new(1);
    scene.report("0", Healthy);
    scene.settle();
    scene.shop.world.cluster("unrelated");
    assert_eq!(scene.planner.due(&scene.shop.world.state, scene.level), Default::default());
}

#[test]
fn a_task_that_stops_first_finishes_its_requests_but_not_for_long() {
    let mut scene = Fixture::stopping_first(PLANNED_STOP_LEVEL);
    assert_eq!(scene.settle(), Some(TaskTargetStatus::Healthy), "the proxy has an older table");
    assert_eq!(scene.task().desired_for_agent(), DesiredStatus::Running);
    scene.report("0", Unspecified);
    assert_eq!(scene.settle(), Some(TaskTargetStatus::Released));

    let mut scene = Fixture::stopping_first(PLANNED_STOP_LEVEL);
    scene.settle();
    scene.report("0", Draining);
    assert_eq!(scene.settle_at(START.plus(BRIEF_CONNECTION_DRAIN)), Some(TaskTargetStatus::Healthy));
    assert_eq!(scene.settle_at(START.plus(BRIEF_DRAIN)), Some(TaskTargetStatus::Released));

    let scene = Fixture::stopping_first(PLANNED_STOP_LEVEL - 1);
    assert_eq!(scene.task().desired_for_agent(), DesiredStatus::Stopped);
}
