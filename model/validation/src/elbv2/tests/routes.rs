//! Tests that a proxy that applies incremental updates ends up with the same routing table as one that is built from
//! scratch.

use core::net::Ipv4Addr;
use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::routes::{bucket, digests};
use berth_proto::rpc::Portable as _;
use berth_proto::traffic::v1 as wire;
use berth_state::command::Command;
use berth_state::elbv2::view::routes::*;
use berth_state::elbv2::view::table;
use berth_state::fixture::{self, START};
use berth_state::state::State;
use berth_types::core::id::{InstanceId, TaskId};
use berth_types::core::wire::Wire;
use berth_types::ec2::network::AwsvpcConfig;
use berth_types::ec2::security_group::Peer;
use berth_types::ec2::security_group::{Protocol, Rule, SecurityGroup};
use berth_types::ecs::command::{StartTasks, StopTasks, TaskReport};
use berth_types::ecs::instance_health::{Verdict, Withdrawal};
use berth_types::ecs::service::trial::BakePolicy;
use berth_types::ecs::task::{Observed, Scheduling, StopCode, Task, TaskStatus};
use berth_types::elbv2::health::HealthUpdate;
use berth_types::elbv2::{self, Target};
use proptest::prelude::*;
use serde_json::json;

use crate::ecs::{cluster, service};
use crate::elbv2::tests::create_web_balancer;
use crate::tests::json::message;
use crate::tests::world::World;

/// A test fixture with hosts `h1` to `h3` and three services: `s0` behind a load balancer, `s1` with Service Connect,
/// and `s2` with both. Service `sN` is in the security group `sg-N`.
pub(crate) struct Shop {
    pub(crate) world: World,
    /// The ARN of the target group `web`.
    pub(crate) group: String,
    tasks: u8,
}

impl Shop {
    pub(crate) fn new() -> Self {
        Self::with_bake_policy(None)
    }

    /// With a policy, the services have the defaults of projects.
    pub(crate) fn with_bake_policy(bake_policy: Option<BakePolicy>) -> Self {
        let mut world = World::new();
        let request = json!({"cluster": "default", "serviceConnectDefaults": {"namespace": "shop"}});
        let mut admission = world.admission();
        let (_, command) = cluster::update(&message(&request), &world.state, &mut admission).expect("valid");
        world.apply(command);
        let ports = json!([{"containerPort": 8080, "name": "http", "appProtocol": "http"}]);
        let key = world.register(&json!({
            "family": "web", "networkMode": "awsvpc",
            "containerDefinitions": [{"name": "web", "image": "nginx", "memory": 10, "portMappings": ports}],
        }));
        let definition = Arc::clone(world.state.task_definition(&key).expect("registered"));
        for number in 1..=3 {
            let mut host = fixture::instance(number.into(), &format!("zone-{number}"), 10_000, 10_000);
            let ec2_instance_id = Some(format!("h{number}"));
            host.spec =
                Wire::new(berth_proto::ecs::v1::ContainerInstance { ec2_instance_id, ..Default::default() });
            host.address = Some(Ipv4Addr::new(192, 168, 0, number));
            let (id, needed) = (host.id, definition.facts.required_attributes.iter());
            world.apply(Command::RegisterInstance(Box::new(host)));
            world.apply(Command::PutAttributes(vec![(
                id,
                needed.map(|name| (name.as_str(), None)).collect(),
            )]));
        }
        let group = create_web_balancer(&mut world);
        for number in 0..3 {
            let network = json!({"subnets": ["subnet-1"], "securityGroups": [format!("sg-{number}")]});
            let mut request = json!({
                "serviceName": format!("s{number}"), "taskDefinition": "web", "desiredCount": 100,
                "networkConfiguration": {"awsvpcConfiguration": network},
            });
            if number != 1 {
                request["loadBalancers"] =
                    json!([{"targetGroupArn": group, "containerName": "web", "containerPort": 8080}]);
            }
            if number != 0 {
                let port = json!({"portName": "http", "discoveryName": format!("s{number}")});
                request["serviceConnectConfiguration"] = json!({"enabled": true, "services": [port]});
            }
            let mut admission = world.admission();
            let (_, mut command) =
                service::create(&message(&request), &world.state, &mut admission).expect("valid");
            if let Command::CreateService(service) = &mut command {
                service.records.bake_policy = bake_policy;
            }
            world.apply(command);
        }
        Self { world, group, tasks: 0 }
    }

