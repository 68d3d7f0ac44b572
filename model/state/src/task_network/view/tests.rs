//! Tests that the incrementally updated `Fleet` equals a full recomputation. The same must hold for the networks that
//! agents build from its deltas.

use std::sync::Arc;

use berth_proto::elb::v2 as elb;
use berth_types::core::id::TaskId;
use berth_types::core::wire::Wire;
use berth_types::ec2::network::{AwsvpcConfig, Block, Interface, PublicKey, Source};
use berth_types::ec2::security_group::{Peer, Protocol, Rule, SecurityGroup};
use berth_types::ec2::vpc::{Association, Resource, Subnet};
use berth_types::elbv2::LoadBalancer;
use berth_types::task_network::update::{merge, merge_digests};
use proptest::prelude::*;

use super::*;
use crate::command::Command;
use crate::fixture::{self, Machine, SeededRng};

const INSTANCES: u64 = 4;
const GROUPS: u64 = 3;

struct World {
    machine: Machine,
    definition: berth_types::ecs::task_definition::TaskDefinition,
    tasks: Vec<TaskId>,
    /// The change notifications for edits made directly to the tables, without a command.
    changes: Vec<Change>,
}

// === impl World ===

impl World {
    fn new() -> Self {
        let mut machine = Machine::new();
        let definition = fixture::definition("web", 1, 1, 1);
        machine.define(&definition);
        Self { machine, definition, tasks: Vec::new(), changes: Vec::new() }
    }

    /// Registers a container instance, or re-registers it with another address and public key.
    fn register_instance(&mut self, number: u64, host: u8, key: u8) {
        let mut instance = fixture::instance(number.into(), "a", 1024, 1024);
        instance.version = self.machine.revision + 1;
        instance.network = Some(InstanceNetwork {
            address: Ipv4Addr::new(10, 0, 0, host),
            block: format!("100.64.{number}.0/24").parse().expect("the text is a valid CIDR block"),
            public_key: (key > 0).then(|| PublicKey::new([key; 32])),
        });
        self.apply(Command::RegisterInstance(Box::new(instance)));
    }

    fn put_group(&mut self, number: u64, names: u64) {
        let peer = match names {
            0 => Peer::Addresses("0.0.0.0/0".parse::<Block>().expect("the text is a valid CIDR block")),
            names => Peer::Group(format!("sg-{names}")),
        };
        let group = SecurityGroup {
            listed_ingress: Vec::new(),
            listed_egress: Vec::new(),
            tags: BTreeMap::new(),
            vpc_id: None,
            id: format!("sg-{number}"),
            name: format!("group{number}"),
            description: String::new(),
            ingress: vec![Rule::new(Protocol::Tcp, None, peer)],
            egress: Vec::new(),
            generation: self
                .machine
                .state
                .security_group(&format!("sg-{number}"))
                .map_or(1, |it| it.generation + 1),
        };
        self.apply(Command::PutSecurityGroup(Box::new(group)));
    }

    /// Puts the load balancer into a random security group, or into none.
    fn put_balancer(&mut self, seeded_rng: &mut SeededRng) {
        let known = self.machine.state.elb().balancers().next().map_or(0, |known| known.generation);
        let group = seeded_rng.percent(80).then(|| format!("sg-{}", seeded_rng.below(GROUPS) + 1));
        let spec = elb::LoadBalancer { security_groups: group.into_iter().collect(), ..Default::default() };
        let balancer = LoadBalancer {
            name: "shop".to_owned(),
            spec: Wire::new(spec),
            generation: known + 1,
            ..LoadBalancer::default()
        };
        self.apply(Command::Elb(berth_types::elbv2::Command::PutBalancer(Box::new(balancer))));
    }

