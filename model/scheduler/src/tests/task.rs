//! Tests of the validation rules for RunTask, StartTask, StopTask and the other task operations.

use berth_state::command::{Command, Outcome};
use berth_state::ecs::view::task_count;
use berth_types::core::error::ApiError;
use berth_types::core::id::{ClusterName, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::StartTasks;
use berth_types::ecs::isolation;
use berth_types::ecs::task::Task;
use berth_validation::ecs::task;
use serde_json::{Value as Json, json};

use crate::run_task::Start;
use crate::tests::json::message;
use crate::tests::world::{World, verdict, with};

fn run(world: &mut World, request: &Json) -> Result<Start, ApiError> {
    let mut admission = world.admission();
    let request = with(&json!({"taskDefinition": "web"}), request.clone());
    crate::run_task::run(&message(&request), &world.state, &mut admission)
}

/// Returns a test world with one container instance and the task definition `web`.
fn world_with_instance() -> World {
    let mut world = World::new();
    world.instance("default");
    world.web();
    world
}

fn only_task(start: Start) -> Task {
    match start.command {
        Some(Command::StartTasks(mut start)) if start.tasks.len() == 1 => start.tasks.remove(0),
        other => panic!("{other:?}"),
    }
}

#[test]
fn run_task_rejects_the_requests_that_ecs_rejects() {
    let mut world = world_with_instance();
    world.register(&json!({
        "family": "vpc",
        "networkMode": "awsvpc",
        "containerDefinitions": [{"name": "web", "image": "nginx", "memory": 100}],
    }));
    world.register(&json!({
        "family": "neuron",
        "containerDefinitions": [{
            "name": "web", "image": "nginx", "memory": 100,
            "resourceRequirements": [{"type": "NeuronDevice", "value": "1"}],
        }],
    }));
    for (family, mode) in [("sandbox", "ISOLATED_SANDBOX"), ("shared", "SHARED")] {
        world.register(&json!({
            "family": family,
            "requiresCompatibilities": ["MANAGED_INSTANCES"],
            "trustedExecutionConfiguration": {"isolationMode": mode},
            "containerDefinitions": [{"name": "web", "image": "nginx", "memory": 100}],
        }));
    }
    let overrides = |container: Json| json!({"overrides": {"containerOverrides": [container]}});
    let rows = [
        (json!({}), "ok"),
        (json!({"cluster": "gone"}), "ClusterNotFoundException: Cluster not found."),
        (json!({"taskDefinition": ""}), "TaskDefinition can not be blank."),
        (json!({"taskDefinition": "gone"}), "ClientException: TaskDefinition not found."),
        (json!({"count": 0}), "count must be between 1 and 10, is 0."),
        (json!({"count": 11}), "count must be between 1 and 10, is 11."),
        (json!({"launchType": "FARGATE"}), "Task definition does not support launch_type FARGATE."),
        (
            json!({"launchType": "EC2", "capacityProviderStrategy": [{"capacityProvider": "p"}]}),
            "Specifying both a launch type and capacity provider strategy is not supported. Remove one and try again.",
        ),
        (
            json!({"capacityProviderStrategy": [{"capacityProvider": "p"}]}),
            "The specified capacity provider strategy cannot contain a capacity provider that is not associated with the cluster. \
             Associate the capacity provider with the cluster or specify a valid capacity provider and try again.",
        ),
        (
            json!({"taskDefinition": "vpc"}),
            "Network Configuration must be provided when networkMode 'awsvpc' is specified.",
        ),
        (
            json!({"taskDefinition": "neuron"}),
            "UnsupportedFeatureException: A resourceRequirement of type NeuronDevice is not supported yet.",
        ),
        (
            json!({"taskDefinition": "sandbox"}),
            "UnsupportedFeatureException: The isolationMode ISOLATED_SANDBOX is not supported yet.",
        ),
        (json!({"taskDefinition": "shared"}), "ok"),
        (
            json!({"propagateTags": "SERVICE"}),
            "Invalid value for propagateTags: only the tasks of a service can inherit its tags.",
        ),
        (json!({"startedBy": "x".repeat(129)}), "startedBy must have at most 128 characters."),
        (
            json!({"group": "service:web"}),
            "Invalid group: the prefix service: is reserved for the tasks of services.",
        ),
        (json!({"clientToken": "x".repeat(65)}), "clientToken must have at most 64 ASCII characters."),
        (
            overrides(json!({"name": "gone"})),
            "Override for container named gone is not a container in the TaskDefinition.",
        ),
        (
            json!({"overrides": {"containerOverrides": [{"name": "web"}, {"name": "web"}]}}),
            "There is more than one override for container named web.",
        ),
        (
            overrides(json!({"name": "web", "memoryReservation": 101})),
            "With the override of container web, 'memory' is less than 'memoryReservation'.",
        ),
        (
            overrides(json!({"name": "web", "memory": 5})),
            "The override of 'memory' of container web must be at least 6 MiB.",
        ),
        (
            json!({"overrides": {"memory": "99"}}),
            "The 'memory' setting for container 'web' is greater than for the task.",
        ),
        (
            json!({"overrides": {"cpu": "fast"}}),
            "Invalid 'cpu' setting for task. For more information, see the Troubleshooting section of the Amazon ECS \
             Developer Guide.",
        ),
        (
            json!({"overrides": {"ephemeralStorage": {"sizeInGiB": 30}}}),
            "Tasks using the EC2 launch type do not support EphemeralStorage.",
        ),
    ];
    for (request, expected) in rows {
        let found = verdict(run(&mut world, &request));
        assert_eq!(
            found.strip_prefix("InvalidParameterException: ").unwrap_or(&found),
            expected,
            "{request}"
        );
    }
    let long = overrides(json!({"name": "web", "command": ["x".repeat(8192)]}));
    assert!(verdict(run(&mut world, &long)).contains("overrides must not be longer than 8192 characters"));
}

#[test]
fn run_task_fails_in_a_cluster_without_instances() {
    let mut world = World::new();
    world.web();
    assert_eq!(
        verdict(run(&mut world, &json!({}))),
        "InvalidParameterException: No Container Instances were found in your cluster."
    );
}

#[test]
fn tasks_combine_the_definition_and_the_request() {
    let mut world = world_with_instance();
    let task = only_task(run(&mut world, &json!({})).expect("the request is valid"));
    assert_eq!(&*task.group, "family:web");
    assert_eq!((task.started_by, task.overrides, task.needs.memory_mib), (None, None, 100));
    let request = json!({
        "group": "batch",
        "startedBy": "cron",
        "tags": [{"key": "a", "value": "b"}],
        "enableECSManagedTags": true,
        "overrides": {"containerOverrides": [{"name": "web", "memoryReservation": 50, "cpu": 10}]},
    });
    let task = only_task(run(&mut world, &request).expect("the request is valid"));
    assert_eq!((&*task.group, task.started_by.as_deref()), ("batch", Some("cron")));
    assert_eq!((task.needs.cpu_units, task.needs.memory_mib), (10, 50));
    let tags: Vec<&str> = task.tags.iter().map(|tag| tag.key.as_str()).collect();
    assert_eq!(tags, ["aws:ecs:clusterName", "a"]);
    let request = json!({"overrides": {"cpu": ".5 vCPU", "memory": "1 GB"}});
    let task = only_task(run(&mut world, &request).expect("the request is valid"));
    assert_eq!((task.needs.cpu_units, task.needs.memory_mib), (512, 1024));
    let overrides = task.overrides.expect("the overrides are stored for the agent, as plain numbers");
    assert_eq!((overrides.cpu(), overrides.memory()), ("512", "1024"));
    let task = only_task(
        run(&mut world, &json!({"overrides": {"cpu": "", "memory": ""}})).expect("the request is valid"),
    );
    assert_eq!(task.overrides, None, "tools send an empty text for what is not given");
}

#[test]
fn tasks_that_do_not_fit_are_failures_and_the_rest_start() {
    let mut world = world_with_instance();
    let memory = json!({"overrides": {"memory": "400"}, "count": 3});
    let start = run(&mut world, &memory).expect("the request is valid");
    assert_eq!(start.tasks.len(), 2);
    assert_eq!(start.failures.len(), 1);
    assert_eq!(start.failures[0].reason(), "RESOURCE:MEMORY");
    assert!(start.failures[0].arn().contains(":container-instance/default/"));
    let outcome = world.apply(start.command.expect("two tasks fit"));
    assert_eq!(outcome, Outcome::Started { refused: vec![] });

    let secret = json!({"overrides": {"taskRoleArn": "role"}});
    let start = run(&mut world, &secret).expect("the request is valid");
    assert_eq!((start.command, start.tasks.len()), (None, 0));
    assert_eq!(start.failures[0].reason(), "ATTRIBUTE");
}

#[test]
fn a_client_token_starts_its_tasks_once() {
    let mut world = world_with_instance();
    let request = json!({"clientToken": "t", "count": 2});
    let first = run(&mut world, &request).expect("the request is valid");
    let racing = run(&mut world, &request).expect("the request is valid");
    assert_eq!(first.tasks, racing.tasks, "both propose the same tasks");
    world.apply(first.command.expect("the token is new"));
    let count = world.state.task_count();
    world.apply(racing.command.expect("the token was still unused at validation"));
    assert_eq!(world.state.task_count(), count, "applied once");

    let again = run(&mut world, &request).expect("the request is valid");
    assert_eq!((again.command, again.tasks), (None, first.tasks.clone()));

    let other = run(&mut world, &json!({"clientToken": "t", "count": 1})).expect_err("a conflict");
    assert_eq!(other.exception.name(), "ConflictException");
    let arns: Vec<String> = first
        .tasks
        .iter()
        .map(|id| format!("arn:aws:ecs:us-east-1:000000000000:task/default/{id}"))
        .collect();
    assert_eq!(other.resource_ids, arns);

    let another = run(&mut world, &json!({"clientToken": "u", "count": 2})).expect("the request is valid");
    assert!(another.command.is_some());
    assert!(first.tasks.iter().all(|id| !another.tasks.contains(id)));
}

#[test]
fn start_task_places_tasks_on_the_named_instances() {
    let mut world = world_with_instance();
    let instance = world.instance("default");
    world.cluster("other");
    let elsewhere = world.instance("other");
    let mut admission = world.admission();
    let mut start = |world: &World, instances: Json, change: Json| {
        let request = with(&json!({"taskDefinition": "web", "containerInstances": instances}), change);
        crate::run_task::start(&message(&request), &world.state, &mut admission)
    };
    let named = json!([instance.to_string(), elsewhere.to_string(), instance.to_string()]);
    let started = start(&world, named, json!({})).expect("the request is valid");
    assert_eq!(started.tasks.len(), 2);
    assert_eq!(started.failures.len(), 1);
    assert_eq!(started.failures[0].reason(), "MISSING");
    let rows = [
        (json!([]), json!({}), "Container instances cannot be empty."),
        (json!(vec!["a"; 11]), json!({}), "Container instances cannot have more than 10 elements."),
        (json!(["short"]), json!({}), "containerInstanceId length should be one of [32,36]"),
        (
            json!([instance.to_string()]),
            json!({"startedBy": "x".repeat(37)}),
            "startedBy must have at most 36 characters.",
        ),
    ];
    for (instances, change, expected) in rows {
        let found = verdict(start(&world, instances, change));
        assert_eq!(found, format!("InvalidParameterException: {expected}"));
    }
}

#[test]
fn tasks_are_stopped_described_and_listed() {
    let mut world = world_with_instance();
    let started = run(&mut world, &json!({"count": 2, "startedBy": "me"})).expect("the request is valid");
    world.apply(started.command.expect("the tasks fit"));
    let [first, second] = started.tasks[..] else { panic!("two tasks") };
    let stop = |request: Json, world: &World| task::stop(&message(&request), &world.state);
    let rows = [
        (json!({"task": TaskId::new(7).to_string()}), "The referenced task was not found."),
        (json!({"task": "None"}), "taskId length should be one of [32,36]"),
        (json!({"task": "x".repeat(32)}), "Invalid task identifier: xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx."),
        (
            json!({"task": format!("arn:aws:ecs:us-east-1:000000000000:task/other/{first}")}),
            "Invalid identifier: Identifier is for cluster other. Your cluster is default",
        ),
    ];
    for (request, expected) in rows {
        assert_eq!(verdict(stop(request, &world)), format!("InvalidParameterException: {expected}"));
    }
    let (_, command) = stop(json!({"task": first.to_string()}), &world).expect("the request is valid");
    world.apply(command);
    let reason =
        world.state.task(first).and_then(|task| task.stop_reason().map(|stop| stop.reason.to_string()));
    assert_eq!(reason.as_deref(), Some("Task stopped by user"));

    let describe = |tasks: Json| task::describe(&message(&json!({"tasks": tasks})), &world.state);
    let (found, failures) =
        describe(json!([first.to_string(), TaskId::new(7).to_string()])).expect("the request is valid");
    assert_eq!((found.len(), failures.len()), (1, 1));
    assert_eq!(verdict(describe(json!([]))), "InvalidParameterException: Tasks cannot be empty.");

    let list = |request: Json| task::list(&message(&request), &world.state).map(|page| page.items);
    assert_eq!(list(json!({})), Ok(vec![second]));
    assert_eq!(list(json!({"desiredStatus": "STOPPED"})), Ok(vec![first]));
    assert_eq!(list(json!({"desiredStatus": "PENDING"})), Ok(vec![]));
    assert_eq!(list(json!({"startedBy": "me"})), Ok(vec![second]));
    assert_eq!(list(json!({"family": "db"})), Ok(vec![]));
    assert_eq!(list(json!({"launchType": "FARGATE"})), Ok(vec![]));
    assert_eq!(verdict(list(json!({"serviceName": "gone"}))), "ServiceNotFoundException: Service not found.");
    assert_eq!(
        verdict(list(json!({"startedBy": "me", "family": "web"}))),
        "InvalidParameterException: startedBy cannot be used together with containerInstance, family or serviceName."
    );
}

#[test]
fn queued_tasks_wait_instead_of_being_rejected() {
    let mut world = World::new();
    world.web();
    assert_eq!(
        verdict(run(&mut world, &json!({}))),
        "InvalidParameterException: No Container Instances were found in your cluster."
    );
    let options = json!({"priority": 7, "timeoutSeconds": 60});
    let queued = run(&mut world, &json!({"count": 3, "queue": options})).expect("the request is valid");
    assert_eq!((queued.tasks.len(), queued.failures.len()), (3, 0));
    world.apply(queued.command.expect("a command queues the tasks"));
    let task = world.state.task(queued.tasks[0]).expect("the task exists");
    let queue = task.scheduling.queue.expect("the task has queue options");
    assert!(task.is_queued());
    assert_eq!((queue.priority, queue.deadline), (7, Some(Timestamp::from_unix_ms(1_700_000_060_000))));
}

#[test]
fn queue_priority_and_timeout_are_range_checked() {
    let mut world = world_with_instance();
    let rows = [
        (json!({}), "ok"),
        (json!({"priority": 1001}), "queue.priority must be between -1000 and 1000, is 1001."),
        (json!({"priority": -1000, "timeoutSeconds": 604_800}), "ok"),
        (json!({"timeoutSeconds": 0}), "queue.timeoutSeconds must be between 1 and 604800, is 0."),
        (json!({"timeoutSeconds": 604_801}), "queue.timeoutSeconds must be between 1 and 604800, is 604801."),
    ];
    for (options, expected) in rows {
        let verdict = verdict(run(&mut world, &json!({"queue": options})));
        assert!(verdict.ends_with(expected), "{options}: {verdict}");
    }
}

#[test]
fn a_queued_run_task_is_idempotent() {
    let mut world = world_with_instance();
    let request = json!({"count": 2, "clientToken": "once", "queue": {}});
    let first = run(&mut world, &request).expect("the request is valid");
    world.apply(first.command.expect("a command queues the tasks"));
    let second = run(&mut world, &request).expect("the repeated request is valid");
    assert!(second.command.is_none());
    let ids = |mut ids: Vec<TaskId>| {
        ids.sort();
        ids
    };
    assert_eq!(ids(second.tasks), ids(first.tasks));
}

#[test]
fn a_cluster_without_hosts_borrows_shared_hosts_for_fargate_tasks() {
    let mut world = world_with_instance();
    world.cluster("empty");
    let key = world.register(&json!({
        "family": "small", "networkMode": "awsvpc", "cpu": "256", "memory": "512",
        "requiresCompatibilities": ["FARGATE"],
        "containerDefinitions": [{"name": "web", "image": "nginx"}],
    }));
    world.cluster("pool");
    let host = world.instance("pool");
    let needed = &world.state.task_definition(&key).expect("registered").facts.required_attributes;
    let offered = needed.iter().map(String::as_str).chain([isolation::SHARED]).map(|name| (name, None));
    world.apply(Command::PutAttributes(vec![(host, offered.collect())]));
    let network = json!({"awsvpcConfiguration": {"subnets": ["subnet-1"]}});
    let small = json!({"cluster": "empty", "taskDefinition": "small", "networkConfiguration": network});
    let on_fargate = with(&small, json!({"launchType": "FARGATE"}));

    let task = only_task(run(&mut world, &on_fargate).expect("placed"));
    assert_eq!(task.instance, host);
    let lender = task.scheduling.decision.as_ref().and_then(|decision| decision.lender.as_ref());
    assert_eq!(lender.map(ClusterName::as_str), Some("pool"));
    let start = Command::StartTasks(StartTasks { service: None, tasks: vec![task.clone()] });
    assert_eq!(start.level(), 3, "a controller of before would refuse it");
    assert_eq!(world.apply(start), Outcome::Started { refused: Vec::new() });
    let running = |cluster: &str| {
        let (fargate, others) = task_count::of_cluster(&world.state, &cluster.into());
        (fargate.pending, others.pending)
    };
    assert_eq!(
        (running("empty"), running("pool")),
        ((1, 0), (0, 0)),
        "it is of the cluster that asked for it"
    );

    let nowhere = "InvalidParameterException: No Container Instances were found in your cluster.";
    assert_eq!(verdict(run(&mut world, &with(&small, json!({"launchType": "EC2"})))), nowhere);
    world.instance("empty");
    let refused = run(&mut world, &on_fargate).expect("the request is valid");
    assert_eq!(refused.command, None, "its own host isolates nothing, and it has no claim to others now");
}