    /// Starts a task of a service on a host. The task gets the address 10.0.HOST.TASK.
    pub(crate) fn start(&mut self, service: u8, host: u8) -> TaskId {
        self.start_with(service, host, Scheduling::default())
    }

    pub(crate) fn start_with(&mut self, service: u8, host: u8, scheduling: Scheduling) -> TaskId {
        self.tasks += 1;
        let state = &self.world.state;
        let owner = state.service(&fixture::service_key(&format!("s{service}"))).expect("created");
        let definition = state.task_definition(&owner.task_definition).expect("registered");
        let task =
            fixture::service_task(self.tasks.into(), host.into(), definition, owner, owner.deployments[0].id);
        let network =
            AwsvpcConfig { security_groups: vec![format!("sg-{service}")], ..AwsvpcConfig::default() };
        let (id, by) = (task.id, Some((owner.key.clone(), owner.generation)));
        let tasks = vec![Task { network: Some(Arc::new(network)), scheduling, ..task }];
        self.world.apply(Command::StartTasks(StartTasks { service: by, tasks }));
        let address = Some(Ipv4Addr::new(10, 0, host, self.tasks));
        self.report(id, Observed { address, ..fixture::observation(1, TaskStatus::Running, START) });
        id
    }

    pub(crate) fn stop(&mut self, task: TaskId) {
        let (code, reason) = (StopCode::UserInitiated, String::new());
        drop(self.world.try_apply(Command::StopTasks(StopTasks {
            service: None,
            tasks: vec![task],
            code,
            reason,
        })));
    }

    fn report(&mut self, task: TaskId, observed: Observed) {
        let Some(instance) = self.world.state.task(task).map(|task| task.instance) else { return };
        self.world.apply(Command::ReportTasks { instance, reports: vec![TaskReport { task, observed }] });
    }

    /// Stores the security group `sg-NUMBER`, which allows ingress from `sg-FROM`. If `is_strict`, its egress is also
    /// restricted to `sg-FROM`.
    fn put_group(&mut self, number: u8, from: u8, is_strict: bool) {
        let id = format!("sg-{number}");
        let rule = Rule::new(Protocol::Tcp, Some((80, 8080)), Peer::Group(format!("sg-{from}")));
        let group = SecurityGroup {
            generation: self.world.state.security_group(&id).map_or(1, |known| known.generation + 1),
            egress: vec![if is_strict { rule.clone() } else { Rule::allow_all() }],
            ingress: vec![rule],
            name: id.clone(),
            id: id.clone(),
            ..SecurityGroup::default()
        };
        self.world.state.index.add_group(&group);
        self.world.state.security_groups.insert(id, Arc::new(group));
    }

    fn change(&mut self, (kind, one, other): (u8, u8, u8)) {
        let task = TaskId::new(u128::from((one * 3 + other) % self.tasks.max(1)) + 1);
        let tables = self.world.state.elb().clone();
        let command = match kind {
            0..=2 => {
                self.start(one, other + 1);
                return;
            }
            3 => return self.stop(task),
            4 => return self.report(task, fixture::observation(2, TaskStatus::Stopped, START)),
            5 | 6 => return self.put_group(one, other, kind == 6),
            7 => Command::SetInstanceConnected {
                id: InstanceId::new(u128::from(one) + 1),
                connected: other > 0,
            },
            8 => {
                let mut group = (*tables.groups["web"]).clone();
                group.targets = (0..one)
                    .map(|at| Target { id: format!("10.9.0.{at}"), port: 80, ..Target::default() })
                    .collect();
                group.generation += 1;
                Command::Elb(elbv2::Command::PutGroup(Box::new(group)))
            }
            9 => {
                let mut balancer = (*tables.balancers["web"]).clone();
                let security_groups = vec![format!("sg-{one}")];
                balancer.spec = Wire::new(berth_proto::elb::v2::LoadBalancer {
                    security_groups,
                    ..balancer.spec.to_owned_message()
                });
                balancer.listeners[0].port = 80 + u16::from(other);
                balancer.generation += 1;
                Command::Elb(elbv2::Command::PutBalancer(Box::new(balancer)))
            }
            10 => {
                let tasks = self.world.state.tasks().filter(|task| task.is_running());
                let standing = elbv2::TaskTargetStatus::Healthy;
                Command::NoteStandings(
                    tasks.map(|task| elbv2::TaskTargetStatusUpdate { task: task.id, standing }).collect(),
                )
            }
            11 | 12 => {
                let mut verdict =
                    Verdict::new(Vec::new(), if kind == 11 { Withdrawal::Tasks } else { Withdrawal::None });
                verdict.exceptions.insert(fixture::service_key(&format!("s{other}")));
                Command::SetVerdicts(vec![(InstanceId::new(u128::from(one) + 1), verdict)])
            }
            _ => {
                let (checkers, id) = (vec![format!("h{one}")], tables.groups["web"].id);
                let note = HealthUpdate {
                    group: "web".to_owned(),
                    id,
                    checkers,
                    verdicts: Vec::new(),
                    verdicts_v6: Vec::new(),
                };
                Command::Elb(elbv2::Command::NoteHealth(vec![note]))
            }
        };
        drop(self.world.try_apply(command));
    }
}