    /// Creates a subnet in one of two VPCs.
    fn put_subnet(&mut self, seeded_rng: &mut SeededRng) {
        let number = u8::try_from(seeded_rng.below(2)).expect("the number fits in u8");
        let cidr = Block::containing(Ipv4Addr::new(10, number + 1, 0, 0), 24);
        let none = Association { id: String::new(), target: String::new() };
        let subnet = Subnet::new(format!("vpc-{number}"), Some(cidr), "a".to_owned(), none);
        let resource = Resource::new(format!("subnet-{number}"), subnet).untyped();
        self.machine.state.vpcs.resources.insert(resource.id.clone(), Arc::new(resource));
        self.changes.push(Change::Vpc);
    }

    /// Randomly sets whether a service has a service registry, and adds or removes one of its tasks in a VPC.
    fn change_service(&mut self, seeded_rng: &mut SeededRng) {
        let (state, on) = (&mut self.machine.state, seeded_rng.below(INSTANCES) + 1);
        let mut service = fixture::service(&format!("s{}", seeded_rng.below(2)), 1, &self.definition.key);
        let service_registries = seeded_rng.percent(50).then(Default::default).into_iter().collect();
        service.spec = Wire::new(berth_proto::ecs::v1::Service { service_registries, ..Default::default() });
        let last = u8::try_from(seeded_rng.below(6)).expect("the number fits in u8");
        let number = u128::from_be_bytes([last / 2 + 1; 16]) + u128::from(last);
        let mut task =
            fixture::service_task(number, on.into(), &self.definition, &service, service.deployments[0].id);
        let (vpc, source) = (seeded_rng.below(2), Source::Subnet(Ipv4Addr::new(10, 1, 0, last)));
        let (vpc_id, subnet_id) = (format!("vpc-{vpc}"), format!("subnet-{vpc}"));
        task.scheduling.interface =
            Some(Arc::new(Interface { vpc_id, subnet_id, cidr: None, source, ipv6: None }));
        self.changes.push(Change::Service(service.key.clone()));
        self.changes.push(Change::Task { id: task.id, instance: task.instance, service: None });
        state.put_service(service);
        if state.remove_task(task.id).is_none()
            && let Some(host) = state.instances.get_mut(&task.instance).map(Arc::make_mut)
        {
            host.held.add(&task.held);
            host.pending_count += 1;
            state.put_task(task);
        }
    }

    fn start(&mut self, on: u64, groups: &[u64]) {
        if self.machine.state.instance(InstanceId::new(on.into())).is_none() {
            return;
        }
        let number = u128::try_from(self.tasks.len()).expect("the task count fits in u128") + 1;
        let mut task = fixture::task(number, on.into(), &self.definition, "family:web");
        let security_groups = groups.iter().map(|group| format!("group{group}")).collect();
        task.network = Some(Arc::new(AwsvpcConfig { subnets: Vec::new(), security_groups }));
        let id = task.id;
        self.apply(Command::StartTasks(berth_types::ecs::command::StartTasks {
            service: None,
            tasks: vec![task],
        }));
        if self.machine.state.task(id).is_some() {
            self.tasks.push(id);
        }
    }

    /// Applies a command and ignores the result: a rejected command changes nothing.
    fn apply(&mut self, command: Command) {
        let _refused_or_not = self.machine.apply(command);
    }

    fn step(&mut self, seeded_rng: &mut SeededRng) {
        let byte = |seeded_rng: &mut SeededRng, bound| {
            u8::try_from(seeded_rng.below(bound)).expect("the number fits in u8")
        };
        match seeded_rng.below(14) {
            11 => self.put_subnet(seeded_rng),
            12 | 13 => self.change_service(seeded_rng),
            10 => self.put_balancer(seeded_rng),
            0..=2 => {
                let (host, key) = (byte(seeded_rng, 3), byte(seeded_rng, 3));
                self.register_instance(seeded_rng.below(INSTANCES) + 1, host, key);
            }
            3 => {
                let id = InstanceId::new((seeded_rng.below(INSTANCES) + 1).into());
                self.apply(Command::DeregisterInstance { id, force: true });
            }
            4 | 5 => self.put_group(seeded_rng.below(GROUPS) + 1, seeded_rng.below(GROUPS + 1)),
            6 => self.apply(Command::DeleteSecurityGroup(format!("sg-{}", seeded_rng.below(GROUPS) + 1))),
            7 | 8 => {
                let groups = [seeded_rng.below(GROUPS) + 1, seeded_rng.below(GROUPS) + 1];
                self.start(seeded_rng.below(INSTANCES) + 1, &groups);
            }
            _ => self.report(seeded_rng),
        }
    }

