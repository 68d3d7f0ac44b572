//! Tests of the target health planner, with proxies that report wrong results, respond slowly or run an older version.

use TargetHealth::{Draining, Healthy, Initial, Unhealthy, Unspecified};

use super::*;
use crate::command::Outcome;
use crate::ecs::task::{DesiredStatus, TaskStatus};
use crate::elbv2::plan::votes::Proxy;
use crate::elbv2::view::routes::tests::Shop;
use crate::fixture::START;

/// A test fixture with one task behind a load balancer, and proxies whose ids are numbers.
struct Scene {
    shop: Shop,
    planner: Planner,
    task: TaskId,
    level: u32,
}

impl Scene {
    fn new(proxies: usize) -> Self {
        let mut shop = Shop::new();
        let task = shop.start(0, 1);
        let mut scene = Self { shop, planner: Planner::default(), task, level: health::LEVEL };
        (0..proxies).for_each(|id| scene.hear(&id.to_string(), Unspecified));
        scene
    }

    /// Records a health report on the task from the proxy `id`, whose routing table is up to date.
    fn hear(&mut self, id: &str, health: TargetHealth) {
        let revision = self.shop.world.state.revision();
        self.hear_from(id, Proxy { host: format!("h{id}"), revision, ..Proxy::default() }, health);
    }

    fn hear_from(&mut self, id: &str, proxy: Proxy, health: TargetHealth) {
        let (target_group, address) = (self.shop.group.clone(), "10.0.1.1:8080".to_owned());
        let target =
            wire::TargetReport { target_group, address, health: health.into(), detail: String::new() };
        self.planner.votes.hear(id, proxy, &[target], false);
    }

