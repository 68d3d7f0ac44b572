//! Generates random changes to everything that DNS names depend on. The changes are written directly to the state's
//! tables, to reach many states quickly.

use core::net::Ipv4Addr;
use std::sync::Arc;

use berth_proto::ecs::v1 as ecs;
use berth_proto::route53::v1 as route53_pb;
use berth_types::core::id::{DeploymentId, InstanceId, TaskId};
use berth_types::core::wire::Wire;
use berth_types::ec2::network::{AwsvpcConfig, Block, Interface, Source};
use berth_types::ec2::security_group::{Peer, Protocol, Rule, SecurityGroup};
use berth_types::ec2::vpc::{Association, Kind as _, Resource, Subnet, Vpc};
use berth_types::ecs::instance_health::{Verdict, Withdrawal};
use berth_types::ecs::service::ServiceStatus;
use berth_types::ecs::task::{Health, TaskStatus};
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::elbv2::{LoadBalancer, TaskTargetStatus};
use berth_types::route53;
use berth_types::servicediscovery::{CloudMapService, Instance, Kind, Namespace, Records};
use serde_json::json;

use crate::command::{Command, Envelope};
use crate::fixture::{self, Machine, SeededRng};
use crate::json::message;
use crate::servicediscovery::view::alias;
use crate::state::Installation;

const TASKS: u8 = 10;
const SERVICES: u64 = 4;
const GROUPS: u64 = 3;
const HOSTS: u64 = 3;

pub(super) struct World {
    pub(super) state: Installation,
    definition: TaskDefinition,
}

/// Returns all addresses that tasks can have. No two tasks share an address.
pub(super) fn addresses() -> impl Iterator<Item = Ipv4Addr> {
    (0..TASKS).flat_map(|task| [[10, 0, 1, task], [100, 64, task % 2, task]]).map(Ipv4Addr::from)
}

fn block(text: &str) -> Block {
    text.parse().expect("the text is a valid CIDR block")
}

/// Returns a random security group id or name. The group may not exist.
fn group(seeded_rng: &mut SeededRng) -> String {
    format!("{}{}", seeded_rng.pick(&["sg-", "group"]), seeded_rng.below(GROUPS))
}

fn rules(seeded_rng: &mut SeededRng) -> Vec<Rule> {
    let rule = |_| {
        let peer = match seeded_rng.below(5) {
            0 => Peer::Addresses(block(seeded_rng.pick::<&str>(&["0.0.0.0/0", "100.64.0.0/24"]))),
            1 => Peer::Addresses(block("10.0.0.0/16")),
            _ => Peer::Group(format!("sg-{}", seeded_rng.below(GROUPS))),
        };
        Rule::new(Protocol::Tcp, *seeded_rng.pick(&[None, Some((80, 80)), Some((81, 81))]), peer)
    };
    (0..2).map(rule).collect()
}

// === impl World ===

impl World {
    pub(super) fn new() -> Self {
        let containers = json!([{"name": "app", "portMappings": [{"containerPort": 80, "name": "http"}]}]);
        let definition = Wire::new(message(&json!({"containerDefinitions": containers})));
        let definition = TaskDefinition { definition, ..fixture::definition("web", 1, 1, 1) };
        let mut machine = Machine::new();
        machine.define(&definition);
        (1..=HOSTS).for_each(|number| machine.register(fixture::instance(number.into(), "a", 1024, 1024)));
        let mut world = Self { state: machine.state, definition };
        (0..2).for_each(|number| world.put_namespace(number, Kind::Private));
        let zone = route53::Zone {
            id: "Z1".to_owned(),
            name: "shop.test".to_owned(),
            caller_reference: String::new(),
            comment: None,
            vpcs: Default::default(),
            tags: Default::default(),
        };
        world.apply(Command::Route53(Box::new(route53::Command::Create(zone))));
        world
    }