    /// Reports a random task as stopped, or as having an address that another task may also have.
    fn report(&mut self, seeded_rng: &mut SeededRng) {
        let there: Vec<TaskId> =
            self.tasks.iter().copied().filter(|id| self.machine.state.task(*id).is_some()).collect();
        if there.is_empty() {
            return;
        }
        let task = *seeded_rng.pick(&there);
        if seeded_rng.percent(30) {
            return self.machine.end(task);
        }
        let address =
            Ipv4Addr::new(100, 64, 1, u8::try_from(seeded_rng.below(4)).expect("the number fits in u8"));
        self.machine.observe(task, |observed| observed.address = Some(address));
    }
}

/// Normalises a network for comparison, so that the order in which an agent received updates does not matter.
fn sorted(mut message: pb::FleetNetwork) -> pb::FleetNetwork {
    message.generation = 0;
    message.digests.clear();
    message.vpcs.get_or_insert_default();
    message.vpc_tasks.sort_by(|one, other| one.task_id.cmp(&other.task_id));
    message.peers.sort_by(|one, other| one.block.cmp(&other.block));
    message.security_groups.sort_by(|one, other| one.group_id.cmp(&other.group_id));
    for group in &mut message.security_groups {
        group.members.sort();
    }
    message
}

/// A simulated agent, with the version of the task network's state that was last sent to it.
#[derive(Default)]
struct Agent {
    last_sent: Option<Fleet>,
    network: Option<pb::FleetNetwork>,
}

// === impl Agent ===