    fn settle_at(&mut self, now: Timestamp) -> Option<Standing> {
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

    fn settle(&mut self) -> Option<Standing> {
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
        ["0", "1", "2"].into_iter().for_each(|id| scene.hear(id, Healthy));
        assert_eq!(scene.settle(), Some(Standing::Healthy));
        scene.shop.stop(scene.task);
        assert_eq!(scene.settle(), Some(Standing::Healthy));
        scene
    }
}

#[test]
fn a_proxy_that_reaches_no_task_does_not_block_a_deployment() {
    for (proxies, blind) in [(2, Initial), (2, Unhealthy), (3, Initial), (3, Unhealthy), (20, Unhealthy)] {
        let mut scene = Scene::new(proxies);
        assert_eq!(scene.settle(), None);
        let checkers = scene.checkers();
        assert_eq!(checkers.len(), proxies.min(3));
        scene.hear(&checkers[0], blind);
        assert_eq!(scene.settle(), None, "one failure is no majority");
        checkers[1..].iter().for_each(|id| scene.hear(id, Healthy));
        assert_eq!(scene.settle(), Some(Standing::Healthy));
        checkers.iter().for_each(|id| scene.hear(id, Unhealthy));
        assert_eq!(scene.settle(), Some(Standing::Unhealthy));
    }
}

#[test]
fn only_checkers_vote_and_verdicts_survive_checker_and_leader_changes() {
    let mut scene = Scene::new(20);
    scene.settle();
    let checkers = scene.checkers();
    let others: Vec<String> = (0..20).map(|id| id.to_string()).filter(|id| !checkers.contains(id)).collect();
    others.iter().for_each(|id| scene.hear(id, Healthy));
    assert_eq!(scene.settle(), None);
    checkers.iter().for_each(|id| scene.hear(id, Healthy));
    assert_eq!(scene.settle(), Some(Standing::Healthy));
    scene.planner = Planner::default();
    others.iter().for_each(|id| scene.hear(id, Initial));
    assert_eq!(scene.settle(), Some(Standing::Healthy));
    assert!(scene.checkers().iter().all(|id| others.contains(id)));
    assert_eq!(scene.planner.summary("")[0].health(), Healthy);
}

#[test]
fn a_verdict_does_not_apply_to_the_next_task_with_the_address() {
    let mut scene = Scene::new(1);
    scene.hear("0", Healthy);
    scene.settle();
    let health = scene.shop.world.state.elb().health("web").unwrap();
    let verdict = |task| health.verdict("10.0.1.1:8080".parse().unwrap(), Some(task));
    assert!(verdict(scene.task).is_some() && verdict(TaskId::new(99)).is_none());
}

#[test]
fn an_older_proxy_has_to_finish_its_own_first_check() {
    for level in [health::LEVEL - 1, health::LEVEL] {
        let mut scene = Scene { level, ..Scene::new(2) };
        let old = Proxy { has_whole_tables: true, ..Proxy::default() };
        ["0", "1"].into_iter().for_each(|id| scene.hear(id, Healthy));
        scene.hear_from("old", old.clone(), Initial);
        assert_eq!(scene.settle(), None);
        scene.hear_from("old", old.clone(), Unhealthy);
        assert_eq!(scene.settle(), Some(Standing::Healthy));
        scene.shop.stop(scene.task);
        scene.settle();
        ["0", "1"].into_iter().for_each(|id| scene.hear(id, Unspecified));
        assert_eq!(scene.settle(), Some(Standing::Healthy), "the older proxy still lists it");
        scene.hear_from("old", old, Unspecified);
        assert_eq!(scene.settle(), Some(Standing::Released));
    }
}

#[test]
fn a_task_stops_once_every_proxy_has_dropped_it_and_finished_its_requests() {
    let mut scene = Scene::draining();
    assert_eq!(
        (scene.task().told(), scene.task().shown_status()),
        (DesiredStatus::Running, TaskStatus::Deactivating)
    );
    scene.hear("0", Unspecified);
    scene.hear("1", Unspecified);
    scene.hear_from("2", Proxy { revision: 1, ..Proxy::default() }, Unspecified);
    assert_eq!(scene.settle(), Some(Standing::Healthy), "one has an older table");
    scene.hear("2", Draining);
    assert_eq!(scene.settle(), Some(Standing::Healthy), "one has a request there");
    scene.hear("2", Unspecified);
    scene.planner.votes.expect("3");
    assert_eq!(scene.settle(), Some(Standing::Healthy), "one is live and has not reported");
    scene.planner.votes.forget("3");
    assert_eq!(scene.settle(), Some(Standing::Released));
    let late = vec![StandingNote { task: scene.task, standing: Standing::Healthy }];
    assert_eq!(scene.shop.world.apply(Command::NoteStandings(late)), Outcome::Unchanged);
    assert_eq!(scene.task().told(), DesiredStatus::Stopped);
    assert!(scene.shop.world.state.elb().health("web").unwrap().verdicts.is_empty());
}

#[test]
fn a_proxy_that_never_acknowledges_delays_a_task_by_the_deregistration_delay() {
    let mut scene = Scene::draining();
    assert_eq!(scene.settle_at(START.plus(Duration::from_secs(299))), Some(Standing::Healthy));
    assert_eq!(scene.settle_at(START.plus(Duration::from_secs(300))), Some(Standing::Released));
}

#[test]
fn a_task_is_healthy_when_no_proxy_will_check_it() {
    assert_eq!(Scene::new(0).settle(), Some(Standing::Healthy));
    let mut scene = Scene::new(1);
    assert_eq!(scene.settle(), None);
    scene.shop.world.apply(Command::Elb(elbv2::Command::DeleteBalancer("web".into())));
    assert_eq!(scene.settle(), Some(Standing::Healthy));
    let mut scene = Scene::new(1);
    assert_eq!(scene.settle(), None);
    scene.planner.votes.forget("0");
    assert_eq!(scene.settle(), Some(Standing::Healthy));
}

#[test]
fn an_idle_round_inspects_nothing() {
    let mut scene = Scene::new(1);
    scene.hear("0", Healthy);
    scene.settle();
    scene.shop.world.cluster("unrelated");
    assert_eq!(scene.planner.due(&scene.shop.world.state, scene.level), Default::default());
}
