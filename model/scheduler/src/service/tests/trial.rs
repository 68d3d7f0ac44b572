//! Tests of the trial of a project's new version, and of the tasks that stand in for a failed deployment.

use berth_planners::ecs::diagnosis;
use berth_types::ecs::diagnosis::{Cause, Evidence};
use berth_types::ecs::service::Rollout;
use berth_types::ecs::service::trial::{BakePolicy, Outcome};
use berth_types::ecs::task::{ContainerObservation, ContainerStatus, Health, Stop, StopCode};
use berth_types::project::{self, Edit};

use super::*;

const MINUTE: u64 = 60;

/// What the containers of one revision do.
#[derive(Clone, Copy)]
enum App {
    Runs,
    Exits {
        after: u64,
        code: i32,
    },
    /// Fails its health check until it has run this long. Until then, nothing listens.
    Starts {
        after: u64,
    },
    CannotBePulled,
    /// Exits at once, and its host finds the volumes unchanged.
    ExitsWithoutWriting,
}

impl World {
    /// Creates a service of a project, whose first version runs.
    fn of_project(desired: u32, rolls_back: bool) -> Self {
        let mut world = Self::new(desired);
        world.machine.must_apply(Command::RaiseLevel(berth_state::level::SUPPORTED));
        world.run_until_idle();
        let project = project::Key { cluster: service_key("web").cluster, name: "shop".to_owned() };
        let release = Box::new(project::Release { number: 1, ..Default::default() });
        let policy = BakePolicy { bake_time: Duration::from_secs(MINUTE), rolls_back };
        let edits = vec![Edit::Judge { service: "web".to_owned(), policy }];
        for command in [
            project::Command::Begin { project: project.clone(), sealed_key: Vec::new(), release },
            project::Command::Edit { project, release: 1, edits },
        ] {
            world.machine.must_apply(Command::Project(Box::new(command)));
        }
        world
    }

    /// Lets seconds pass, in which the containers of each revision do what `apps` says, starting with the first.
    fn play(&mut self, seconds: u64, apps: &[App]) {
        for _ in 0..seconds {
            self.settle();
            let app_of = |task: &Task| (task.id, apps[task.definition.revision as usize - 1]);
            let reachable = self.wanted().into_iter().filter(|task| self.machine.state.is_reachable(task));
            for (id, app) in Vec::from_iter(reachable.map(app_of)) {
                self.behave(id, app);
            }
            self.simulate_agents();
            self.wait(Duration::from_secs(1));
        }
        self.settle();
    }

    fn behave(&mut self, id: TaskId, app: App) {
        let now = self.machine.now;
        let age = self.task(id).observed.started_at.map(|at| now.since(at).as_secs());
        let stop = |code, reason: &str| Some(Stop { code, reason: reason.into(), at: now });
        match app {
            App::Exits { after, code } if age >= Some(after) => self.machine.observe(id, |seen| {
                seen.containers = vec![container(Some(code), Health::Unknown, None)];
                seen.stop = stop(StopCode::EssentialContainerExited, "Essential container in task exited");
                seen.last_status = TaskStatus::Stopped;
                seen.stopped_at = Some(now);
            }),
            App::ExitsWithoutWriting if age.is_some() => self.machine.observe(id, |seen| {
                let evidence = Evidence { left_volumes_unchanged: true, ..Evidence::default() };
                seen.containers = vec![container(Some(1), Health::Unknown, Some(evidence))];
                seen.stop = stop(StopCode::EssentialContainerExited, "Essential container in task exited");
                seen.last_status = TaskStatus::Stopped;
                seen.stopped_at = Some(now);
            }),
            App::CannotBePulled => self.machine.observe(id, |seen| {
                seen.stop = stop(StopCode::TaskFailedToStart, "CannotPullContainerError: not found");
                seen.last_status = TaskStatus::Stopped;
            }),
            App::Starts { after } if age == Some(5) || age == Some(after) => {
                self.machine.observe(id, |seen| {
                    let is_up = age == Some(after);
                    seen.health = if is_up { Health::Healthy } else { Health::Unhealthy };
                    let evidence =
                        (!is_up).then(|| Evidence { listeners: Some(Vec::new()), ..Evidence::default() });
                    seen.containers = vec![container(None, seen.health, evidence)];
                })
            }
            App::Runs | App::Exits { .. } | App::ExitsWithoutWriting | App::Starts { .. } => {}
        }
    }

    /// Deploys a revision with a port and a health check, and with the grace period of Compose.
    fn deploy_checked(&mut self) {
        let mut spec = self.service().spec.to_owned_message();
        spec.health_check_grace_period_seconds = Some(berth_proto::convention::COMPOSE_GRACE_PERIOD_SECONDS);
        self.update(|update| update.spec = Some(berth_types::core::wire::Wire::new(spec)));
        self.deploy(|next| {
            let mut message = next.definition.to_owned_message();
            message.container_definitions = vec![berth_proto::ecs::v1::ContainerDefinition {
                name: Some("app".to_owned()),
                port_mappings: vec![berth_proto::ecs::v1::PortMapping {
                    container_port: Some(80),
                    ..Default::default()
                }],
                ..Default::default()
            }];
            next.definition = berth_types::core::wire::Wire::new(message);
            next.facts.containers[0].health_check = true;
        });
    }

