//! Tests of the validation rules for container instances and their attributes.

use berth_proto::agent::v1 as agent;
use berth_proto::ecs::v1 as pb;
use berth_types::core::time::Timestamp;
use berth_types::ec2::network::{Addressing, PublicKey, TASK_ENI};
use serde_json::{Value as Json, json};

use crate::ecs::container_instance;
use crate::tests::json::message;
use crate::tests::world::{World, verdict, with};

fn resources() -> Json {
    json!([
        {"name": "CPU", "type": "INTEGER", "integerValue": 2048},
        {"name": "MEMORY", "type": "INTEGER", "integerValue": 4096},
        {"name": "PORTS", "type": "STRINGSET", "stringSetValue": ["22", "2375"]},
        {"name": "PORTS_UDP", "type": "STRINGSET", "stringSetValue": []},
    ])
}

#[test]
fn registration_requires_valid_resources_and_attributes() {
    let mut world = World::new();
    let mut admission = world.admission();
    let rows = [
        (json!({}), "ok"),
        (json!({"cluster": "gone"}), "ClusterNotFoundException: Cluster not found."),
        (
            json!({"totalResources": []}),
            "InvalidParameterException: totalResources must have CPU and MEMORY above 0.",
        ),
        (
            json!({"totalResources": [{"name": "CPU", "integerValue": -1}]}),
            "InvalidParameterException: The resource CPU has the invalid value -1.",
        ),
        (
            json!({"totalResources": [{"name": "PORTS", "stringSetValue": ["ssh"]}]}),
            "InvalidParameterException: \"ssh\" in PORTS is not a port.",
        ),
        (
            json!({"totalResources": [{"name": "TAPE", "integerValue": 1}]}),
            "InvalidParameterException: Unknown resource \"TAPE\": use CPU, MEMORY, PORTS, PORTS_UDP, GPU \
             or DISK.",
        ),
        (
            json!({"attributes": [{"name": "a b"}]}),
            "InvalidParameterException: An attribute name must have 1 to 128 letters, numbers, hyphens, underscores, \
             slashes and periods: \"a b\".",
        ),
        (
            json!({"platformDevices": [{"id": "0", "type": "GPU"}]}),
            "UnsupportedFeatureException: A container instance with platformDevices is not supported yet.",
        ),
    ];
    for (change, expected) in rows {
        let request = with(&json!({"totalResources": resources()}), change.clone());
        let found = verdict(container_instance::register(&message(&request), &world.state, &mut admission));
        assert_eq!(found, expected, "{change}");
    }
}

#[test]
fn a_hello_registers_the_instance_that_it_names() {
    let mut world = World::new();
    let registration: pb::RegisterContainerInstanceRequest = message(
        &json!({"totalResources": resources(), "attributes": [{"name": "ecs.availability-zone", "value": "a"}]}),
    );
    let hello = agent::Hello {
        container_instance_id: "0123456789abcdef0123456789abcdef".into(),
        cluster: "default".into(),
        total_resources: registration.total_resources,
        attributes: registration.attributes,
        host_name: "host-1".into(),
        ..agent::Hello::default()
    };
    let now = Timestamp::from_unix_ms(5);
    let (id, command) = container_instance::from_hello(&hello, None, &Addressing::DEFAULT, &world.state, now)
        .expect("the request is valid");
    world.apply(command);
    let instance = world.state.instance(id).expect("registered");
    assert_eq!(id.to_string(), hello.container_instance_id);
    assert_eq!((instance.capacity.cpu_units, instance.capacity.memory_mib), (2048, 4096));
    assert_eq!(instance.capacity.reserved_tcp_ports.iter().collect::<Vec<_>>(), [22, 2375]);
    assert_eq!((instance.zone(), instance.spec.ec2_instance_id()), ("a", "host-1"));

    let nameless = agent::Hello { container_instance_id: "host-1".into(), ..hello.clone() };
    assert_eq!(
        verdict(container_instance::from_hello(&nameless, None, &Addressing::DEFAULT, &world.state, now)),
        "InvalidParameterException: Invalid container instance id \"host-1\"."
    );
    let elsewhere = agent::Hello { cluster: "gone".into(), ..hello };
    assert_eq!(
        verdict(container_instance::from_hello(&elsewhere, None, &Addressing::DEFAULT, &world.state, now)),
        "ClusterNotFoundException: Cluster not found."
    );
}

