//! Tests deployments that shift traffic between two target groups.

use std::time::Duration;

use berth_proto::ecs::v1 as ecs;
use berth_proto::elb::v2 as pb;
use berth_state::command::Command;
use berth_state::elbv2::view::weight;
use berth_types::core::id::DeploymentId;
use berth_types::core::wire::Wire;
use berth_types::ecs::command::{ContinueServiceDeployment, StopServiceDeployment};
use berth_types::ecs::service::rollout::{ServiceDeploymentStatus, Stage, StopKind};
use berth_types::ecs::service::settings::{DeploymentSettings, Hook, HookAction, HookTarget};
use berth_types::ecs::service::shifting::{ShiftStrategy, Steps};
use berth_types::ecs::task::Task;
use berth_types::elbv2::{
    Command as Change, Listener, LoadBalancer, TargetGroup, TaskTargetStatus, TaskTargetStatusUpdate,
};

use super::World;

const MINUTE: Duration = Duration::from_secs(60);

impl World {
    /// Creates a service of three tasks behind a load balancer. Its deployments shift traffic by `steps` and bake for a
    /// minute.
    pub(super) fn balanced(steps: Steps) -> Self {
        let mut world = Self::new(3);
        for (name, id) in [("blue", 1), ("green", 2)] {
            let group = TargetGroup { name: name.to_owned(), id, generation: 1, ..TargetGroup::default() };
            world.machine.must_apply(Command::Elb(Change::CreateGroup(Box::new(group))));
        }
        let [blue, _] = world.groups();
        let tuple = pb::TargetGroupTuple { target_group_arn: Some(blue.clone()), weight: Some(1) };
        let config = pb::ForwardConfig { target_groups: vec![tuple], ..Default::default() };
        let action =
            pb::Action { target_group_arn: Some(blue), forward_config: Some(config), ..Default::default() };
        let listener = |id, port| Listener {
            id,
            port,
            spec: Wire::new(pb::Listener {
                protocol: Some("HTTP".to_owned()),
                default_actions: vec![action.clone()],
                ..Default::default()
            }),
            ..Listener::default()
        };
        let balancer = LoadBalancer {
            name: "shop".to_owned(),
            id: 1,
            listeners: vec![listener(1, 80), listener(2, 8080)],
            generation: 1,
            ..LoadBalancer::default()
        };
        world.machine.must_apply(Command::Elb(Change::PutBalancer(Box::new(balancer))));
        world.run_until_idle();
        let settings = Some(ShiftStrategy { steps, bake: MINUTE });
        world.strategy(settings, Vec::new());
        world
    }

    fn strategy(&mut self, shifting: Option<ShiftStrategy>, hooks: Vec<Hook>) {
        let [one, other] = self.groups();
        let balancer = ecs::LoadBalancer {
            target_group_arn: Some(one),
            container_name: Some("web".to_owned()),
            container_port: Some(80),
            advanced_configuration: Some(ecs::AdvancedConfiguration {
                alternate_target_group_arn: Some(other),
                production_listener_rule: Some(self.rule(0)),
                test_listener_rule: Some(self.rule(1)),
                role_arn: None,
            }),
            ..Default::default()
        };
        let spec = self.service().spec.to_owned_message();
        self.update(|update| {
            update.settings = Some(DeploymentSettings { shifting, hooks, ..DeploymentSettings::default() });
            update.spec = Some(Wire::new(ecs::Service { load_balancers: vec![balancer], ..spec }));
        });
    }

    pub(super) fn groups(&self) -> [String; 2] {
        let arn = |name| {
            let group = self.machine.state.elb().groups().find(|group| group.name == name);
            group.map(|group| group.arn(self.machine.state.scope())).unwrap_or_default()
        };
        ["blue", "green"].map(arn)
    }

    /// Returns the ARN of a listener's default rule. Listener 0 carries production traffic, and listener 1 test
    /// traffic.
    pub(super) fn rule(&self, listener: usize) -> String {
        let balancer = self.machine.state.elb().balancers().next().expect("the load balancer was created");
        let listener = &balancer.listeners[listener];
        balancer.rule_arn(listener, listener.id, self.machine.state.scope())
    }