/// A simulated proxy: the routing state that a proxy and its controller session store.
#[derive(Default)]
struct Proxy {
    entries: BTreeMap<u64, wire::Entry>,
    sent: Option<(Table, Subscriber)>,
}

impl Proxy {
    /// Computes the update that the publisher and the session would send after `routes` changed, and applies it to this
    /// simulated proxy.
    fn follow(
        &mut self,
        name: &str,
        routes: &mut Routes,
        old: &Table,
        route_changes: &RouteChanges,
    ) -> wire::Update {
        let known =
            self.sent.as_ref().map(|(_, known)| known).filter(|it| !route_changes.affects(name, &it.host));
        let fresh = || Subscriber { id: name.to_owned(), has_keys: true, host: routes.host(name) };
        let proxy = known.cloned().unwrap_or_else(fresh);
        let table = routes.table();
        let update = match &self.sent {
            Some((_, was)) if *was == proxy && !table.diff_since(old).affects(&proxy) => {
                return wire::Update::default();
            }
            Some((old, was)) => table.update(&proxy, old, was),
            None => table.resume(&proxy, &self.digests()),
        };
        self.entries.retain(|key, _| {
            !update.replaced_buckets.contains(&bucket(*key)) && !update.removed.contains(key)
        });
        self.entries.extend(update.entries.iter().map(|entry| (entry.key, entry.clone())));
        self.sent = Some((table.clone(), proxy));
        update
    }

    fn digests(&self) -> Vec<u64> {
        digests(self.entries.values().map(|it| (it.key, it.version)))
    }

    fn table(&self) -> wire::Table {
        let bodies =
            |kind| self.entries.values().filter(move |it| it.kind() == kind).map(|it| it.body.as_slice());
        wire::Table {
            listeners: bodies(wire::EntryKind::Listener)
                .map(|it| wire::Listener::read(it).expect("valid"))
                .collect(),
            target_groups: bodies(wire::EntryKind::TargetGroup)
                .map(|it| wire::TargetGroup::read(it).expect("valid"))
                .collect(),
            ..wire::Table::default()
        }
    }
}

/// Normalises a routing table for comparison: sorts it, and clears the health fields that the reference table lacks.
fn normalize(mut table: wire::Table) -> wire::Table {
    table.listeners.sort_by_key(|listener| (listener.address.clone(), listener.port));
    table.target_groups.sort_by_key(|group| group.arn.clone());
    for listener in &mut table.listeners {
        listener.sources.sort();
        listener.barred.sort();
    }
    for group in &mut table.target_groups {
        group.targets.sort();
        (group.has_verdicts, group.not_healthy, group.is_checked_elsewhere) = (false, Vec::new(), false);
    }
    table
}

/// Returns the expected routing table for one host, whose client address lists cover only that host's tasks. Host 0
/// (`h0`) has no agent, and gets the full lists.
fn expected(state: &State, host: usize) -> wire::Table {
    let mut table = table::table(state);
    let is_here = |block: &String| host == 0 || block.starts_with(&format!("10.0.{host}."));
    for listener in table.listeners.iter_mut().filter(|listener| listener.is_of_names) {
        listener.sources.retain(is_here);
        listener.barred.retain(is_here);
        if listener.is_restricted && listener.sources.is_empty() {
            table.target_groups.retain(|group| group.arn != listener.shares[0].target_group);
        }
    }
    normalize(table)
}

