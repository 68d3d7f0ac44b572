//! Tests of launch templates, from the API request to the machines that an Auto Scaling group launches.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use berth_state::ec2::view::vpc::Catalog;
use berth_types::autoscaling::group::TemplateRef;
use berth_types::autoscaling::{self, Driver, Group, Shape};
use berth_types::ec2::launch_template::{DEFAULT, LATEST};
use berth_types::ec2::vpc::Subnet;

use super::*;
use crate::tests::world::World;

type Data = pb::LaunchTemplateData;

fn text(text: &str) -> Option<String> {
    Some(text.to_owned())
}

fn of_type(name: &str) -> Data {
    Data { instance_type: text(name), ..Data::default() }
}

fn with_image(id: &str) -> Data {
    Data { image_id: text(id), ..Data::default() }
}

fn with_script(script: &str) -> Data {
    Data { user_data: Some(STANDARD.encode(script)), ..Data::default() }
}

fn drivers() -> Drivers {
    let shape = |name: &str, vcpus: u32, memory_mib, gpus| Shape {
        name: name.to_owned(),
        cpu_units: vcpus * 1_024,
        memory_mib,
        gpus,
        architecture: "x86_64".to_owned(),
        ..Shape::default()
    };
    let driver = Driver {
        name: "kvm".to_owned(),
        shapes: vec![shape("gpu", 4, 16_384, 1), shape("big", 8, 16_384, 0), shape("small", 2, 4_096, 0)],
        images: vec!["debian".to_owned(), "ubuntu".to_owned()],
        instance_types: BTreeMap::from([("r5.24xlarge".to_owned(), "big".to_owned())]),
        ..Driver::default()
    };
    Drivers::from_iter([(driver.name.clone(), Arc::new(driver))])
}

fn read(name: &str) -> Result<String, ApiError> {
    Ok(if name == "/golden" { image::id("kvm", "ubuntu") } else { "hunter2".to_owned() })
}

fn commit<T>(world: &mut World, maybe_accepted: MaybeAccepted<T>) -> Result<T, ApiError> {
    let (subject, command) = maybe_accepted?;
    if let Some(command) = command {
        world.apply(command);
    }
    Ok(subject)
}

fn put(world: &mut World, name: &str, token: &str, data: Data) -> Result<String, ApiError> {
    let request = pb::CreateLaunchTemplateRequest {
        launch_template_name: text(name),
        client_token: text(token),
        launch_template_data: Some(data),
        ..Default::default()
    };
    let mut admission = world.admission();
    let decided = create(&request, &read, &world.state, &mut admission);
    commit(world, decided)
}

fn add(world: &mut World, source: Option<&str>, token: &str, data: Data) -> Result<u32, ApiError> {
    let request = pb::CreateLaunchTemplateVersionRequest {
        launch_template_name: text("web"),
        source_version: source.and_then(text),
        client_token: text(token),
        launch_template_data: Some(data),
        ..Default::default()
    };
    let admission = world.admission();
    let decided = create_version(&request, &read, &world.state, &drivers(), &admission);
    commit(world, decided).map(|(_, number)| number)
}

/// Requests the deletion of versions, and returns the numbers of those that were deleted.
fn remove(world: &mut World, versions: &[&str]) -> Vec<i64> {
    let versions = versions.iter().map(ToString::to_string).collect();
    let request = pb::DeleteLaunchTemplateVersionsRequest {
        launch_template_name: text("web"),
        versions,
        ..Default::default()
    };
    let decided = delete_versions(&request, &world.state, &drivers());
    let deleted = commit(world, decided).unwrap().successfully_deleted_launch_template_versions;
    deleted.iter().map(|item| item.version_number()).collect()
}

fn group(id: &str, version: &str) -> Group {
    Group {
        name: "hosts".to_owned(),
        driver: "kvm".to_owned(),
        zones: vec!["rack1".to_owned()],
        template: Some(TemplateRef { id: id.to_owned(), version: version.to_owned() }),
        ..Group::default()
    }
}

fn store(world: &mut World, group: Group) {
    world.apply(autoscaling::Command::PutGroup(Box::new(group)).into());
}