    /// Returns the second target group's share of production traffic and of test traffic, in thousandths.
    pub(super) fn shares(&self) -> [u32; 2] {
        let groups = self.groups();
        let of = |listener| {
            weight::share(&self.machine.state, &self.rule(listener), [&groups[0], &groups[1]])
                .expect("the rule forwards to the two target groups")
        };
        [of(0), of(1)]
    }

    fn group_of(&self, id: DeploymentId) -> String {
        let revision = &self.service().records.revisions[&id];
        revision.balancers().next().map(|(_, group)| group.to_owned()).unwrap_or_default()
    }

    /// Simulates a user who edits the production rule to send `share` thousandths of the traffic to the second target
    /// group.
    pub(super) fn set_production_share(&mut self, share: u32) {
        let groups = self.groups();
        let mut weights = weight::Weights::new(&self.machine.state);
        weights.set(&self.rule(0), [&groups[0], &groups[1]], share);
        weights.commands().into_iter().for_each(|command| drop(self.machine.must_apply(command)));
    }

    /// Simulates `seconds` seconds in which the proxies report every running task as healthy. Returns the lowest number
    /// of healthy tasks seen in the target group with most of the traffic.
    pub(super) fn serve(&mut self, seconds: u32) -> usize {
        let mut fewest = usize::MAX;
        for _ in 0..seconds {
            self.settle();
            self.simulate_agents();
            let healthy =
                |task: &&Task| task.is_running() && task.standing != Some(TaskTargetStatus::Healthy);
            let notes = self.wanted().into_iter().filter(healthy).map(|task| task.id);
            let notes: Vec<_> = notes
                .map(|task| TaskTargetStatusUpdate { task, standing: TaskTargetStatus::Healthy })
                .collect();
            if !notes.is_empty() {
                self.machine.must_apply(Command::NoteStandings(notes));
            }
            let busy = &self.groups()[usize::from(self.shares()[0] > 500)];
            let serving = self.wanted().into_iter().filter(|task| {
                task.standing == Some(TaskTargetStatus::Healthy)
                    && task.deployment().is_some_and(|id| self.group_of(id) == *busy)
            });
            fewest = fewest.min(serving.count());
            self.wait(Duration::from_secs(1));
        }
        fewest
    }

    /// Checks that clients that connect by service name get the same traffic split as clients of the load balancer.
    fn check_names(&self) {
        let Some(division) = self.service().traffic_split() else { return };
        let group = self.group_of(division.next);
        let share = if group == self.groups()[1] { self.shares()[0] } else { 1_000 - self.shares()[0] };
        assert_eq!(division.share, share, "{:?}", self.record());
    }

    fn is_done(&self) -> bool {
        self.record().status == ServiceDeploymentStatus::Successful && self.service().deployments.len() == 1
    }
}

fn hook(stages: &[Stage]) -> Hook {
    Hook {
        target_arn: String::new(),
        target: HookTarget::Pause,
        stages: stages.to_vec(),
        timeout: Duration::from_secs(86_400),
        on_timeout: HookAction::RollBack,
        details: None,
    }
}

#[test]
fn ten_deployments_alternate_target_groups_without_downtime() {
    let mut world = World::balanced(Steps::AtOnce);
    let mut groups = Vec::new();
    for round in 0..10 {
        let id = world.deploy(|_| {});
        let fewest = world.serve(120);
        assert!(world.is_done(), "round {round}: {:?} {:?}", world.record(), world.messages());
        assert!(round == 0 || fewest == 3, "round {round}: {fewest}");
        groups.push(world.group_of(id));
        let share = if groups[round] == world.groups()[1] { 1_000 } else { 0 };
        assert_eq!(world.shares(), [share; 2], "both rules lead there");
    }
    // The initial tasks had no target group. Each later deployment uses whichever of the two target groups has no
    // traffic.
    let alternate = groups.windows(2).all(|two| two[0] != two[1]);
    assert!(alternate, "{groups:?}");
}

