//! Tests of Classic Load Balancers, and of the routing table that proxies receive for them.

use berth_proto::classic::v1 as classic;
use berth_types::ecs::task::{ContainerObservation, ContainerStatus, Health, PortBinding};

use super::*;
use crate::Accepted;
use crate::elbv2::classic::{self as api, instance, listener as listeners, policy};

fn port(protocol: &str, port: i32, instance_port: i32) -> classic::Listener {
    classic::Listener {
        protocol: Some(protocol.into()),
        load_balancer_port: Some(port),
        instance_port: Some(instance_port),
        ..Default::default()
    }
}

fn name() -> Option<String> {
    Some("old".into())
}

fn change<T>(world: &mut World, decide: impl FnOnce(&State, &mut Admission) -> Accepted<T>) -> T {
    commit(world, |view, admission| {
        decide(view, admission).map(|(subject, command)| (subject, Some(command)))
    })
}

/// Returns a test world with a Classic Load Balancer `old`, which has HTTP on port 80 and TCP on port 5432.
fn world() -> World {
    let mut world = World::new();
    let listeners = vec![port("http", 80, 8080), port("tcp", 5432, 5433)];
    let request =
        classic::CreateLoadBalancerRequest { load_balancer_name: name(), listeners, ..Default::default() };
    let mut admission = world.admission();
    let command = api::create(&request, &world.state, &mut admission)
        .expect("the request is valid")
        .1
        .expect("the load balancer is new");
    assert_eq!(command.level(), 16);
    world.apply(command);
    assert_eq!(api::create(&request, &world.state, &mut admission).expect("the request is valid").1, None);
    world
}

#[test]
fn listeners_health_checks_and_policies_reach_the_proxies() {
    let mut world = world();
    let check = classic::HealthCheck { target: Some("HTTP:8081/ready".into()), ..instance_check() };
    let check =
        classic::ConfigureHealthCheckRequest { load_balancer_name: name(), health_check: Some(check) };
    change(&mut world, |view, admission| instance::configure_health_check(&check, view, admission));
    let sticky = classic::CreateLbCookieStickinessPolicyRequest {
        load_balancer_name: name(),
        policy_name: Some("sticky".into()),
        cookie_expiration_period: Some(600),
    };
    change(&mut world, |view, admission| policy::create_for_lb_cookie(&sticky, view, admission));
    let set = classic::SetLoadBalancerPoliciesOfListenerRequest {
        load_balancer_name: name(),
        load_balancer_port: Some(80),
        policy_names: vec!["sticky".into()],
    };
    change(&mut world, |view, admission| policy::set(&set, view, admission));
    let table = table(&world.state);
    let listeners: Vec<_> = table.listeners.iter().map(|one| (one.port, one.stream_idle_timeout_s)).collect();
    assert_eq!(listeners, [(80, 0), (5432, 60)]);
    let [tcp, http] = table.target_groups.as_slice() else { panic!("{table:?}") };
    assert_eq!((tcp.protocol(), http.protocol()), (wire::Protocol::Tcp, wire::Protocol::Http1));
    assert_eq!(
        (tcp.stickiness.is_none(), http.stickiness.as_ref().map(|it| it.duration_s)),
        (true, Some(600))
    );
    for check in [tcp, http].map(|group| group.health_check.clone().expect("the group has a health check")) {
        assert_eq!((check.port, check.path.as_str(), check.interval_ms), (8081, "/ready", 10_000));
    }
}

fn instance_check() -> classic::HealthCheck {
    classic::HealthCheck {
        target: None,
        interval: Some(10),
        timeout: Some(2),
        unhealthy_threshold: Some(2),
        healthy_threshold: Some(2),
    }
}

#[test]
fn classic_resources_are_hidden_from_elbv2_and_deleted_together() {
    let mut world = world();
    let balancers = validate::balancers(&pb::DescribeLoadBalancersRequest::default(), &world.state);
    let groups = validate::target_group::describe(&pb::DescribeTargetGroupsRequest::default(), &world.state);
    assert_eq!((balancers.expect("listed").items.len(), groups.expect("listed").items.len()), (0, 0));
    let ports = classic::DeleteLoadBalancerListenersRequest {
        load_balancer_name: name(),
        load_balancer_ports: vec![80, 81],
    };
    change(&mut world, |view, admission| listeners::delete(&ports, view, admission));
    assert_eq!(world.state.elb().groups().count(), 1);

    let (delete, mut admission) =
        (classic::DeleteLoadBalancerRequest { load_balancer_name: name() }, world.admission());
    let stale =
        api::delete(&delete, &world.state, &mut admission).expect("the request is valid").1.expect("exists");
    let more = classic::CreateLoadBalancerListenersRequest {
        load_balancer_name: name(),
        listeners: vec![port("HTTP", 81, 81)],
    };
    change(&mut world, |view, admission| listeners::create(&more, view, admission));
    assert!(world.try_apply(stale).is_err(), "it would leave the new listener's target group behind");
    commit(&mut world, |view, admission| api::delete(&delete, view, admission));
    assert!(world.state.elb().is_empty());
}

#[test]
fn a_task_is_behind_the_listeners_of_its_host_ports() {
    let mut world = world();
    let register = |world: &mut World, host_port: u16| {
        let mappings = json!([{"containerPort": 80, "hostPort": host_port}]);
        let container = json!({"name": "web", "image": "nginx", "memory": 100, "portMappings": mappings});
        world.register(&json!({"family": "web", "containerDefinitions": [container]}))
    };
    let behind = json!([{"loadBalancerName": "old", "containerName": "web", "containerPort": 80}]);
    let request = message(
        &json!({"serviceName": "web", "taskDefinition": "web", "desiredCount": 1, "loadBalancers": behind}),
    );
    register(&mut world, 0);
    let mut admission = world.admission();
    let dynamic = verdict(service::create(&request, &world.state, &mut admission));
    assert!(dynamic.contains("needs a fixed hostPort"), "{dynamic}");
    let key = register(&mut world, 8080);
    change(&mut world, |view, admission| service::create(&request, view, admission));

    let host = world.instance("default");
    let mut instance = (**world.state.instances.get(&host).expect("registered")).clone();
    instance.address = Some([10, 0, 0, 7].into());
    world.state.put_instance(instance);
    let service = Arc::clone(world.state.services().next().expect("created"));
    let definition = Arc::clone(world.state.task_definition(&key).expect("registered"));
    let mut task = fixture::service_task(
        1,
        host.number(),
        &definition,
        &service,
        service.primary().expect("a new service has a primary deployment").id,
    );
    let bindings = vec![PortBinding {
        container_port: 80,
        host_port: 8080,
        bind_ip: String::new(),
        udp: false,
        further: 0,
    }];
    task.observed.containers = vec![ContainerObservation {
        name: "web".into(),
        runtime_id: String::new(),
        image_digest: String::new(),
        last_status: ContainerStatus::Running,
        exit_code: None,
        reason: String::new(),
        bindings,
        health: Health::Unknown,
        last_log_lines: Vec::new(),
        evidence: None,
    }];
    let places = berth_state::elbv2::view::target::target_endpoints(&world.state, &service, &task);
    let [(group, address)] = places.as_slice() else { panic!("{places:?}") };
    assert!(group.contains("targetgroup/classic.old.80/"), "{group}");
    assert_eq!(address.to_string(), "10.0.0.7:8080");
}