fn update(routes: &mut Routes, state: &State) -> (Table, RouteChanges) {
    (routes.table().clone(), routes.update(state, START, &|_| String::new()))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn a_first_table_and_its_updates_equal_the_whole_table(
        steps in prop::collection::vec(((0..14_u8, 0..3_u8, 0..3_u8), 0..10_u8), 1..30),
    ) {
        let (mut shop, mut routes) = (Shop::new(), Routes::default());
        let mut proxies: [Proxy; 4] = Default::default();
        for (change, then) in steps {
            shop.change(change);
            match then {
                // Send nothing in this step, so that several changes are combined into one update.
                0..=2 => continue,
                // Simulate all proxies reconnecting to another controller.
                3 => {
                    routes = Routes::default();
                    proxies.iter_mut().for_each(|proxy| proxy.sent = None);
                }
                _ => {}
            }
            let (old, changed) = update(&mut routes, &shop.world.state);
            for (host, proxy) in proxies.iter_mut().enumerate() {
                let name = format!("h{host}");
                proxy.follow(&name, &mut routes, &old, &changed);
                let expected = expected(&shop.world.state, host);
                prop_assert_eq!(&normalize(proxy.table()), &expected, "{}", name);
                let (sent, known) = (&proxy.sent.as_ref().unwrap().1, proxy.digests());
                prop_assert_eq!(routes.table().resume(sent, &known), wire::Update::default(), "{} resumes", name);
                let mut whole = wire::Table::default();
                routes.table().fill(sent, &mut whole);
                prop_assert_eq!(&normalize(whole), &expected, "the whole table of {}", name);
                let is_followed = shop.world.state.elb().health("web").is_some_and(|it| !it.checkers.contains(&name));
                prop_assert_eq!(proxy.table().target_groups.iter().any(|it| it.is_checked_elsewhere), is_followed);
            }
        }
    }
}

#[test]
fn a_change_reaches_only_the_proxies_that_need_it_and_a_reconnect_resends_nothing() {
    let (mut shop, mut routes) = (Shop::new(), Routes::default());
    (0..3).for_each(|number| shop.put_group(number, number, false));
    shop.start(1, 1);
    shop.start(0, 2);
    let mut proxies: [Proxy; 2] = Default::default();
    let follow = |shop: &Shop, routes: &mut Routes, proxies: &mut [Proxy; 2]| {
        let (old, changed) = update(routes, &shop.world.state);
        [0, 1].map(|at| proxies[at].follow(&format!("h{}", at + 1), routes, &old, &changed).entries.len())
    };
    assert_eq!(follow(&shop, &mut routes, &mut proxies), [5, 4], "three listeners, and the groups in use");
    shop.world.cluster("unrelated");
    let (old, _) = update(&mut routes, &shop.world.state);
    assert!(routes.table().diff_since(&old).is_empty());
    shop.start(1, 3);
    assert_eq!(follow(&shop, &mut routes, &mut proxies), [1, 0], "no task on h2 may call it");
    shop.start(0, 3);
    assert_eq!(follow(&shop, &mut routes, &mut proxies), [1, 1]);
    shop.start(1, 2);
    assert_eq!(
        follow(&shop, &mut routes, &mut proxies),
        [1, 2],
        "the first caller gets access and targets at once"
    );
    proxies.iter_mut().for_each(|proxy| proxy.sent = None);
    assert_eq!(follow(&shop, &mut Routes::default(), &mut proxies), [0, 0]);
}

#[test]
fn a_reconnect_renders_only_the_entries_that_mention_its_host() {
    let (mut shop, mut routes) = (Shop::new(), Routes::default());
    (0..3).for_each(|number| shop.put_group(number, number, false));
    shop.start(1, 1);
    shop.start(2, 2);
    shop.change((13, 2, 0));
    update(&mut routes, &shop.world.state);
    let particular = ["h1", "h2", "h3"].map(|name| {
        let clients = routes.host(name).clients;
        routes.table().index.proxy_specific_keys(name, &clients).len()
    });
    assert_eq!(particular, [2, 3, 0], "the listener and the group of one port, and h2 checks a group");
}