#[test]
fn only_an_instance_with_an_address_block_advertises_task_eni() {
    let mut world = World::new();
    let registration: pb::RegisterContainerInstanceRequest =
        message(&json!({"totalResources": resources(), "attributes": [{"name": TASK_ENI}]}));
    let hello = agent::Hello {
        container_instance_id: "0123456789abcdef0123456789abcdef".into(),
        cluster: "default".into(),
        total_resources: registration.total_resources,
        attributes: registration.attributes,
        address: "10.0.0.1".into(),
        ..agent::Hello::default()
    };
    let (now, addressing) = (Timestamp::from_unix_ms(5), Addressing::DEFAULT);
    let place = |hello: &agent::Hello, world: &World| {
        container_instance::instance_network(hello, &world.state, &addressing)
            .expect("the instance id is valid")
    };
    let unreachable = agent::Hello { address: String::new(), ..hello.clone() };
    let unable = agent::Hello { attributes: Vec::new(), ..hello.clone() };
    assert_eq!((place(&unreachable, &world), place(&unable, &world)), (None, None));
    let given = place(&hello, &world).expect("an address block is free");
    assert!(addressing.range.contains_block(given.block));
    for (place, says_so) in [(None, false), (Some(given), true)] {
        let (id, command) = container_instance::from_hello(&hello, place, &addressing, &world.state, now)
            .expect("the request is valid");
        world.apply(command);
        let instance = world.state.instance(id).expect("registered");
        assert_eq!((instance.has_attribute(TASK_ENI), instance.network), (says_so, place));
    }
    assert_eq!(place(&hello, &world), Some(given), "it keeps its block");

    // With an encrypted task network, an instance without a valid public key cannot reach other hosts, so it loses the
    // `TASK_ENI` attribute. It keeps its address block, which its tasks still use.
    let addressing = Addressing { encrypted: true, ..addressing };
    let keyed = agent::Hello { public_key: PublicKey::new([7; 32]).to_string(), ..hello.clone() };
    let odd = agent::Hello { public_key: "none".into(), ..hello.clone() };
    for (hello, says_so) in [(hello, false), (odd, false), (keyed, true)] {
        let place = container_instance::instance_network(&hello, &world.state, &addressing)
            .expect("the instance id is valid");
        assert_eq!(
            place.map(|place| (place.block, place.public_key.is_some())),
            Some((given.block, says_so))
        );
        let (id, command) = container_instance::from_hello(&hello, place, &addressing, &world.state, now)
            .expect("the request is valid");
        world.apply(command);
        let instance = world.state.instance(id).expect("registered");
        assert_eq!((instance.has_attribute(TASK_ENI), instance.network), (says_so, place));
    }
}

#[test]
fn an_unusable_address_does_not_cost_a_host_its_place() {
    let mut world = World::new();
    let registration: pb::RegisterContainerInstanceRequest =
        message(&json!({"totalResources": resources(), "attributes": [{"name": TASK_ENI}]}));
    let mut register = |host: &str, address: &str| {
        let hello = agent::Hello {
            container_instance_id: host.repeat(32),
            host_name: host.into(),
            cluster: "default".into(),
            total_resources: registration.total_resources.clone(),
            attributes: registration.attributes.clone(),
            address: address.into(),
            ..agent::Hello::default()
        };
        let (now, addressing) = (Timestamp::from_unix_ms(5), Addressing::DEFAULT);
        let place = container_instance::instance_network(&hello, &world.state, &addressing)
            .expect("the instance id is valid");
        let (id, command) = container_instance::from_hello(&hello, place, &addressing, &world.state, now)
            .expect("the request is valid");
        world.apply(command);
        let instance = world.state.instance(id).expect("registered");
        assert_eq!(instance.network.map(|place| place.address), instance.address);
        assert_eq!(instance.has_attribute(TASK_ENI), instance.address.is_some());
        instance.address.map(|address| address.to_string()).unwrap_or_default()
    };
    assert_eq!(register("a", "127.0.0.1"), "127.0.0.1", "a cluster on one machine");
    assert_eq!(register("a", "10.0.0.1"), "10.0.0.1");
    assert_eq!(register("b", "127.0.0.1"), "");
    assert_eq!(register("b", "10.0.0.2"), "10.0.0.2");
    for address in ["", "127.0.0.1", "0.0.0.0"] {
        assert_eq!(register("b", address), "10.0.0.2", "{address}");
    }
}

