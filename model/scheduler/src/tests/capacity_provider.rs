//! Tests capacity providers, their Auto Scaling groups, and the requests that use them.

use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_state::command::{Command, Outcome};
use berth_state::ecs::view::capacity_provider::{group_of, settings, used_by};
use berth_types::autoscaling::{self, Driver, Drivers, Group, Shape};
use berth_types::core::error::ApiError;
use berth_types::core::id::{Ids, InstanceId, ServiceKey};
use berth_types::ec2::subnet;
use berth_types::ecs::capacity_provider::{ATTRIBUTE, CAPACITY_TIMEOUT};
use berth_types::ecs::task::Task;
use berth_validation::Accepted;
use berth_validation::ecs::{capacity_provider, cluster, container_instance, service, task};
use serde_json::{Value as Json, json};

use crate::explain::explain;
use crate::queue;
use crate::tests::json::message;
use crate::tests::world::{World, verdict, with};

fn drivers() -> Drivers {
    let shape = |(name, cpus, gib, gpus, architecture): (&str, u32, u32, u32, &str)| Shape {
        name: name.to_owned(),
        cpu_units: cpus * 1024,
        memory_mib: gib * 1024,
        gpus,
        architecture: architecture.to_owned(),
        ..Shape::default()
    };
    let shapes = [
        ("small", 1, 1, 0, "x86_64"),
        ("medium", 2, 4, 0, "x86_64"),
        ("arm", 4, 8, 0, "arm64"),
        ("gpu", 8, 64, 1, "x86_64"),
    ];
    let driver = Driver { name: "test".into(), shapes: shapes.map(shape).to_vec(), ..Driver::default() };
    Drivers::from_iter([("test".to_owned(), driver.into())])
}

fn commit<T>(world: &mut World, accepted: Accepted<T>) -> Result<T, ApiError> {
    let (subject, command) = accepted?;
    world.apply(command);
    Ok(subject)
}

fn create(world: &mut World, request: &Json) -> Result<String, ApiError> {
    let mut admission = world.admission();
    let accepted = capacity_provider::create(&message(request), &world.state, &drivers(), &mut admission);
    commit(world, accepted)
}

fn update(world: &mut World, request: &Json) -> Result<String, ApiError> {
    let mut admission = world.admission();
    let accepted = capacity_provider::update(&message(request), &world.state, &drivers(), &mut admission);
    commit(world, accepted)
}

fn delete(world: &mut World, name: &str) -> String {
    let admission = world.admission();
    let accepted =
        capacity_provider::delete(&message(&json!({"capacityProvider": name})), &world.state, &admission);
    verdict(commit(world, accepted))
}

fn delete_cluster(world: &mut World, name: &str) -> String {
    let accepted = cluster::delete(&message(&json!({"cluster": name})), &world.state);
    verdict(commit(world, accepted))
}

fn associate(world: &mut World, cluster: &str, providers: &[&str], default: &[&str]) -> String {
    let request = json!({"cluster": cluster, "capacityProviders": providers, "defaultCapacityProviderStrategy": items(default)});
    let accepted = capacity_provider::put_cluster_providers(&message(&request), &world.state);
    verdict(commit(world, accepted))
}

fn items(providers: &[&str]) -> Json {
    providers.iter().map(|name| json!({"capacityProvider": name, "weight": 1})).collect()
}

fn asg_provider(name: &str, group: &str, scaling: &str) -> Json {
    let arn =
        format!("arn:aws:autoscaling:us-east-1:000000000000:autoScalingGroup:x:autoScalingGroupName/{group}");
    json!({"name": name, "autoScalingGroupProvider": {"autoScalingGroupArn": arn, "managedScaling": {"status": scaling}}})
}

fn managed(name: &str, requirements: Json) -> Json {
    let subnets = [subnet::id("subnet", "one"), subnet::id("subnet", "two")];
    let mut template =
        json!({"ec2InstanceProfileArn": "profile", "networkConfiguration": {"subnets": subnets}});
    if !requirements.is_null() {
        template["instanceRequirements"] = requirements;
    }
    json!({"name": name, "cluster": "default", "managedInstancesProvider": {"infrastructureRoleArn": "role", "instanceLaunchTemplate": template}})
}

fn group(world: &mut World, name: &str, protects_new_instances: bool) {
    let group = Group { name: name.to_owned(), max: 5, protects_new_instances, ..Group::default() };
    world.apply(autoscaling::Command::PutGroup(Box::new(group)).into());
}

fn host(world: &mut World, provider: &str) -> InstanceId {
    let id = world.instance("default");
    let request = json!({"attributes": [{"name": ATTRIBUTE, "value": provider, "targetId": id.to_string()}]});
    let accepted = container_instance::put_attributes(&message(&request), &world.state);
    commit(world, accepted).expect("the attribute is accepted");
    id
}

