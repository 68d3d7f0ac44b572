//! Property tests: validation never panics on arbitrary input, and an accepted task definition can be registered again
//! from its description.
#![allow(clippy::wildcard_enum_match_arm, reason = "descriptors have kinds that the ECS API does not use")]

use berth_proto::agent::v1 as agent;
use berth_proto::ecs::v1 as pb;
use berth_types::core::id::Ids;
use berth_types::core::time::Timestamp;
use berth_types::ec2::network::Addressing;
use berth_types::ecs::task_definition::TaskDefinition;
use berth_validation::ecs::{cluster, container_instance, report, service, task, task_definition};
use proptest::prelude::*;
use prost::Message;
use prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage, Value,
};
use serde_json::json;

use super::fixtures;
use super::json::{descriptor, message, typed};
use super::world::{self, World};

/// Sample strings for random requests: values that are meaningful in some field, and some that are invalid everywhere.
const TEXTS: [&str; 28] = [
    "",
    "web",
    "web:1",
    "web:0",
    "web:99999999999",
    "a b",
    "default",
    "service:web",
    "arn:aws:ecs:us-east-1:000000000000:service/default/web",
    "arn:aws:ecs:us-east-1:000000000000:task/default/00000000000000000000000000000001",
    "arn:",
    "00000000000000000000000000000001",
    "0000000000000000000000000000000é",
    "512",
    "1 vCPU",
    ".5 GB",
    "-1",
    "8000-8010",
    "9-1",
    "cpu",
    "instanceId",
    "attribute:x",
    "aws:key",
    "CPU",
    "MEMORY",
    "nginx@sha256:",
    "ALL",
    "\u{0}\u{ffff}",
];
const NUMBERS: [i64; 14] = [0, 1, -1, 2, 5, 6, 80, 100, 128, 256, 300, 65_535, 65_536, i64::MAX];
/// The maximum nesting depth of generated messages. At this depth only scalar fields are set.
const DEPTH: u32 = 5;

/// A seeded generator of random messages.
struct MessageGenerator(Ids);

impl MessageGenerator {
    fn below(&mut self, bound: u64) -> u64 {
        self.0.short() % bound
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        let at = self.below(u64::try_from(from.len()).expect("the length fits in u64"));
        from[usize::try_from(at).expect("the index fits in usize")]
    }

    fn message(&mut self, kind: &MessageDescriptor, depth: u32) -> DynamicMessage {
        let mut message = DynamicMessage::new(kind.clone());
        for field in kind.fields() {
            if let Some(value) = self.maybe(&field, depth) {
                message.set_field(&field, value);
            }
        }
        message
    }

    fn maybe(&mut self, field: &FieldDescriptor, depth: u32) -> Option<Value> {
        if self.below(2) == 0 { self.field(field, depth) } else { None }
    }

    fn field(&mut self, field: &FieldDescriptor, depth: u32) -> Option<Value> {
        // Skip maps outside the ECS package: only ECS maps have string values, and validation never reads the maps of
        // `google.protobuf` messages.
        if field.is_map() && field.parent_message().package_name() != "berth.ecs.v1" {
            return None;
        }
        if field.is_map() {
            let entries = (0..self.below(3)).map(|_| {
                (MapKey::String(self.pick(&TEXTS).to_owned()), Value::String(self.pick(&TEXTS).to_owned()))
            });
            return Some(Value::Map(entries.collect()));
        }
        if field.is_list() {
            let few = if self.below(10) == 0 { 12 } else { 3 };
            return (0..self.below(few))
                .map(|_| self.one(field, depth))
                .collect::<Option<_>>()
                .map(Value::List);
        }
        self.one(field, depth)
    }