    /// Creates a test state with Service Connect services whose tasks are all in one security group, which allows
    /// traffic from its own members.
    pub(super) fn of_one_group(services: u64, tasks: u64) -> Self {
        let mut world = Self::new();
        let ingress = vec![Rule::new(Protocol::Tcp, None, Peer::Group("sg-0".to_owned()))];
        world.put_group(0, SecurityGroup { ingress, egress: vec![Rule::allow_all()], ..Default::default() });
        for service in 0..services {
            let connect = json!({"services": [{"portName": "http", "discoveryName": format!("p{service}")}]});
            world.put_service(service, 0, &["sg-0".to_owned()], connect, Vec::new());
            for task in 0..tasks {
                let address = [100, 64, service.to_le_bytes()[0], task.to_le_bytes()[0]].into();
                world.put_task(service * tasks + task, (service, 1), vec!["sg-0".to_owned()], address);
            }
        }
        world.state.rebuild_index();
        world
    }

    pub(super) fn remove_first_task(&mut self) {
        self.state.remove_task(TaskId::new(0));
    }

    pub(super) fn step(&mut self, seeded_rng: &mut SeededRng) {
        match seeded_rng.below(23) {
            0..=6 => self.change_task(seeded_rng),
            7..=9 => self.change_service(seeded_rng),
            10..=12 => self.change_group(seeded_rng),
            13 => self.change_host(seeded_rng),
            14 => self.change_name(seeded_rng),
            15 => self.put_namespace(
                seeded_rng.below(2),
                *seeded_rng.pick(&[Kind::Private, Kind::Public, Kind::Http]),
            ),
            16 => self.change_vpc(seeded_rng),
            17 => self.change_record(seeded_rng),
            20..=22 => self.change_verdict(seeded_rng),
            18 => {
                let name = format!("lb{}", seeded_rng.below(2));
                let balancer =
                    LoadBalancer { name: name.clone(), id: seeded_rng.below(2), ..Default::default() };
                self.state.elb.balancers.insert(name, Arc::new(balancer));
            }
            _ => {
                let defaults =
                    json!({"serviceConnectDefaults": {"namespace": self.namespace_arn(seeded_rng.below(2))}});
                let cluster = berth_types::ecs::cluster::Cluster {
                    spec: Wire::new(message(&defaults)),
                    ..fixture::cluster()
                };
                self.state.clusters.insert(cluster.name.clone(), cluster);
            }
        }
        self.rebuild_index();
    }

    /// Rebuilds the lookup index on a copy of the state, and takes only the index from that copy. Rebuilding in place
    /// would make every task look changed, which would hide bugs where the incremental `NameTracker` misses a change.
    fn rebuild_index(&mut self) {
        let mut copy = self.state.clone();
        copy.rebuild_index();
        self.state.index = copy.index.clone();
    }

    fn apply(&mut self, command: Command) {
        let envelope = Envelope { command, issued_at: fixture::START, traceparent: None };
        let _rejected_or_not = self.state.apply(self.state.revision() + 1, &envelope);
    }

    fn namespace_arn(&self, number: u64) -> String {
        self.state.scope().discovery(format_args!("namespace/ns-{number}"))
    }

    fn put_namespace(&mut self, number: u64, kind: Kind) {
        let namespace = Namespace {
            id: format!("ns-{number}"),
            name: format!("space{number}"),
            kind,
            description: String::new(),
            request_id: String::new(),
            ttl_s: 5,
            created_at: fixture::START,
            tags: Default::default(),
            generation: 1,
        };
        self.state.discovery.namespaces.insert(namespace.id.clone(), Arc::new(namespace));
    }

    fn change_name(&mut self, seeded_rng: &mut SeededRng) {
        let id = format!("srv-{}", seeded_rng.below(2));
        let attributes = [("AWS_INSTANCE_IPV4".to_owned(), "10.9.9.9".to_owned())].into();
        let by_hand = ("one".to_owned(), Arc::new(Instance { attributes, ..Default::default() }));
        let name = CloudMapService {
            id: id.clone(),
            name: (*seeded_rng.pick(&["web", "api"])).to_owned(),
            namespace: format!("ns-{}", seeded_rng.below(2)),
            records: Some(Records { is_weighted: false, ttls_s: [("A".to_owned(), 5)].into() }),
            instances: seeded_rng.percent(50).then_some(by_hand).into_iter().collect(),
            ..CloudMapService::default()
        };
        let names = &mut self.state.discovery.names;
        if seeded_rng.percent(20) {
            names.remove(&id)
        } else {
            names.insert(id, Arc::new(name))
        };
    }

