//! Tests that listener rules keep pointing at a service's tasks through strategy changes, rollbacks and manual edits.

use std::time::Duration;

use berth_proto::ecs::v1 as ecs;
use berth_proto::elb::v2 as pb;
use berth_state::command::Command;
use berth_types::core::id::Ids;
use berth_types::core::wire::Wire;
use berth_types::ecs::command::StopServiceDeployment;
use berth_types::ecs::service::rollout::{ServiceDeploymentStatus, Stage, StopKind};
use berth_types::ecs::service::settings::DeploymentSettings;
use berth_types::ecs::service::shifting::{ShiftStrategy, Steps};
use berth_types::elbv2::{self, Listener, Rule, Target, TargetGroup, TaskTargetStatus};
use berth_validation::Admission;
use berth_validation::ecs::{service, service_deployment};
use proptest::prelude::*;

use super::World;

const PAUSE: Duration = Duration::from_secs(4);
const CANARY: Steps = Steps::Canary { share: 300, pause: PAUSE };
/// The simulated time in which any deployment in these tests finishes.
const SETTLE_SECONDS: u32 = 30;

#[derive(Clone, Copy, Debug)]
enum Action {
    /// Starts a deployment of the service with both of its target groups. `None` selects the ROLLING strategy.
    Deploy(Option<Steps>),
    /// Starts a rolling deployment with only the target group at this index.
    Single(usize),
    Stop(StopKind),
    RollBack,
    /// Sets the default rule of the listener with this id, creating the listener if necessary. The weights are for
    /// blue, green and an unrelated target group.
    Listen(u16, [i32; 3]),
    /// Sets the first listener's rule with this priority. The weights are for blue, green and an unrelated target
    /// group.
    Rule(u32, [i32; 3]),
    DeleteListener(u16),
    Crash,
    Scale(u32),
}

impl World {
    /// Creates a service with rolling deployments in the blue target group, to which two listeners forward.
    pub(super) fn exposed() -> Self {
        let mut world = Self::balanced(Steps::AtOnce);
        let group = TargetGroup { name: "unrelated".to_owned(), id: 3, ..TargetGroup::default() };
        world.machine.must_apply(Command::Elb(elbv2::Command::CreateGroup(Box::new(group))));
        world.act(Action::Single(0));
        world.serve(SETTLE_SECONDS);
        world
    }