    fn one(&mut self, field: &FieldDescriptor, depth: u32) -> Option<Value> {
        let number = self.pick(&NUMBERS);
        Some(match field.kind() {
            Kind::Message(kind) if depth < DEPTH => Value::Message(self.message(&kind, depth + 1)),
            Kind::String => Value::String(self.pick(&TEXTS).to_owned()),
            Kind::Bool => Value::Bool(self.below(2) == 0),
            Kind::Int32 => Value::I32(i32::try_from(number).unwrap_or(i32::MIN)),
            Kind::Int64 => Value::I64(number),
            Kind::Uint32 => Value::U32(u32::try_from(number).unwrap_or(u32::MAX)),
            Kind::Uint64 => Value::U64(u64::try_from(number).unwrap_or(u64::MAX)),
            Kind::Double => Value::F64(f64::NAN),
            Kind::Enum(kind) => {
                let known =
                    i64::try_from(kind.values().len()).expect("the number of enum values fits in i64");
                Value::EnumNumber(
                    i32::try_from(number.rem_euclid(known + 1)).expect("the enum number fits in i32"),
                )
            }
            _ => return None,
        })
    }

    /// Sets one random field, at any depth of an existing message, to a random value.
    fn mutate(&mut self, message: &mut DynamicMessage, depth: u32) {
        let fields: Vec<FieldDescriptor> = message.descriptor().fields().collect();
        let at = usize::try_from(
            self.below(u64::try_from(fields.len()).expect("the number of fields fits in u64")),
        )
        .expect("the index fits in usize");
        let field = &fields[at];
        if depth < DEPTH && message.has_field(field) && self.below(4) != 0 {
            match message.get_field_mut(field) {
                Value::Message(inner) => return self.mutate(inner, depth + 1),
                Value::List(items) => {
                    if let Some(Value::Message(inner)) = items.first_mut() {
                        return self.mutate(inner, depth + 1);
                    }
                }
                _ => {}
            }
        }
        if let Some(value) = self.field(field, depth) {
            message.set_field(field, value);
        }
    }

    fn request<M: Message + Default>(&mut self) -> M {
        let name = std::any::type_name::<M>().rsplit("::").next().expect("a type has a name");
        typed(&self.message(&descriptor(name), 0))
    }
}

/// Converts a task definition, as DescribeTaskDefinition returns it, back into a registration request.
fn as_request(definition: &TaskDefinition) -> pb::RegisterTaskDefinitionRequest {
    let described = definition.definition.to_owned_message();
    pb::RegisterTaskDefinitionRequest {
        family: described.family,
        task_role_arn: described.task_role_arn,
        execution_role_arn: described.execution_role_arn,
        network_mode: described.network_mode,
        container_definitions: described.container_definitions,
        volumes: described.volumes,
        placement_constraints: described.placement_constraints,
        requires_compatibilities: described.requires_compatibilities,
        cpu: described.cpu,
        memory: described.memory,
        tags: berth_types::core::tag::render(&definition.tags),
        pid_mode: described.pid_mode,
        ipc_mode: described.ipc_mode,
        proxy_configuration: described.proxy_configuration,
        inference_accelerators: described.inference_accelerators,
        ephemeral_storage: described.ephemeral_storage,
        runtime_platform: described.runtime_platform,
        enable_fault_injection: described.enable_fault_injection,
        trusted_execution_configuration: described.trusted_execution_configuration,
        client_token: None,
        empty_fields: described.empty_fields,
    }
}

/// Registers `request`. If it is accepted, checks that registering its description gives an identical definition.
/// Returns whether it was accepted.
fn registers_again(world: &mut World, request: &pb::RegisterTaskDefinitionRequest) -> bool {
    let admission = world.admission();
    let Ok((first, command)) = task_definition::register(request, &world.state, &admission) else {
        return false;
    };
    world.apply(command);
    let described =
        world.state.task_definition(&first).expect("the task definition was just registered").clone();
    let again = as_request(&described);
    let (second, command) = task_definition::register(&again, &world.state, &admission)
        .expect("a described task definition can be registered again");
    world.apply(command);
    let registered = world.state.task_definition(&second).expect("the task definition was just registered");
    assert_eq!(registered.definition, described.definition);
    assert_eq!(registered.facts, described.facts);
    assert_eq!(registered.tags, described.tags);
    true
}

fn world_with_service() -> World {
    let mut world = World::new();
    world.instance("default");
    world.web();
    let request = message(&json!({"serviceName": "web", "taskDefinition": "web", "desiredCount": 1}));
    let mut admission = world.admission();
    let (_, command) =
        service::create(&request, &world.state, &mut admission).expect("the CreateService request is valid");
    world.apply(command);
    world
}