#[test]
fn update_state_changes_existing_instances_and_reports_missing_ones() {
    let mut world = World::new();
    let id = world.instance("default").to_string();
    let missing = "0".repeat(32);
    let update = |change: Json, world: &World| {
        let request = with(&json!({"containerInstances": [id, missing], "status": "DRAINING"}), change);
        container_instance::update_state(&message(&request), &world.state)
    };
    let drained = update(json!({}), &world).expect("the request is valid");
    assert_eq!((drained.ids.len(), drained.failures[0].reason()), (1, "MISSING"));
    world.apply(drained.command.expect("one of the instances exists"));
    let none = update(json!({"containerInstances": [missing]}), &world).expect("the request is valid");
    assert_eq!(none.command, None);
    for status in [Json::Null, json!("REGISTERING")] {
        assert_eq!(
            verdict(update(json!({"status": status}), &world)),
            "InvalidParameterException: Container instance status should be one of [ACTIVE,DRAINING]."
        );
    }
    let list = |request: Json| {
        container_instance::list(&message(&request), &world.state).map(|page| page.items.len())
    };
    assert_eq!(list(json!({})), Ok(1));
    assert_eq!(list(json!({"status": "DRAINING"})), Ok(1));
    assert_eq!(list(json!({"status": "ACTIVE"})), Ok(0));
    assert_eq!(list(json!({"filter": "attribute:none exists"})), Ok(0));
    assert_eq!(list(json!({"filter": "not(attribute:none exists) and runningTasksCount == 0"})), Ok(1));
    assert_eq!(
        verdict(list(json!({"filter": "attribute:x exists and"}))),
        "InvalidParameterException: Invalid expression in filter, at character 23: expected attribute:NAME, \
         task:group, agentConnected, agentVersion, ec2InstanceId, registeredAt or runningTasksCount, found the end."
    );
    let deregister = |reference: &str| {
        let request = json!({"containerInstance": reference});
        verdict(container_instance::deregister(&message(&request), &world.state))
    };
    assert_eq!(deregister(&id), "ok");
    assert_eq!(
        deregister(&missing),
        "InvalidParameterException: The referenced container instance was not found."
    );
    assert_eq!(deregister(""), "InvalidParameterException: Container instance can not be blank.");
}

#[test]
fn attributes_are_put_listed_and_deleted() {
    let mut world = World::new();
    let id = world.instance("default").to_string();
    let put = |attribute: Json, world: &World| {
        let attribute = with(&json!({"name": "rack", "value": "r1", "targetId": id}), attribute);
        container_instance::put_attributes(&message(&json!({"attributes": [attribute]})), &world.state)
    };
    let rows = [
        (json!({}), "ok"),
        (json!({"value": null}), "ok"),
        (
            json!({"targetId": "0".repeat(32)}),
            "TargetNotFoundException: Could not find target 00000000000000000000000000000000.",
        ),
        (json!({"targetId": null}), "InvalidParameterException: targetId can not be blank."),
        (
            json!({"name": "ecs.capability.task-eni"}),
            "InvalidParameterException: The attribute ecs.capability.task-eni is reserved for the agent.",
        ),
        (
            json!({"value": " r1"}),
            "InvalidParameterException: The value of attribute rack must have at most 128 letters, numbers, \
             spaces and - _ . / \\ @ : + without leading or trailing spaces.",
        ),
    ];
    for (attribute, expected) in rows {
        assert_eq!(verdict(put(attribute.clone(), &world)), expected, "{attribute}");
    }
    let (response, command) = put(json!({}), &world).expect("the request is valid");
    assert!(response[0].target_id().ends_with(&id));
    world.apply(command);
    let list = |request: Json, world: &World| {
        let request = with(&json!({"targetType": "container-instance"}), request);
        container_instance::list_attributes(&message(&request), &world.state).map(|page| page.items)
    };
    assert_eq!(
        list(json!({"attributeName": "rack", "attributeValue": "r1"}), &world).map(|found| found.len()),
        Ok(1)
    );
    assert_eq!(
        list(json!({"attributeName": "rack", "attributeValue": "r2"}), &world).map(|found| found.len()),
        Ok(0)
    );
    assert_eq!(
        verdict(list(json!({"targetType": null}), &world)),
        "InvalidParameterException: targetType must be container-instance."
    );
    let request = json!({"attributes": [{"name": "rack", "targetId": id}]});
    let (_, command) = container_instance::delete_attributes(&message(&request), &world.state)
        .expect("the request is valid");
    world.apply(command);
    assert_eq!(list(json!({"attributeName": "rack"}), &world).map(|found| found.len()), Ok(0));
}