    fn admission(&mut self) -> Admission {
        Admission {
            now: self.machine.now,
            ids: Ids::from_seed(self.ids.number()),
            principal: String::new(),
            traceparent: None,
            pool: Default::default(),
            domain: String::new(),
            has_issuer: false,
            installation: std::sync::Arc::default(),
        }
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Deploy(steps) => {
                let advanced = ecs::AdvancedConfiguration {
                    alternate_target_group_arn: Some(self.groups()[1].clone()),
                    production_listener_rule: Some(self.rule(0)),
                    ..Default::default()
                };
                self.deploy_behind(0, Some(advanced), steps);
            }
            Action::Single(group) => self.deploy_behind(group, None, None),
            Action::Stop(kind) => {
                let (key, id) = (self.service().key.clone(), self.record().id);
                self.machine.must_apply(Command::StopServiceDeployment(StopServiceDeployment {
                    key,
                    id,
                    kind,
                }));
            }
            Action::RollBack => {
                let (mut admission, cluster) = (self.admission(), self.service().key.cluster.to_string());
                let accepted = service_deployment::roll_back(
                    Some(&cluster),
                    Some("web"),
                    None,
                    &self.machine.state,
                    &mut admission,
                );
                self.machine.must_apply(accepted.expect("an earlier revision exists").1);
            }
            Action::Listen(id, weights) => {
                let default_actions = self.forward(weights);
                let spec = Wire::new(pb::Listener { default_actions, ..Default::default() });
                self.edit(|listeners| match listeners.iter_mut().find(|one| one.id == u64::from(id)) {
                    Some(listener) => listener.spec = spec,
                    None => listeners.push(Listener { id: id.into(), port: id, spec, ..Listener::default() }),
                });
            }
            Action::Rule(priority, weights) => {
                let spec = Wire::new(pb::Rule { actions: self.forward(weights), ..Default::default() });
                let rule = Rule { id: 100 + u64::from(priority), spec, ..Rule::default() };
                self.edit(|listeners| drop(listeners[0].rules.insert(priority, rule)));
            }
            Action::DeleteListener(id) => self.edit(|all| all.retain(|one| one.id != u64::from(id))),
            Action::Crash => {
                if let Some(task) = self.wanted().first().map(|task| task.id) {
                    self.machine.end(task);
                }
            }
            Action::Scale(count) => self.scale(count),
        }
    }

    fn deploy_behind(
        &mut self,
        group: usize,
        advanced_configuration: Option<ecs::AdvancedConfiguration>,
        steps: Option<Steps>,
    ) {
        let target_group_arn = Some(self.groups()[group].clone());
        let mut spec = self.service().spec.to_owned_message();
        spec.load_balancers =
            vec![ecs::LoadBalancer { target_group_arn, advanced_configuration, ..Default::default() }];
        let shifting = steps.map(|steps| ShiftStrategy { steps, bake: PAUSE });
        self.update(|update| {
            update.spec = Some(Wire::new(spec));
            update.settings = Some(DeploymentSettings { shifting, ..DeploymentSettings::default() });
        });
        self.deploy(|_| {});
    }

    fn forward(&self, weights: [i32; 3]) -> Vec<pb::Action> {
        let state = &self.machine.state;
        let named = state.elb().groups().zip(weights).filter(|(_, weight)| *weight > 0);
        let tuples = named.map(|(group, weight)| pb::TargetGroupTuple {
            target_group_arn: Some(group.arn(state.scope())),
            weight: Some(weight),
        });
        let config = pb::ForwardConfig { target_groups: tuples.collect(), ..Default::default() };
        vec![pb::Action { forward_config: Some(config), ..Default::default() }]
    }

    fn edit(&mut self, change: impl FnOnce(&mut Vec<Listener>)) {
        let mut balancer =
            self.machine.state.elb().balancers().next().expect("the load balancer was created").clone();
        balancer.generation += 1;
        change(&mut balancer.listeners);
        self.machine.must_apply(Command::Elb(elbv2::Command::PutBalancer(Box::new(balancer))));
    }

    fn listeners(&self) -> &[Listener] {
        &self.machine.state.elb().balancers().next().expect("the load balancer was created").listeners
    }

    /// Returns the service's target groups that receive traffic but have no healthy task.
    fn empty_routes(&self) -> Vec<&str> {
        let is_served = |group: &str| {
            let healthy =
                self.wanted().into_iter().filter(|task| task.standing == Some(TaskTargetStatus::Healthy));
            healthy.flat_map(|task| self.service().balancers_of(task)).any(|(_, own)| own == group)
        };
        let routes = self.listeners().iter().flat_map(Listener::actions).flat_map(elbv2::group_weights);
        let used = routes.filter(|(group, weight)| *weight > 0 && !group.contains("unrelated"));
        used.map(|(group, _)| group).filter(|group| !is_served(group)).collect()
    }

    /// Performs `action`, then checks once per second for `seconds` seconds that no request would fail.
    fn without_outage(&mut self, action: Action, seconds: u32) {
        self.act(action);
        for _ in 0..seconds {
            self.serve(1);
            assert!(self.empty_routes().is_empty(), "{action:?}: {:#?}", self.messages());
        }
    }

    /// Returns whether a user can expect the service to stay reachable after `action`. The fixture has two target
    /// groups, but the service may own only one of them, and its first revision has no load balancer at all.
    fn allows(&self, action: Action) -> bool {
        let service = self.service();
        let owns = |at: usize| service.target_groups().any(|group| group == self.groups()[at]);
        let is_assigned = self.record().stage != Stage::PreScaleUp || self.record().status.is_terminal();
        match action {
            Action::Listen(_, weights) | Action::Rule(_, weights) => {
                (0..2).all(|at| weights[at] == 0 || owns(at))
            }
            Action::Single(group) => owns(group) && (group == 0 || is_assigned),
            Action::RollBack => {
                let earlier = service
                    .records
                    .predecessor(service.primary().expect("the service has a primary deployment").id);
                let balancer = earlier.and_then(|revision| revision.spec.load_balancers.first());
                balancer.is_some_and(|one| service.target_groups().any(|own| own == one.target_group_arn()))
            }
            Action::Deploy(_)
            | Action::Stop(_)
            | Action::DeleteListener(_)
            | Action::Crash
            | Action::Scale(_) => true,
        }
    }
}

#[test]
fn a_first_canary_rollback_restores_listeners_and_allows_redeploying() {
    let mut world = World::exposed();
    world.without_outage(Action::Deploy(Some(CANARY)), 3);
    assert_eq!(world.shares(), [300, 300]);
    world.act(Action::Stop(StopKind::RollBack));
    world.step();
    assert_eq!(world.shares(), [0, 0]);
    world.serve(SETTLE_SECONDS);
    let strategy = Some(ecs::DeploymentStrategy::Canary.into());
    let request = ecs::UpdateServiceRequest {
        cluster: Some(world.service().key.cluster.to_string()),
        service: Some("web".to_owned()),
        deployment_configuration: Some(ecs::DeploymentConfiguration { strategy, ..Default::default() }),
        ..Default::default()
    };
    let mut admission = world.admission();
    let (_, command) =
        service::update(&request, &world.machine.state, &mut admission).expect("the update is accepted");
    world.machine.must_apply(command);
    assert_eq!(world.service().target_groups().count(), 2);
}