#[test]
fn a_canary_gets_its_share_for_the_pause_and_then_all_traffic() {
    let mut world = World::balanced(Steps::Canary { share: 50, pause: 5 * MINUTE });
    world.deploy(|_| {});
    world.serve(500);
    let busy = world.shares()[0];
    world.deploy(|_| {});
    world.serve(60);
    let moved = |world: &World| world.shares()[0].abs_diff(busy);
    assert_eq!((moved(&world), world.record().stage), (50, Stage::ProductionTrafficShift));
    assert_eq!(world.wanted().len(), 6);
    // A crashed task of the old revision, which still has most of the traffic, is replaced.
    let old = world.service().deployments[1].id;
    let crashed = world.task_ids_of(old)[0];
    world.machine.end(crashed);
    world.serve(60);
    assert_eq!((world.task_ids_of(old).len(), moved(&world)), (3, 50));
    world.check_names();
    world.serve(200);
    assert_eq!((moved(&world), world.record().stage), (1_000, Stage::BakeTime));
    world.check_names();
    world.serve(70);
    assert!(world.is_done(), "{:?}", world.record());
    assert_eq!(world.wanted().len(), 3);
}

#[test]
fn a_rollback_takes_one_step_and_needs_no_new_task() {
    let mut world = World::balanced(Steps::Linear { share: 300, pause: MINUTE });
    world.deploy(|_| {});
    world.serve(400);
    let before = world.shares();
    let old: Vec<_> = world.wanted().iter().map(|task| task.id).collect();
    let new = world.deploy(|_| {});
    world.serve(100);
    assert_eq!(world.shares()[0].abs_diff(before[0]), 600);
    world.check_names();
    let stop = StopServiceDeployment {
        key: world.service().key.clone(),
        id: world.record().id,
        kind: StopKind::RollBack,
    };
    world.machine.must_apply(Command::StopServiceDeployment(stop));
    world.step();
    assert_eq!(world.shares(), before, "at once");
    world.check_names();
    assert_eq!(world.serve(30), 3);
    assert_eq!(world.record().status, ServiceDeploymentStatus::RollbackSuccessful);
    assert_eq!(world.task_ids_of(new).len(), 0);
    assert_eq!(world.wanted().iter().map(|task| task.id).collect::<Vec<_>>(), old);
}

#[test]
fn externally_changed_weights_pause_the_shift_until_restored() {
    let mut world = World::balanced(Steps::Linear { share: 500, pause: MINUTE });
    world.deploy(|_| {});
    world.serve(300);
    let busy = world.shares()[0];
    world.deploy(|_| {});
    world.serve(30);
    world.set_production_share(200);
    world.serve(120);
    assert_eq!(world.shares()[0], 200);
    let said: Vec<_> =
        world.messages().into_iter().filter(|text| text.contains("paused its traffic shift")).collect();
    assert_eq!(said.len(), 1, "{said:?}");
    assert!(said[0].contains("was set to send it 50 %, but it now receives"), "{said:?}");
    world.set_production_share(500);
    world.serve(90);
    assert!(world.is_done());
    assert_eq!(world.shares()[0].abs_diff(busy), 1_000);

    world.set_production_share(300);
    world.deploy(|_| {});
    assert_eq!(world.serve(200), 3, "the group without tasks is the free one");
    assert!(world.is_done());
    assert_eq!(world.shares()[0], busy);
}

#[test]
fn a_service_can_switch_between_rolling_and_blue_green() {
    let mut world = World::balanced(Steps::AtOnce);
    let shifting = world.service().settings.shifting;
    world.deploy(|_| {});
    world.serve(120);
    for (settings, moves) in [(None, false), (None, false), (shifting, true), (None, false), (shifting, true)]
    {
        let before = world.shares()[0];
        world.strategy(settings, Vec::new());
        world.deploy(|_| {});
        assert_eq!(world.serve(120), 3);
        assert!(world.is_done(), "{:?}", world.record());
        assert_eq!(world.shares()[0] != before, moves);
    }
}