#[test]
fn described_definitions_register_again_unchanged() {
    let mut world = World::new();
    let admitted = fixtures::requests().iter().filter(|request| registers_again(&mut world, request)).count();
    assert!(admitted >= 20, "{admitted}");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn mutated_definitions_are_rejected_or_register_again_unchanged(seed: u64, at: prop::sample::Index) {
        let mut world = World::new();
        let mut chaos = MessageGenerator(Ids::from_seed(seed.into()));
        let requests = fixtures::requests();
        let request = at.get(&requests);
        let mut dynamic = DynamicMessage::new(descriptor("RegisterTaskDefinitionRequest"));
        dynamic.merge(request.encode_to_vec().as_slice()).expect("both messages have the same schema");
        for _ in 0..=chaos.below(3) {
            chaos.mutate(&mut dynamic, 0);
        }
        registers_again(&mut world, &typed(&dynamic));
    }

    #[test]
    fn random_requests_succeed_or_fail_with_a_message(seed: u64) {
        let mut world = world_with_service();
        let mut chaos = MessageGenerator(Ids::from_seed(seed.into()));
        let mut admission = world.admission();
        let view = &world.state;
        let verdicts = [
            world::verdict(cluster::create(&chaos.request(), view, &mut admission.clone())),
            world::verdict(cluster::update(&chaos.request(), view, &mut admission.clone())),
            world::verdict(cluster::delete(&chaos.request(), view)),
            world::verdict(cluster::describe(&chaos.request(), view)),
            world::verdict(cluster::list(&chaos.request(), view)),
            world::verdict(task_definition::register(&chaos.request(), view, &admission)),
            world::verdict(task_definition::deregister(&chaos.request(), view)),
            world::verdict(task_definition::delete(&chaos.request(), view)),
            world::verdict(task_definition::describe(&chaos.request(), view)),
            world::verdict(task_definition::list(&chaos.request(), view)),
            world::verdict(task_definition::list_families(&chaos.request(), view)),
            world::verdict(service::create(&chaos.request(), view, &mut admission)),
            world::verdict(service::update(&chaos.request(), view, &mut admission)),
            world::verdict(service::delete(&chaos.request(), view)),
            world::verdict(service::describe(&chaos.request(), view)),
            world::verdict(service::list(&chaos.request(), view)),
            world::verdict(crate::run_task::run(&chaos.request(), view, &mut admission)),
            world::verdict(crate::run_task::start(&chaos.request(), view, &mut admission)),
            world::verdict(task::stop(&chaos.request(), view)),
            world::verdict(task::describe(&chaos.request(), view)),
            world::verdict(task::list(&chaos.request(), view)),
            world::verdict(container_instance::register(&chaos.request(), view, &mut admission)),
            world::verdict(container_instance::update_state(&chaos.request(), view)),
            world::verdict(container_instance::deregister(&chaos.request(), view)),
            world::verdict(container_instance::put_attributes(&chaos.request(), view)),
            world::verdict(container_instance::delete_attributes(&chaos.request(), view)),
            world::verdict(container_instance::describe(&chaos.request(), view)),
            world::verdict(container_instance::list(&chaos.request(), view)),
            world::verdict(container_instance::list_attributes(&chaos.request(), view)),
        ];
        for verdict in verdicts {
            prop_assert!(!verdict.ends_with(": "), "a refusal without a text: {verdict}");
        }
    }

    #[test]
    fn random_bytes_from_agents_cause_no_panic(bytes: Vec<u8>) {
        let world = World::new();
        if let Ok(hello) = agent::Hello::decode(bytes.as_slice()) {
            let (addressing, now) = (Addressing::DEFAULT, Timestamp::default());
            let _ = container_instance::from_hello(&hello, None, &addressing, &world.state, now);
        }
        if let Ok(seen) = agent::TaskReport::decode(bytes.as_slice()) {
            let _ = report::observed(&seen);
        }
    }
}