#[test]
fn going_back_to_a_single_target_group_causes_no_outage() {
    for back in [Action::RollBack, Action::Single(0)] {
        let mut world = World::exposed();
        world.without_outage(Action::Deploy(Some(CANARY)), SETTLE_SECONDS);
        assert_eq!(world.shares(), [1_000, 1_000]);
        world.without_outage(back, SETTLE_SECONDS);
        assert_eq!(world.shares(), [0, 0]);
    }
}

#[test]
fn rules_follow_the_tasks_after_the_deployment_with_both_groups_was_skipped() {
    let mut world = World::exposed();
    world.without_outage(Action::Deploy(Some(CANARY)), 1);
    world.without_outage(Action::Deploy(None), 1);
    world.without_outage(Action::Single(1), SETTLE_SECONDS);
    assert_eq!(world.shares(), [1_000, 1_000]);
}

#[test]
fn a_rollback_is_carried_out_without_an_outage_at_every_stage() {
    for seconds in 0..SETTLE_SECONDS {
        let mut world = World::exposed();
        world.without_outage(Action::Deploy(Some(CANARY)), seconds);
        if world.record().status.is_terminal() {
            break;
        }
        world.without_outage(Action::Stop(StopKind::RollBack), 5);
        assert_eq!(world.record().status, ServiceDeploymentStatus::RollbackSuccessful, "{seconds} s");
    }
}

#[test]
fn an_unrelated_target_group_keeps_its_proportion() {
    let mut world = World::exposed();
    world.act(Action::Listen(3, [1, 0, 1]));
    world.without_outage(Action::Deploy(Some(CANARY)), 3);
    let weights = elbv2::group_weights(&world.listeners()[2].spec.default_actions).map(|(_, weight)| weight);
    assert_eq!(weights.collect::<Vec<_>>(), [700, 299, 999]);
}

#[test]
fn only_the_named_rule_leaves_a_target_group_that_has_other_targets() {
    let mut world = World::exposed();
    let mut blue = world.machine.state.elb().groups().next().expect("the target group was created").clone();
    blue.generation += 1;
    blue.targets.push(Target { id: "10.0.0.1".into(), port: 80, zone: "a".into() });
    world.machine.must_apply(Command::Elb(elbv2::Command::PutGroup(Box::new(blue))));
    world.act(Action::Deploy(Some(Steps::AtOnce)));
    world.serve(SETTLE_SECONDS);
    assert_eq!(world.shares(), [1_000, 0]);
}

fn action() -> impl Strategy<Value = Action> {
    let strategies =
        vec![None, Some(Steps::AtOnce), Some(CANARY), Some(Steps::Linear { share: 400, pause: PAUSE })];
    let own = prop::sample::select(vec![[1, 0, 0], [0, 1, 0], [7, 3, 0]]);
    let any = || [0..3, 0..3, 0..3];
    prop_oneof![
        6 => prop::sample::select(strategies).prop_map(Action::Deploy),
        1 => (0..2_usize).prop_map(Action::Single),
        3 => Just(Action::Stop(StopKind::RollBack)),
        1 => Just(Action::Stop(StopKind::Abort)),
        2 => Just(Action::RollBack),
        1 => (1..3_u16, own).prop_map(|(id, weights)| Action::Listen(id, weights)),
        2 => (3..5_u16, any()).prop_map(|(id, weights)| Action::Listen(id, weights)),
        2 => (1..3_u32, any()).prop_map(|(priority, weights)| Action::Rule(priority, weights)),
        1 => (3..5_u16).prop_map(Action::DeleteListener),
        1 => Just(Action::Crash),
        1 => (0..4_u32).prop_map(Action::Scale),
    ]
}

proptest! {
    #[test]
    fn at_steady_state_no_rule_sends_traffic_to_an_empty_group(
        actions in prop::collection::vec((action(), 0..14_u32), 1..10),
    ) {
        let mut world = World::exposed();
        // End with a deployment, to show that no sequence of actions leaves the service stuck.
        let end = [(Action::Scale(2), SETTLE_SECONDS), (Action::Listen(1, [1, 0, 0]), 0), (Action::Deploy(None), SETTLE_SECONDS)];
        for (action, seconds) in actions.into_iter().chain(end) {
            if world.allows(action) {
                world.act(action);
            }
            for _ in 0..seconds {
                world.serve(1);
                if world.service().steady && world.service().desired_count > 0 {
                    prop_assert!(world.empty_routes().is_empty(), "{:#?}", world.messages());
                    break;
                }
            }
        }
        prop_assert!(world.service().steady, "{:#?}", world.messages());
    }
}