    /// Returns the revisions of the tasks that run and can be reached.
    fn serving(&self) -> Vec<u32> {
        let running = self.wanted().into_iter().filter(|task| self.machine.state.gets_requests(task));
        let mut revisions = Vec::from_iter(running.map(|task| task.definition.revision));
        revisions.sort_unstable();
        revisions
    }

    fn outcome(&self) -> Option<&'static str> {
        self.service().verdict().map(|verdict| verdict.outcome.name())
    }
}

fn container(exit_code: Option<i32>, health: Health, evidence: Option<Evidence>) -> ContainerObservation {
    ContainerObservation {
        name: "app".to_owned(),
        runtime_id: String::new(),
        image_digest: String::new(),
        last_status: if exit_code.is_some() { ContainerStatus::Stopped } else { ContainerStatus::Running },
        exit_code,
        reason: String::new(),
        bindings: Vec::new(),
        health,
        last_log_lines: Vec::new(),
        evidence: evidence.map(Box::new),
    }
}

#[test]
fn no_good_task_is_stopped_for_a_version_that_exits_within_ten_seconds() {
    for after in [0, 6, 10] {
        let mut world = World::of_project(2, true);
        let good = Vec::from_iter(world.wanted().iter().map(|task| task.id));
        world.deploy(|_| {});
        world.play(MINUTE, &[App::Runs, App::Exits { after, code: 3 }]);
        assert_eq!(Vec::from_iter(world.wanted().iter().map(|task| task.id)), good, "after {after} s");
        let verdict = world.service().verdict().unwrap();
        assert_eq!(verdict.diagnosis.cause, Cause::Exited { code: 3 });
        assert!(matches!(&verdict.outcome, Outcome::RolledBack(to) if to.revision == 1));
    }
}

#[test]
fn a_version_that_keeps_crashing_in_its_bake_time_is_rolled_back_and_is_no_longer_a_good_one() {
    let (mut world, apps) = (World::of_project(1, true), [App::Runs, App::Exits { after: 50, code: 1 }]);
    let bad = world.deploy(|_| {});
    world.play(40, &apps);
    assert_eq!((world.serving(), world.service().steady), (vec![2], true));
    world.play(80, &apps);
    assert_eq!((world.serving(), world.outcome()), (vec![1], Some("ROLLED_BACK")));
    assert!(world.service().records.deployments.iter().all(|record| record.reached() != Some(bad)));
    world.wait(Duration::from_hours(1));
    world.settle();
    assert_eq!(diagnosis::of_service(&world.machine.state, world.service()), None);
}

#[test]
fn one_crash_and_clean_exits_prove_nothing() {
    let mut world = World::of_project(1, true);
    world.deploy(|_| {});
    world.play(31, &[App::Runs, App::Exits { after: 25, code: 1 }]);
    world.play(2 * MINUTE, &[App::Runs, App::Runs]);
    assert_eq!((world.serving(), &world.service().records.trial), (vec![2], &None));
    world.deploy(|_| {});
    world.play(2 * MINUTE, &[App::Runs, App::Runs, App::Exits { after: 10, code: 0 }]);
    let primary = world.service().primary().unwrap();
    assert_eq!((primary.rollout, primary.crashes), (Rollout::Completed, 0));
    assert_eq!((primary.task_definition.revision, &world.service().records.trial), (3, &None));
}

#[test]
fn a_version_that_crashes_as_often_as_its_predecessor_stays() {
    let (mut world, apps) = (World::of_project(1, true), [App::Exits { after: 30, code: 1 }; 2]);
    world.play(100, &apps);
    world.deploy(|_| {});
    world.play(4 * MINUTE, &apps);
    assert_eq!((world.service().task_definition.revision, &world.service().records.trial), (2, &None));
}

#[test]
fn a_start_of_three_minutes_deploys_and_one_that_never_ends_does_not() {
    for (after, serving, outcome) in [(3 * MINUTE, 2, None), (60 * MINUTE, 1, Some("ROLLED_BACK"))] {
        let mut world = World::of_project(1, true);
        world.deploy_checked();
        world.play(5 * MINUTE, &[App::Runs, App::Starts { after }]);
        assert_eq!((world.serving(), world.outcome()), (vec![serving], outcome));
    }
}