fn decide_run(world: &mut World, request: Json) -> Result<crate::run_task::Start, ApiError> {
    let mut admission = world.admission();
    crate::run_task::run(
        &message(&with(&json!({"taskDefinition": "web"}), request)),
        &world.state,
        &mut admission,
    )
}

/// Calls RunTask and applies its command. Returns the tasks and the failure reasons.
fn run(world: &mut World, request: Json) -> (Vec<Task>, Vec<String>) {
    let start = decide_run(world, request).expect("RunTask is accepted");
    start.command.into_iter().for_each(|command| drop(world.apply(command)));
    let tasks =
        start.tasks.iter().map(|id| Task::clone(world.state.task(*id).expect("the started task exists")));
    (tasks.collect(), start.failures.iter().map(|failure| failure.reason().to_owned()).collect())
}

fn create_service(world: &mut World, request: Json) -> Result<ServiceKey, ApiError> {
    let mut admission = world.admission();
    let request = with(&json!({"serviceName": "web", "taskDefinition": "web"}), request);
    let accepted = service::create(&message(&request), &world.state, &mut admission);
    commit(world, accepted)
}

fn update_service(world: &mut World, request: Json) -> Result<pb::Service, ApiError> {
    let mut admission = world.admission();
    let accepted =
        service::update(&message(&with(&json!({"service": "web"}), request)), &world.state, &mut admission);
    let key = commit(world, accepted)?;
    Ok(world.state.service(&key).expect("the service exists").spec.to_owned_message())
}

/// Returns a world with the task definition `web` and two capacity providers: `pool`, which has an Auto Scaling group
/// and managed scaling, and `hand`, which has neither.
fn world_with_providers() -> World {
    let mut world = World::new();
    world.web();
    group(&mut world, "machines", false);
    create(&mut world, &asg_provider("pool", "machines", "ENABLED")).expect("the provider is created");
    create(&mut world, &asg_provider("hand", "made-up", "DISABLED")).expect("the provider is created");
    assert_eq!(associate(&mut world, "default", &["pool", "hand", "FARGATE"], &[]), "ok");
    world
}

#[test]
fn only_an_existing_group_is_limited_to_one_provider_and_cluster() {
    let mut world = world_with_providers();
    assert!(
        verdict(create(&mut world, &asg_provider("second", "machines", "ENABLED")))
            .contains("provider: pool.")
    );
    create(&mut world, &asg_provider("second", "made-up", "ENABLED")).expect("the provider is created");
    world.cluster("other");
    assert!(
        associate(&mut world, "other", &["pool"], &[]).ends_with("already associated with cluster: default.")
    );
    assert_eq!(associate(&mut world, "other", &["hand", "second"], &["second"]), "ok");
    assert!(delete(&mut world, "second").contains("associated with cluster: other"));
    assert_eq!(delete_cluster(&mut world, "other"), "ok");
    assert_eq!(delete(&mut world, "second"), "ok");
}

#[test]
fn termination_protection_needs_managed_scaling_and_instance_protection() {
    let mut world = world_with_providers();
    group(&mut world, "safe", true);
    let protection = json!({"autoScalingGroupProvider": {"managedTerminationProtection": "ENABLED"}});
    let refused = verdict(update(&mut world, &with(&protection, json!({"name": "pool"}))));
    assert!(refused.contains("must have instance protection from scale in enabled"), "{refused}");
    let refused =
        verdict(create(&mut world, &with(&asg_provider("p", "safe", "DISABLED"), protection.clone())));
    assert!(refused.contains("managed scaling must be enabled"), "{refused}");
    create(&mut world, &asg_provider("p", "safe", "ENABLED")).expect("the provider is created");
    update(&mut world, &with(&protection, json!({"name": "p"}))).expect("the update is accepted");
    let provider = world.state.capacity_provider("p").expect("the provider exists");
    assert!(settings(provider).protects_instances);
    assert_eq!(provider.spec.update_status(), pb::CapacityProviderUpdateStatus::UpdateComplete);
}

#[test]
fn claim_20_a_provider_in_use_is_not_removed_and_its_user_is_named() {
    let mut world = world_with_providers();
    create_service(&mut world, json!({"desiredCount": 0, "capacityProviderStrategy": items(&["hand"])}))
        .expect("the service is created");
    let (tasks, _) = run(&mut world, json!({"capacityProviderStrategy": items(&["pool"])}));
    assert!(delete(&mut world, "hand").ends_with("It is in use by service web."));
    assert_eq!(
        associate(&mut world, "default", &["hand"], &[]),
        format!(
            "ResourceInUseException: The capacity provider pool is in use by task {} and cannot be removed.",
            tasks[0].id
        )
    );
    assert_eq!(associate(&mut world, "default", &["hand", "pool"], &[]), "ok");
}