    fn change_service(&mut self, seeded_rng: &mut SeededRng) {
        let number = seeded_rng.below(SERVICES);
        if seeded_rng.percent(15) {
            let service = self.state.services.get_mut(&fixture::service_key(&format!("s{number}")));
            service.into_iter().for_each(|service| Arc::make_mut(service).status = ServiceStatus::Draining);
            return;
        }
        let alias = json!({"port": 80, "dnsName": seeded_rng.pick(&["", "web", "api", "web.space0"])});
        let mut port =
            json!({"portName": "http", "discoveryName": format!("p{number}"), "clientAliases": [alias]});
        if seeded_rng.percent(20) {
            port["tls"] = json!({});
        }
        let mut connect = json!({"services": [port]});
        if seeded_rng.percent(40) {
            connect["networkAliases"] =
                json!([{"securityGroup": group(seeded_rng), "names": [seeded_rng.pick(&["web", "db"])]}]);
        }
        let arn = self.state.scope().discovery(format_args!("service/srv-{}", seeded_rng.below(3)));
        let registries = vec![ecs::ServiceRegistry { registry_arn: Some(arn), ..Default::default() }];
        let groups: Vec<String> = (0..seeded_rng.below(3)).map(|_| group(seeded_rng)).collect();
        self.put_service(number, seeded_rng.below(2), &groups, connect, registries);
    }

    fn put_service(
        &mut self,
        number: u64,
        namespace: u64,
        groups: &[String],
        mut connect: serde_json::Value,
        service_registries: Vec<ecs::ServiceRegistry>,
    ) {
        (connect["enabled"], connect["namespace"]) = (true.into(), self.namespace_arn(namespace).into());
        let network = json!({"awsvpcConfiguration": {"subnets": ["subnet-1"], "securityGroups": groups}});
        let spec = message(&json!({"serviceConnectConfiguration": connect, "networkConfiguration": network}));
        let mut service = fixture::service(&format!("s{number}"), 1, &self.definition.key);
        service.spec = Wire::new(ecs::Service { service_registries, ..spec });
        for (kind, name) in [(176, format!("p{number}")), (177, alias::reservation_name(&service.key))] {
            let name = CloudMapService {
                id: format!("srv-{number}-{kind}"),
                name,
                namespace: format!("ns-{namespace}"),
                owner: Some(service.key.clone()),
                endpoint: Some(Ipv4Addr::new(169, 254, kind, number.to_le_bytes()[0])),
                ..CloudMapService::default()
            };
            self.state.discovery.names.insert(name.id.clone(), Arc::new(name));
        }
        self.state.put_service(service);
    }

    fn change_group(&mut self, seeded_rng: &mut SeededRng) {
        let number = seeded_rng.below(GROUPS);
        if seeded_rng.percent(15) {
            self.state.security_groups.remove(&format!("sg-{number}"));
            return;
        }
        let egress = if seeded_rng.percent(50) { vec![Rule::allow_all()] } else { rules(seeded_rng) };
        let vpc_id = seeded_rng.percent(40).then(|| "vpc-1".to_owned());
        self.put_group(
            number,
            SecurityGroup { ingress: rules(seeded_rng), egress, vpc_id, ..Default::default() },
        );
    }

    fn put_group(&mut self, number: u64, group: SecurityGroup) {
        let group = SecurityGroup { id: format!("sg-{number}"), name: format!("group{number}"), ..group };
        self.state.security_groups.insert(group.id.clone(), Arc::new(group));
    }

    fn change_host(&mut self, seeded_rng: &mut SeededRng) {
        let mut host = fixture::instance((seeded_rng.below(HOSTS) + 1).into(), "a", 1024, 1024);
        host.connected = seeded_rng.percent(70);
        // The first address is inside the VPC's CIDR block, so choosing it changes which clients match a rule for that
        // block.
        host.address = Some((*seeded_rng.pick(&[[10, 0, 9, 1], [192, 168, 0, 1], [192, 168, 0, 2]])).into());
        self.state.put_instance(host);
    }