#[test]
fn a_version_stays_if_the_file_says_so_or_if_it_has_started_on_a_volume() {
    let apps = [App::Runs, App::Exits { after: 20, code: 1 }];
    let mut world = World::of_project(1, false);
    world.deploy(|_| {});
    world.play(MINUTE, &apps);
    assert_eq!((world.service().task_definition.revision, world.outcome()), (2, Some("KEPT_BY_SETTING")));

    for (app, outcome) in [
        (apps[1], "KEPT_FOR_VOLUME"),
        (App::CannotBePulled, "ROLLED_BACK"),
        (App::ExitsWithoutWriting, "ROLLED_BACK"),
    ] {
        let mut world = World::of_project(1, true);
        world.deploy(add_volume);
        world.play(2 * MINUTE, &[App::Runs, app]);
        assert_eq!(world.outcome(), Some(outcome));
    }
}

#[test]
fn one_task_that_may_have_written_keeps_a_version_whose_later_tasks_wrote_nothing() {
    let mut world = World::of_project(1, true);
    world.deploy(add_volume);
    while !world.machine.state.tasks().any(|task| task.definition.revision == 2 && task.is_stopped()) {
        world.play(1, &[App::Runs, App::Exits { after: 0, code: 1 }]);
    }
    world.play(2 * MINUTE, &[App::Runs, App::ExitsWithoutWriting]);
    assert_eq!(world.outcome(), Some("KEPT_FOR_VOLUME"));
}

#[test]
fn a_service_that_shares_its_volume_keeps_its_old_task_and_returns_to_it() {
    let mut world = World::of_project(1, true);
    let mut settings = world.service().settings.clone();
    settings.shares_volumes = true;
    world.update(|update| update.settings = Some(settings));
    world.deploy(add_volume);
    world.play(2 * MINUTE, &[App::Runs, App::Runs]);

    world.deploy(add_volume);
    for _ in 0..MINUTE {
        world.play(1, &[App::Runs, App::Runs, App::Exits { after: 3, code: 1 }]);
        assert!(world.serving().contains(&2), "{:?}", world.serving());
    }
    assert_eq!(world.outcome(), Some("ROLLED_BACK"));

    // This version crashes only once the old task is gone.
    world.deploy(add_volume);
    world.play(3 * MINUTE, &[App::Runs, App::Runs, App::Runs, App::Exits { after: 20, code: 1 }]);
    assert_eq!(world.serving(), [2]);
}

fn add_volume(definition: &mut berth_types::ecs::task_definition::TaskDefinition) {
    let source = berth_types::volume::Source::Docker("data".to_owned());
    definition.facts.volumes =
        vec![berth_types::volume::Claim { name: "data".to_owned(), source, is_writable: true }];
}

#[test]
fn a_crash_that_was_overcome_is_not_blamed_for_a_later_wait() {
    let mut world = World::new(1);
    world.run_until_idle();
    world.play(1, &[App::Exits { after: 0, code: 137 }]);
    world.play(10, &[App::Runs]);
    world.update(|update| update.desired_count = Some(2));
    world.settle();
    assert!(!world.service().steady);
    assert_eq!(diagnosis::of_service(&world.machine.state, world.service()), None);
}

#[test]
fn a_crash_does_not_count_while_another_service_of_the_project_is_starting() {
    let mut world = World::of_project(1, true);
    let definition = world.service().task_definition.clone();
    // Nothing plans this service, so it has no task.
    world.machine.create(&berth_types::fixture::service("db", 1, &definition));
    world.deploy(|_| {});
    let edits = vec![
        Edit::Definitions([("db".to_owned(), definition)].into()),
        Edit::Judge { service: "web".to_owned(), policy: world.service().records.bake_policy.unwrap() },
    ];
    let project = project::Key { cluster: service_key("web").cluster, name: "shop".to_owned() };
    world.machine.must_apply(Command::Project(Box::new(project::Command::Edit {
        project,
        release: 1,
        edits,
    })));
    world.play(MINUTE, &[App::Runs, App::Exits { after: 0, code: 1 }]);
    assert_eq!(world.outcome(), None);
    world.play(3 * MINUTE, &[App::Runs, App::Runs]);
    assert_eq!((world.serving(), world.outcome()), (vec![2], None));
}

#[test]
fn a_service_outside_a_project_is_not_judged() {
    let mut world = World::new(1);
    world.run_until_idle();
    world.deploy(|_| {});
    world.play(8, &[App::Runs, App::Runs]);
    assert_eq!((world.serving(), &world.service().records.trial), (vec![2], &None));
}

#[test]
fn the_tasks_of_a_lost_host_come_from_the_last_version_that_worked() {
    for bad in [App::CannotBePulled, App::Exits { after: 0, code: 1 }] {
        let (mut world, apps) = (World::new(2), [App::Runs, bad]);
        world.run_until_idle();
        world.deploy(|_| {});
        world.play(30, &apps);
        let old = world.wanted().into_iter().find(|task| task.definition.revision == 1).unwrap().instance;
        world.machine.must_apply(Command::SetInstanceConnected { id: old, connected: false });
        world.play(10, &apps);
        assert_eq!(world.serving().iter().filter(|revision| **revision == 1).count(), 2);
        world.deploy(|_| {});
        world.play(20, &[App::Runs, bad, App::Runs]);
        assert_eq!(world.serving(), [3, 3]);
    }
}