impl Agent {
    fn receive_update(&mut self, fleet: &Fleet, id: InstanceId) {
        let news = match &self.last_sent {
            Some(reported) => fleet.update_since(reported, None, id).map(|mut news| {
                fleet.add_digests(&mut news, None, id);
                news
            }),
            None => fleet.resume(&self.network.clone().unwrap_or_default().digests, None, id),
        };
        match (news, &mut self.network) {
            (Some(NetworkUpdate::Full(whole)), knows) => *knows = Some(whole),
            (Some(NetworkUpdate::Delta(delta)), Some(knows)) => {
                merge_digests(&mut knows.digests, &delta.digests);
                merge(knows, delta);
            }
            (Some(NetworkUpdate::Delta(_)), None) => panic!("a difference to nothing"),
            (None, _) => {}
        }
        self.last_sent = Some(fleet.clone());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn incremental_view_and_agents_match_the_full_computation(
        seeds in proptest::collection::vec(any::<u64>(), 1..120),
        encrypted in any::<bool>(),
    ) {
        let addressing = Addressing { encrypted, ..Addressing::ORIGINAL };
        let mut world = World::new();
        let mut fleet = Fleet::new(addressing);
        let mut agents: BTreeMap<InstanceId, Agent> = BTreeMap::new();
        for seed in seeds {
            let mut dice = SeededRng::new(seed);
            world.machine.log = Some(Vec::new());
            let before = world.machine.state.clone();
            world.step(&mut dice);
            let mut replayed = before;
            for (revision, envelope) in world.machine.log.take().into_iter().flatten() {
                let changes = replayed.apply(revision, &envelope).changes;
                fleet.apply_changes(&world.machine.state, revision, &changes);
            }
            fleet.apply_changes(&world.machine.state, world.machine.revision, &std::mem::take(&mut world.changes));
            let expected = Fleet::of(&world.machine.state, addressing);
            prop_assert!(fleet.is_same(&expected), "{fleet:?}\nand not\n{expected:?}");
            // Update only some agents in each step, so that the others later receive several changes at once.
            let hearing: Vec<u64> = (1..=INSTANCES).filter(|_| dice.percent(50)).collect();
            for number in hearing {
                let id = InstanceId::new(number.into());
                let agent = agents.entry(id).or_default();
                if dice.percent(30) {
                    // The agent reconnects to another controller.
                    agent.last_sent = None;
                    agent.receive_update(&expected, id);
                } else {
                    agent.receive_update(&fleet, id);
                }
                if let Some(whole) = expected.snapshot(None, id) {
                    prop_assert_eq!(agent.network.clone().map(sorted), Some(sorted(whole)));
                    // An up-to-date agent that reconnects receives no data twice. The only exception is the digest of
                    // the peer list, if the agent cannot reach other hosts.
                    let digests = agent.network.clone().unwrap_or_default().digests;
                    let Some(NetworkUpdate::Delta(again)) = expected.resume(&digests, None, id) else { panic!("whole") };
                    prop_assert!(again.digests.keys().all(|part| part == "peers"), "{again:?}");
                }
            }
        }
    }
}

fn id(number: u128) -> InstanceId {
    InstanceId::new(number)
}

#[test]
fn agent_peers_are_the_other_instances_with_address_blocks() {
    let mut world = World::new();
    world.register_instance(1, 1, 0);
    world.register_instance(2, 2, 0);
    world.machine.register(fixture::instance(3, "a", 1024, 1024));
    let fleet = Fleet::of(&world.machine.state, Addressing::ORIGINAL);
    let reported = fleet.snapshot(None, id(1)).expect("the instance has an address block");
    assert_eq!((reported.range.as_str(), reported.block.as_str()), ("100.64.0.0/10", "100.64.1.0/24"));
    let peers: Vec<_> = reported.peers.iter().map(|peer| (&*peer.block, &*peer.address)).collect();
    assert_eq!(peers, [("100.64.2.0/24", "10.0.0.2")]);
    assert!(fleet.snapshot(None, id(3)).is_none(), "its tasks have no addresses");
    world.machine.must_apply(Command::DeregisterInstance { id: id(2), force: false });
    let fewer = Fleet::of(&world.machine.state, Addressing::ORIGINAL);
    let gone = pb::FleetNetworkDelta {
        generation: fewer.revision,
        gone_peers: vec!["100.64.2.0/24".to_owned()],
        ..Default::default()
    };
    assert_eq!(fewer.update_since(&fleet, None, id(1)), Some(NetworkUpdate::Delta(gone)));
}

#[test]
fn only_instances_with_keys_are_peers_on_an_encrypted_network() {
    let mut world = World::new();
    for (number, key) in [(1, 1), (2, 2), (3, 0)] {
        world.register_instance(number, u8::try_from(number).unwrap(), key);
    }
    let encrypted = Fleet::of(&world.machine.state, Addressing { encrypted: true, ..Addressing::ORIGINAL });
    let reported = encrypted.snapshot(None, id(1)).expect("the instance has an address block");
    let peers: Vec<_> = reported.peers.iter().map(|peer| (&*peer.address, &*peer.public_key)).collect();
    assert_eq!(
        (reported.encrypted, peers),
        (true, vec![("10.0.0.2", &*PublicKey::new([2; 32]).to_string())])
    );
    let reported = encrypted.snapshot(None, id(3)).expect("the instance has an address block");
    assert_eq!(
        (reported.encrypted, reported.peers, reported.block),
        (true, Vec::new(), "100.64.3.0/24".to_owned())
    );
    let open = Fleet::of(&world.machine.state, Addressing::ORIGINAL)
        .snapshot(None, id(1))
        .expect("the instance has an address block");
    assert!(open.peers.len() == 2 && open.peers.iter().all(|peer| peer.public_key.is_empty()));
}

#[test]
fn changes_that_do_not_affect_the_network_send_no_update() {
    let mut world = World::new();
    world.register_instance(1, 1, 0);
    world.register_instance(2, 2, 0);
    let before = Fleet::of(&world.machine.state, Addressing::ORIGINAL);
    world.machine.must_apply(Command::SetInstanceConnected { id: id(2), connected: false });
    world.put_group(1, 0);
    let after = Fleet::of(&world.machine.state, Addressing::ORIGINAL);
    assert_eq!(
        after.update_since(&before, None, id(1)),
        None,
        "one is lost to the controllers only, and nobody is in the group"
    );
}

#[test]
fn load_balancer_security_group_contains_all_hosts() {
    let mut world = World::new();
    world.register_instance(1, 1, 0);
    world.register_instance(2, 2, 0);
    world.put_group(1, 0);
    world.put_group(2, 1);
    let spec = elb::LoadBalancer { security_groups: vec!["sg-1".to_owned()], ..Default::default() };
    let balancer = LoadBalancer {
        name: "shop".to_owned(),
        spec: Wire::new(spec),
        generation: 1,
        ..LoadBalancer::default()
    };
    world.apply(Command::Elb(berth_types::elbv2::Command::PutBalancer(Box::new(balancer))));
    world.start(1, &[2]);
    let fleet = Fleet::of(&world.machine.state, Addressing::ORIGINAL);
    let reported = fleet.snapshot(None, InstanceId::new(1)).expect("the instance has an address block");
    let door = reported
        .security_groups
        .iter()
        .find(|group| group.group_id == "sg-1")
        .expect("a rule refers to sg-1, so the agent receives it");
    assert_eq!(door.members, ["10.0.0.1", "10.0.0.2", "100.64.1.0", "100.64.2.0"]);
}

#[test]
fn a_task_from_before_the_upgrade_is_exempt_and_reported_until_the_grace_period_ends() {
    let mut world = World::new();
    world.register_instance(1, 1, 0);
    world.put_group(1, 0);
    world.put_group(2, 1);
    world.start(1, &[2]);
    let task = world.tasks[0];
    world.machine.observe(task, |observed| observed.address = Some(Ipv4Addr::new(100, 64, 1, 7)));
    let target = berth_types::elbv2::Target { id: "100.64.1.7".to_owned(), port: 80, zone: String::new() };
    let group = berth_types::elbv2::TargetGroup { targets: [target].into(), ..Default::default() };
    world.machine.state.elb.groups.insert(String::new(), Arc::new(group));
    let created_at = world.machine.state.task(task).expect("it was started").created_at;
    for (grace, count) in [(Grace::Since(created_at), 1), (Grace::Ended, 0)] {
        world.machine.state.change_regions(|region| region.grace = grace);
        let sent = Fleet::of(&world.machine.state, Addressing::ORIGINAL)
            .snapshot(None, id(1))
            .expect("it has a block");
        let members =
            |id: &str| sent.security_groups.iter().find(|it| it.group_id == id).map(|it| it.members.len());
        assert_eq!((members("sg-ownhost"), members("sg-exempt")), (Some(2), Some(count)));
        let warnings = crate::elbv2::view::admission::warnings(&world.machine.state);
        assert_eq!(warnings.iter().filter(|it| it.contains("authorize sg-2 --ingress")).count(), count);
    }
}

#[test]
fn agents_learn_which_hosts_are_behind_nat() {
    let mut world = World::new();
    world.register_instance(1, 1, 1);
    world.register_instance(2, 2, 2);
    let before = Fleet::of(&world.machine.state, Addressing::ORIGINAL);
    let known = world.machine.state.instance(id(2)).expect("it is registered");
    let mut offer = berth_types::ecs::container_instance::ContainerInstance::clone(known);
    offer.attributes.put(BEHIND_NAT, None);
    world.machine.must_apply(Command::RegisterInstance(Box::new(offer)));
    let after = Fleet::of(&world.machine.state, Addressing::ORIGINAL);
    let update = |number| after.update_since(&before, None, id(number));
    assert!(matches!(update(1), Some(NetworkUpdate::Delta(delta)) if delta.peers[0].behind_nat));
    assert!(matches!(update(2), Some(NetworkUpdate::Full(whole)) if whole.behind_nat));
    assert_ne!(before.places_checksum, after.places_checksum);
}