#[test]
fn a_superseding_deployment_starts_from_the_serving_revision() {
    let mut world = World::balanced(Steps::Canary { share: 100, pause: MINUTE });
    world.deploy(|_| {});
    world.serve(200);
    let busy = world.shares()[0];
    let second = world.deploy(|_| {});
    world.serve(2);
    assert_eq!(world.shares()[0].abs_diff(busy), 100, "it has begun");
    world.deploy(|_| {});
    assert_eq!(world.serve(200), 3);
    assert!(world.is_done(), "{:?} {:?}", world.record(), world.messages());
    assert_eq!((world.task_ids_of(second).len(), world.shares()[0].abs_diff(busy)), (0, 1_000));
}

#[test]
fn hooks_pause_every_step_of_a_traffic_shift() {
    let mut world = World::balanced(Steps::Linear { share: 500, pause: Duration::ZERO });
    world.deploy(|_| {});
    world.serve(200);
    let busy = world.shares();
    let shifting = world.service().settings.shifting;
    let stages = [
        Stage::PreScaleUp,
        Stage::PostScaleUp,
        Stage::PostTestTrafficShift,
        Stage::PreProductionTrafficShift,
        Stage::PostProductionTrafficShift,
    ];
    world.strategy(shifting, vec![hook(&stages)]);
    world.deploy(|_| {});
    let mut seen = Vec::new();
    for _ in 0..6 {
        world.serve(20);
        let run = world.record().hooks.last().expect("a hook is waiting").clone();
        let moved = world.shares().map(|share| share.abs_diff(busy[0]));
        seen.push((run.stage, moved));
        let go_on = ContinueServiceDeployment {
            key: world.service().key.clone(),
            id: world.record().id,
            hook: run.id,
            action: HookAction::Continue,
        };
        world.machine.must_apply(Command::ContinueServiceDeployment(go_on));
    }
    let expected = [
        (Stage::PreScaleUp, [0, 0]),
        (Stage::PostScaleUp, [0, 0]),
        (Stage::PostTestTrafficShift, [0, 1_000]),
        (Stage::PreProductionTrafficShift, [0, 1_000]),
        (Stage::PreProductionTrafficShift, [500, 1_000]),
        (Stage::PostProductionTrafficShift, [1_000, 1_000]),
    ];
    assert_eq!(seen, expected);
    world.serve(90);
    assert!(world.is_done());
}

#[test]
fn reconcile_service_hooks_run_first_if_several_revisions_have_tasks() {
    let mut world = World::balanced(Steps::Canary { share: 100, pause: MINUTE });
    let shifting = world.service().settings.shifting;
    world.strategy(shifting, vec![hook(&[Stage::ReconcileService])]);
    world.deploy(|_| {});
    world.serve(200);
    assert!(world.is_done() && world.record().hooks.is_empty(), "there was nothing to reconcile");
    world.deploy(|_| {});
    world.serve(2);
    let third = world.deploy(|_| {});
    world.serve(20);
    let record = world.record().clone();
    assert_eq!((record.shown_stage(), record.hooks.len()), (Stage::ReconcileService, 1));
    assert_eq!(world.task_ids_of(third).len(), 0, "nothing starts before it has answered");
    let (key, id, hook) = (world.service().key.clone(), record.id, record.hooks[0].id);
    let action = HookAction::Continue;
    world.machine.must_apply(Command::ContinueServiceDeployment(ContinueServiceDeployment {
        key,
        id,
        hook,
        action,
    }));
    world.serve(200);
    assert!(world.is_done(), "{:?}", world.record());
}

#[test]
fn a_split_rule_fails_a_deployment_when_neither_group_has_tasks() {
    let mut world = World::balanced(Steps::AtOnce);
    world.set_production_share(300);
    let refused = world.deploy(|_| {});
    world.serve(30);
    assert_eq!((world.shares()[0], world.task_ids_of(refused).len(), world.wanted().len()), (300, 0, 3));
    assert!(
        world.messages().iter().any(|text| text.contains("A deployment can only start when one of them"))
    );
}