/// Returns the machine types and the image that an Auto Scaling group launches with this template data.
fn launched(data: Data, overrides: &[&str]) -> Result<String, String> {
    let mut world = World::new();
    let id = put(&mut world, "web", "", data).map_err(|error| error.message)?;
    let instance_types = overrides.iter().map(ToString::to_string).collect();
    let (group, drivers) = (Group { instance_types, ..group(&id, DEFAULT) }, drivers());
    launch::check_new_types(&group, &world.state, &drivers)?;
    let resolved = launch::resolve(&group, &world.state, &drivers)?;
    let shapes: Vec<&str> = resolved.offers.iter().map(|offer| &*offer.shape.name).collect();
    Ok(format!("{} {}", shapes.join(","), resolved.image))
}

#[test]
fn instance_types_and_images_map_to_those_of_the_driver() {
    let range = |min, max| Some(pb::IntegerRange { min: Some(min), max });
    let requirements = pb::InstanceRequirements {
        vcpu_count: range(4, None),
        accelerator_count: range(0, Some(0)),
        ..Default::default()
    };
    let rows = [
        (Data::default(), &[][..], "gpu,big,small debian"),
        (of_type("big"), &[], "big debian"),
        (of_type("t3.medium"), &[], "small debian"),
        (of_type("m6g.large"), &[], "big debian"),
        (of_type("g4dn.xlarge"), &[], "gpu debian"),
        (of_type("r5.24xlarge"), &[], "big debian"),
        (of_type("big"), &["t3.micro", "t3.small", "m5.24xlarge", "gpu"], "small,gpu debian"),
        (Data { instance_requirements: Some(requirements), ..Data::default() }, &[], "big debian"),
        (with_image("ubuntu"), &["big"], "big ubuntu"),
        (with_image(&image::id("kvm", "ubuntu")), &["big"], "big ubuntu"),
        (with_image("resolve:ssm:/golden"), &["big"], "big ubuntu"),
        (with_image("ami-0abcdef1234567890"), &["big"], "big debian"),
        (
            with_image("resolve:ssm:/aws/service/ecs/optimized-ami/amazon-linux-2/recommended/image_id"),
            &["big"],
            "big debian",
        ),
    ];
    for (data, overrides, expected) in rows {
        assert_eq!(launched(data.clone(), overrides).as_deref(), Ok(expected), "{data:?}");
    }
    let errors = [
        (of_type("m5.24xlarge"), &[][..], "small (2 vCPU, 4096 MiB)"),
        (Data::default(), &["big", "smal"], "instance type smal."),
        (with_image("fedora"), &[], "Its images are: debian, ubuntu."),
        (with_image(&image::id("other", "ubuntu")), &[], "has no image"),
        (with_image("resolve:ssm:/aws/service/none"), &[], "is not an AMI id"),
    ];
    for (data, overrides, expected) in errors {
        let error = launched(data, overrides).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn versions_inherit_data_and_client_tokens_are_idempotent() {
    let mut world = World::new();
    let script = "echo ECS_CLUSTER=prod >> f; echo 'ECS_INSTANCE_ATTRIBUTES={\"disk\":\"ssd\"}' >> f";
    let first =
        Data { instance_type: text("small"), image_id: text("resolve:ssm:/golden"), ..with_script(script) };
    let id = put(&mut world, "web", "a", first.clone()).unwrap();
    assert_eq!(put(&mut world, "web", "a", first.clone()), Ok(id.clone()));
    let code = |error: ApiError| error.exception;
    assert_eq!(put(&mut world, "web", "b", first).map_err(code), Err(Ec2Error::TemplateNameExists.into()));
    let mismatch = Ec2Error::IdempotentParameterMismatch.into();
    assert_eq!(put(&mut world, "other", "a", Data::default()).map_err(code), Err(mismatch));
    for _ in 0..2 {
        assert_eq!(add(&mut world, Some(LATEST), "c", of_type("big")), Ok(2));
    }
    assert_eq!(add(&mut world, None, "c", of_type("big")).map_err(code), Err(mismatch));
    assert_eq!(add(&mut world, None, "", of_type("big")), Ok(3));

    let drivers = drivers();
    let second = launch::resolve(&group(&id, "2"), &world.state, &drivers).unwrap();
    assert_eq!((second.cluster.unwrap().as_str(), second.attributes.value("disk")), ("prod", Some("ssd")));
    assert_eq!((&*second.offers[0].instance_type, &*second.image), ("big", "ubuntu"));
    assert_eq!(launch::user_data(&world.state, &(id.clone(), 2)), Some(script.into()));
    let third = launch::resolve(&group(&id, LATEST), &world.state, &drivers).unwrap();
    assert_eq!((third.template, third.cluster), (Some((id.clone(), 3)), None));

    assert_eq!(remove(&mut world, &["1", "3", "3", "9"]), [3]);
    assert_eq!(launch::user_data(&world.state, &(id, 3)), None);
    assert_eq!(add(&mut world, None, "", Data::default()), Ok(4));
}

#[test]
fn a_template_in_use_by_a_group_cannot_be_deleted_or_broken() {
    let mut world = World::new();
    let id = put(&mut world, "web", "", of_type("small")).unwrap();
    assert_eq!(add(&mut world, None, "", of_type("big")), Ok(2));
    let request = pb::DeleteLaunchTemplateRequest { launch_template_id: text(&id), ..Default::default() };
    let (_, racing) = delete(&request, &world.state).unwrap();
    store(&mut world, group(&id, "2"));
    assert!(world.try_apply(racing).is_err());
    assert!(delete(&request, &world.state).unwrap_err().message.contains("group hosts"));
    assert!(remove(&mut world, &["2"]).is_empty());

    store(&mut world, Group { name: "follower".to_owned(), ..group(&id, LATEST) });
    let error = add(&mut world, None, "", of_type("huge")).unwrap_err();
    assert!(error.message.contains("group follower uses version $Latest"), "{error}");
}

#[test]
fn bad_contents_are_rejected_without_quoting_secrets() {
    let tag = |key: &str| pb::LaunchTemplateTagSpecification {
        resource_type: text("instance"),
        tags: vec![pb::Tag { key: text(key), value: None }],
    };
    let rows = [
        (Data { user_data: text("hunter2!"), ..Data::default() }, "BASE64"),
        (with_script(&"hunter2 ".repeat(2_049)), "limited to 16384 bytes"),
        (with_script("echo ECS_CLUSTER=hunter2?"), "must be a cluster's name"),
        (with_script("echo ECS_CLUSTER=$(hunter2)"), "cannot be determined"),
        (
            with_script(r#"echo 'ECS_INSTANCE_ATTRIBUTES={"berth.capacity-provider":"hunter2"}'"#),
            "begins with",
        ),
        (with_image("resolve:ssm:/password"), "is not an AMI id"),
        (Data { key_name: Some("x".repeat(70_000)), ..Data::default() }, "limited to 65536 bytes"),
        (Data { tag_specifications: vec![tag("berth:cluster")], ..Data::default() }, "reserved"),
        (Data { instance_requirements: Some(Default::default()), ..of_type("big") }, "together"),
    ];
    for (data, expected) in rows {
        let message = put(&mut World::new(), "web", "", data).unwrap_err().message;
        assert!(message.contains(expected) && !message.contains("hunter2"), "{message}");
    }
    let mut world = World::new();
    let data = with_script("PASSWORD=hunter2");
    put(&mut world, "web", "", data.clone()).unwrap();
    assert!(!format!("{:?}", world.state.launch_templates()).contains(data.user_data()));
}

#[test]
fn an_empty_fleet_has_default_zones_even_after_a_group_is_created() {
    let mut world = World::new();
    let names = |world: &World, drivers: &Drivers| {
        let subnets = Catalog::new(&world.state, drivers, 0).all::<Subnet>();
        Vec::from_iter(subnets.iter().filter_map(|it| berth_types::ec2::subnet::zone(&it.id))).join(" ")
    };
    let region = world.state.scope().region.clone();
    assert_eq!(names(&world, &Drivers::new()), format!("{region}a {region}b {region}c"));
    store(&mut world, Group { template: None, ..group("", "") });
    assert_eq!(names(&world, &drivers()), format!("rack1 {region}b {region}c"));
    let shapes = vec![Shape { zones: vec!["rack2".to_owned()], ..Shape::default() }];
    let zoned = Drivers::from_iter([("kvm".to_owned(), Arc::new(Driver { shapes, ..Driver::default() }))]);
    assert_eq!(names(&world, &zoned), "rack1 rack2");
}