    fn change_verdict(&mut self, seeded_rng: &mut SeededRng) {
        let mut verdict = Verdict::new(Vec::new(), *seeded_rng.pick(&[Withdrawal::None, Withdrawal::Tasks]));
        verdict.exceptions.insert(fixture::service_key(&format!("s{}", seeded_rng.below(SERVICES))));
        let host = InstanceId::new((seeded_rng.below(HOSTS) + 1).into());
        self.apply(Command::SetVerdicts(vec![(host, verdict)]));
    }

    fn change_vpc(&mut self, seeded_rng: &mut SeededRng) {
        let none = Association { id: String::new(), target: String::new() };
        let vpc = Vpc {
            cidrs: vec![(String::new(), block("10.0.0.0/16"))],
            main_table: none.clone(),
            default_acl: String::new(),
            default_group: format!("sg-{}", seeded_rng.below(GROUPS)),
            tenancy: String::new(),
            dns_support: true,
            dns_hostnames: true,
            usage_metrics: false,
            ipv6_cidrs: Vec::new(),
        };
        let subnet = Subnet::new("vpc-1".to_owned(), Some(block("10.0.1.0/24")), "a".to_owned(), none);
        let vpc = Resource::new(format!("{}-1", Vpc::PREFIX), vpc).untyped();
        for resource in [vpc, Resource::new("subnet-1".to_owned(), subnet).untyped()] {
            self.state.vpcs.resources.insert(resource.id.clone(), Arc::new(resource));
        }
    }

    fn change_record(&mut self, seeded_rng: &mut SeededRng) {
        let set = Wire::new(route53_pb::ResourceRecordSet {
            name: Some(format!("r{}.shop.test.", seeded_rng.below(2))),
            r#type: Some("A".to_owned()),
            ttl: Some(60),
            resource_records: vec![route53_pb::ResourceRecord { value: Some("10.0.0.1".to_owned()) }],
            ..Default::default()
        });
        let edit = route53::Edit::Records(vec![(
            *seeded_rng.pick(&[route53::Action::Upsert, route53::Action::Delete]),
            set,
        )]);
        self.apply(Command::Route53(Box::new(route53::Command::Edit("Z1".to_owned(), edit))));
    }

    fn change_task(&mut self, seeded_rng: &mut SeededRng) {
        let number = seeded_rng.below(TASKS.into());
        let id = TaskId::new(number.into());
        if self.state.task(id).is_none() {
            let groups = (0..=seeded_rng.below(2)).map(|_| group(seeded_rng)).collect();
            let address = addresses()
                .nth(usize::try_from(2 * number + seeded_rng.below(2)).expect("the index fits in usize"));
            self.put_task(
                number,
                (seeded_rng.below(SERVICES), seeded_rng.below(HOSTS) + 1),
                groups,
                address.expect("every task has two addresses"),
            );
        } else if seeded_rng.percent(30) {
            self.state.remove_task(id);
        } else if let Some(task) = self.state.tasks.get_mut(&id).map(Arc::make_mut) {
            task.observed.health = *seeded_rng.pick(&[Health::Healthy, Health::Unhealthy]);
            task.observed.last_status =
                *seeded_rng.pick(&[TaskStatus::Running, TaskStatus::Running, TaskStatus::Stopped]);
        }
    }

    fn put_task(
        &mut self,
        number: u64,
        (service, host): (u64, u64),
        security_groups: Vec<String>,
        address: Ipv4Addr,
    ) {
        let service = fixture::service(&format!("s{service}"), 1, &self.definition.key);
        let mut task = fixture::service_task(
            number.into(),
            host.into(),
            &self.definition,
            &service,
            DeploymentId::new(1),
        );
        task.network = Some(Arc::new(AwsvpcConfig { subnets: Vec::new(), security_groups }));
        task.observed = fixture::observation(1, TaskStatus::Running, fixture::START);
        task.observed.address = Some(address);
        task.standing = (!number.is_multiple_of(4)).then_some(TaskTargetStatus::Healthy);
        task.scheduling.interface = self.state.vpcs().has_resources().then(|| {
            let (vpc_id, subnet_id) = ("vpc-1".to_owned(), "subnet-1".to_owned());
            Arc::new(Interface {
                ipv6: None,
                vpc_id,
                subnet_id,
                cidr: Some(block("10.0.1.0/24")),
                source: Source::Instance(String::new()),
            })
        });
        self.state.put_task(task);
    }
}