#[test]
fn run_task_splits_by_provider_and_queues_only_with_managed_scaling() {
    let mut world = world_with_providers();
    let refused = verdict(decide_run(&mut world, json!({"capacityProviderStrategy": items(&["hand"])})));
    assert!(refused.contains("No Container Instances were found"), "{refused}");
    let both = json!({"count": 4, "capacityProviderStrategy": items(&["pool", "hand"])});
    let (tasks, failures) = run(&mut world, both.clone());
    assert_eq!((tasks.len(), failures), (2, vec!["NO ACTIVE INSTANCES".to_owned()]));
    assert!(tasks.iter().all(|task| task.is_queued() && task.provider() == Some("pool")));
    let by_hand = host(&mut world, "hand");
    let both = with(&both, json!({"clientToken": "once"}));
    let (tasks, failures) = run(&mut world, both.clone());
    assert_eq!((tasks.iter().filter(|task| task.instance == by_hand).count(), failures.len()), (2, 0));
    assert_eq!((run(&mut world, both).0.len(), world.state.task_count()), (4, 6));

    let (cluster, now) = ("default".into(), world.admission().now);
    let waiting = tasks.iter().find(|task| task.is_queued()).expect("two tasks are queued").id;
    let request = berth_proto::scheduler::v1::ExplainRequest {
        subject: Some(berth_proto::scheduler::v1::explain_request::Subject::Task(waiting.to_string())),
        ..Default::default()
    };
    let mut admission = world.admission();
    let summary = explain(&request, &world.state, &mut admission)
        .expect("the queued task has a placement explanation")
        .summary;
    assert!(summary.contains("New instances come from the capacity provider pool."), "{summary}");
    let late = queue::plan(&world.state, &cluster, now.plus(CAPACITY_TIMEOUT), &mut Ids::from_seed(1));
    let [Command::StopTasks(stop)] = late.commands.as_slice() else { panic!("{late:?}") };
    assert!(stop.tasks.len() == 4 && stop.reason.contains("your capacity provider pool"), "{stop:?}");
    let joined = host(&mut world, "pool");
    for command in queue::plan(&world.state, &cluster, now, &mut Ids::from_seed(1)).commands {
        world.apply(command);
    }
    assert_eq!(world.state.tasks_on(joined).count(), 4);
}

#[test]
fn a_task_is_queued_if_another_request_takes_its_capacity_first() {
    let mut world = world_with_providers();
    host(&mut world, "pool");
    let ten = json!({"count": 10, "capacityProviderStrategy": items(&["pool"])});
    for start in [decide_run(&mut world, ten.clone()), decide_run(&mut world, ten)] {
        let command = start.expect("RunTask is accepted").command.expect("RunTask yields a command");
        assert_eq!(command.level(), autoscaling::LEVEL);
        assert_eq!(world.apply(command), Outcome::Started { refused: Vec::new() });
    }
    let cluster = "default".into();
    assert_eq!(world.state.queued_in(&cluster).filter(|task| task.scheduling.decision.is_none()).count(), 10);
}

#[test]
fn a_default_strategy_applies_once_its_providers_have_a_group_or_a_host() {
    let mut world = world_with_providers();
    world.instance("default");
    assert_eq!(associate(&mut world, "default", &["pool", "hand"], &["hand"]), "ok");
    assert_eq!(run(&mut world, json!({})).0[0].provider(), None);
    host(&mut world, "hand");
    assert_eq!(run(&mut world, json!({})).0[0].provider(), Some("hand"));
    assert_eq!(associate(&mut world, "default", &["pool", "hand"], &["pool"]), "ok");
    assert!(run(&mut world, json!({})).0[0].is_queued());
    assert_eq!(run(&mut world, json!({"launchType": "EC2"})).0[0].provider(), None);
    let daemon = json!({"schedulingStrategy": "DAEMON"});
    let named = with(&daemon, json!({"capacityProviderStrategy": items(&["pool"])}));
    assert!(
        verdict(create_service(&mut world, named)).contains("does not support a capacity provider strategy")
    );
    let key = create_service(&mut world, daemon).expect("the service is created");
    assert!(
        world.state.service(&key).expect("the service exists").spec.capacity_provider_strategy.is_empty()
    );
}

#[test]
fn a_service_changes_between_launch_types_and_strategies() {
    let mut world = world_with_providers();
    world.register(&json!({
        "family": "web", "networkMode": "awsvpc", "cpu": "256", "memory": "512",
        "containerDefinitions": [{"name": "web", "image": "nginx"}],
    }));
    let network = json!({"awsvpcConfiguration": {"subnets": ["subnet-1"]}});
    let request = json!({"desiredCount": 1, "launchType": "FARGATE", "networkConfiguration": network});
    let key = create_service(&mut world, request).expect("the service is created");
    let rows: [(&[&str], _, _); 4] = [
        (&["pool"], None, false),
        (&[], Some(pb::LaunchType::Ec2), false),
        (&["hand"], None, false),
        (&["FARGATE"], None, true),
    ];
    for (count, (providers, launch_type, is_fargate)) in (2..).zip(rows) {
        let spec = update_service(&mut world, json!({"capacityProviderStrategy": items(providers)}))
            .expect("the update is accepted");
        assert_eq!(
            (spec.launch_type, spec.platform_version.is_some()),
            (launch_type.map(i32::from), is_fargate)
        );
        let service = world.state.service(&key).expect("the service exists");
        assert_eq!(
            (service.deployments.len(), service.placement.constraints.len()),
            (count, usize::from(is_fargate))
        );
    }
    for (providers, text) in
        [(["pool", "FARGATE"], "a mix"), (["pool", "pool"], "twice"), (["pool", "x"], "not associated")]
    {
        let refused =
            verdict(update_service(&mut world, json!({"capacityProviderStrategy": items(&providers)})));
        assert!(refused.contains(text), "{refused}");
    }
}

#[test]
fn requirements_select_the_shapes_of_managed_instances() {
    let rows = [
        (Json::Null, ""),
        (json!({"vCpuCount": {"min": 2, "max": 4}, "memoryMiB": {"min": 0}}), "medium arm"),
        (json!({"memoryGiBPerVCpu": {"min": 2}, "cpuManufacturers": ["intel"]}), "medium gpu"),
        (json!({"cpuManufacturers": ["amazon-web-services"]}), "arm"),
        (json!({"acceleratorTypes": ["gpu"]}), "gpu"),
        (json!({"acceleratorCount": {"max": 0}, "excludedInstanceTypes": ["s*"]}), "medium arm"),
        (json!({"allowedInstanceTypes": ["t3.medium", "g*"]}), "medium gpu"),
    ];
    for (requirements, expected) in rows {
        let mut world = World::new();
        create(&mut world, &managed("m", requirements)).expect("the provider is created");
        let group = world.state.asg().groups().next().expect("the provider has a group");
        assert_eq!(
            (group.instance_types.join(" "), group.zones.join(" ")),
            (expected.to_owned(), "one two".to_owned())
        );
    }
    let refused = verdict(create(&mut World::new(), &managed("m", json!({"vCpuCount": {"min": 64}}))));
    assert!(refused.contains("small (1 vCPU, 1024 MiB, x86_64)"), "{refused}");
}

#[test]
fn managed_instances_belong_to_their_cluster_and_own_their_group() {
    let mut world = world_with_providers();
    create(&mut world, &managed("m", Json::Null)).expect("the provider is created");
    assert_eq!(used_by(&world.state, "m").map(|name| name.as_str()), Some("default"));
    world.cluster("other");
    assert!(associate(&mut world, "other", &["m"], &[]).contains("already associated"));
    assert!(associate(&mut world, "default", &["pool"], &["pool", "m"]).contains("a mix"));
    let strategy = json!({"capacityProviderStrategy": items(&["m"])});
    assert!(verdict(decide_run(&mut world, strategy.clone())).contains("launch_type MANAGED_INSTANCES"));
    let container = json!({"name": "web", "image": "nginx", "memory": 100});
    world.register(&json!({"family": "web", "networkMode": "host", "containerDefinitions": [container]}));
    let task = run(&mut world, strategy).0.remove(0);
    assert!(
        task.is_queued()
            && task.spec.as_ref().is_some_and(|it| it.launch_type() == pb::LaunchType::ManagedInstances)
    );
    assert!(delete(&mut world, "m").contains(&format!("in use by task {}", task.id)));
    let stop = task::stop(&message(&json!({"task": task.id.to_string()})), &world.state);
    commit(&mut world, stop).expect("StopTask is accepted");

    let change = json!({
        "infrastructureOptimization": {"scaleInAfter": -1},
        "instanceLaunchTemplate": {"instanceRequirements": {"allowedInstanceTypes": ["arm"]}},
    });
    update(&mut world, &json!({"name": "m", "managedInstancesProvider": change}))
        .expect("the update is accepted");
    let provider = world.state.capacity_provider("m").expect("the provider exists");
    let group = group_of(&world.state, provider).expect("the provider has a group").clone();
    assert_eq!(
        (settings(provider).scale_in_after, group.instance_types),
        (Some(Duration::MAX), vec!["arm".to_owned()])
    );
    assert!(delete_cluster(&mut world, "default").starts_with("ClusterContainsCapacityProviderException"));
    assert_eq!(delete(&mut world, "m"), "ok");
    assert!(world.state.asg().group(&group.name).is_some_and(|group| group.is_deleting));
}
