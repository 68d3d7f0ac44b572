//! The client libraries, and what they get from watches and compound calls.

use std::process::Command;
use std::time::Duration;

use berth_client::client::Operation;
use berth_client::profile::Overrides;
use berth_client::watch::Watch;
use berth_client::{Client, Context, Failure, wait};
use berth_process::clock::Clock;
use berth_process::tls::CertificateAuthority;
use berth_proto::acm::v1::ImportCertificateRequest;
use berth_proto::admin::v1 as admin;
use berth_proto::admin::v1::ResourceEventType::{Added, Modified, Removed};
use berth_proto::ecs::v1 as ecs;
use berth_proto::elb::v2 as elb;
use berth_proto::iam::v1 as iam;
use berth_tests::harness::binary;
use berth_tests::harness::command::output;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::requirement::require_grpc_clients;
use serde_json::{Value, json};

use super::clients::Clients;

mod faults;

async fn call<R: Operation>(client: &Client, request: Value) -> Result<R::Response, Failure> {
    Box::pin(client.call(berth_client::json::from_value::<R>(&request).unwrap())).await
}

/// Creates a service without tasks, and returns its ARN.
async fn create(client: &Client, cluster: &str, name: &str) -> String {
    let container =
        json!({"name": "app", "image": "app", "memory": 64, "portMappings": [{"containerPort": 8080}]});
    call::<ecs::RegisterTaskDefinitionRequest>(
        client,
        json!({"family": name, "containerDefinitions": [container]}),
    )
    .await
    .unwrap();
    let request = json!({"cluster": cluster, "serviceName": name, "taskDefinition": name, "desiredCount": 0});
    call::<ecs::CreateServiceRequest>(client, request).await.unwrap().service.unwrap().service_arn.unwrap()
}

async fn tag(client: &Client, arn: &str, value: &str) {
    call::<ecs::TagResourceRequest>(
        client,
        json!({"resourceArn": arn, "tags": [{"key": "mark", "value": value}]}),
    )
    .await
    .unwrap();
}

fn services(client: &Client, cluster: &str) -> Watch {
    let kinds = vec![admin::ResourceKind::Service.into()];
    Watch::new(
        client,
        admin::WatchResourcesRequest { kinds, cluster: cluster.to_owned(), ..Default::default() },
    )
}

/// Returns the next events that add or remove a resource.
async fn arrivals(watch: &mut Watch) -> Vec<(admin::ResourceEventType, String)> {
    loop {
        let events = watch.next().await.unwrap().events;
        let found = Vec::from_iter(
            events.into_iter().map(|it| (it.r#type(), it.id)).filter(|(kind, _)| *kind != Modified),
        );
        if !found.is_empty() {
            return found;
        }
    }
}

fn with_key(context: &Context, id: &str, secret: &str) -> Client {
    let overrides = Overrides {
        access_key_id: Some(id.to_owned()),
        secret_access_key: Some(secret.to_owned()),
        ..context.overrides.clone()
    };
    Context { overrides, ..context.clone() }.connect().unwrap().client
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_and_compound_calls_obey_permissions() {
    let fleet = Fleet::builder().controllers(1).agents(0).start().await;
    let context = fleet.library().await;
    let admin = context.connect().unwrap().client;
    fleet.berth(&["cluster", "create", "other"]).await.unwrap();
    let (own, foreign) = (create(&admin, "default", "own").await, create(&admin, "other", "foreign").await);

    let key = fleet.berth_json(&["key", "create", "--role", "viewer", "--cluster", "default"]).await.unwrap();
    let viewer = with_key(
        &context,
        key["accessKey"]["accessKeyId"].as_str().unwrap(),
        key["secretAccessKey"].as_str().unwrap(),
    );
    assert_eq!(arrivals(&mut services(&viewer, "default")).await, [(Added, own.clone())]);
    for cluster in ["other", ""] {
        assert!(
            services(&viewer, cluster).next().await.unwrap_err().is("AccessDeniedException"),
            "{cluster}"
        );
    }
    let expose = json!({"service": "own", "ports": [{"containerPort": 8080, "port": 8081}]});
    let configure = json!({"service": "own", "changes": {"environment": [{"name": "A", "value": "1"}]}});
    assert!(
        call::<admin::ExposeServiceRequest>(&viewer, expose.clone())
            .await
            .unwrap_err()
            .is("AccessDeniedException")
    );
    assert!(
        call::<admin::ConfigureServiceRequest>(&viewer, configure)
            .await
            .unwrap_err()
            .is("AccessDeniedException")
    );

    // A second service joins the first one's listener, and a repeated request adds no second rule.
    call::<admin::ExposeServiceRequest>(&admin, expose).await.unwrap();
    let balancer =
        admin.call(elb::DescribeLoadBalancersRequest::default()).await.unwrap().load_balancers.remove(0);
    let listeners =
        call::<elb::DescribeListenersRequest>(&admin, json!({"LoadBalancerArn": balancer.load_balancer_arn}));
    let listener = listeners.await.unwrap().listeners.remove(0).listener_arn;
    let port =
        json!({"containerPort": 8080, "name": "api", "rule": {"listenerArn": listener, "path": "/api/*"}});
    for _ in 0..2 {
        call::<admin::ExposeServiceRequest>(
            &admin,
            json!({"cluster": "other", "service": "foreign", "ports": [port]}),
        )
        .await
        .unwrap();
    }
    assert_eq!(
        call::<elb::DescribeRulesRequest>(&admin, json!({"ListenerArn": listener}))
            .await
            .unwrap()
            .rules
            .len(),
        2
    );

    let policy = json!({"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Action": ["berth:WatchEvents", "ecs:DescribeServices"], "Resource": "*"},
        {"Effect": "Deny", "Action": "ecs:*", "Resource": "*", "Condition": {"StringEquals": {"aws:ResourceTag/mark": "hidden"}}},
    ]});
    call::<iam::CreateUserRequest>(&admin, json!({"UserName": "reader"})).await.unwrap();
    call::<iam::PutUserPolicyRequest>(
        &admin,
        json!({"UserName": "reader", "PolicyName": "read", "PolicyDocument": policy.to_string()}),
    )
    .await
    .unwrap();
    let key = call::<iam::CreateAccessKeyRequest>(&admin, json!({"UserName": "reader"}))
        .await
        .unwrap()
        .access_key
        .unwrap();
    tag(&admin, &foreign, "hidden").await;
    let mut watch =
        Watch::new(&with_key(&context, key.access_key_id(), key.secret_access_key()), Default::default());
    assert_eq!(arrivals(&mut watch).await, [(Added, own.clone())]);
    tag(&admin, &foreign, "shown").await;
    tag(&admin, &own, "hidden").await;
    assert_eq!(
        [arrivals(&mut watch).await, arrivals(&mut watch).await].concat(),
        [(Added, foreign), (Removed, own)]
    );
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_outlives_its_controller_and_a_client_its_token() {
    let mut fleet = Fleet::builder().agents(0).start().await;
    fleet.allow_disturbance();
    let now = Clock::system().unix_ms();
    let (clock, hand) = Clock::manual(now - 3_600_000);
    let session = Context { clock, ..fleet.library().await }.connect().unwrap();
    assert!(session.client.call(admin::WhoAmIRequest {}).await.unwrap_err().message.contains("expired"));
    hand.step(3_600_000);
    let client = session.client.for_waits();
    let (arn, mut watch, mut marks) =
        (create(&client, "default", "web").await, services(&client, ""), Vec::new());
    assert!(watch.next().await.unwrap().is_list);
    let expected = Vec::from_iter((0..20).map(|number| number.to_string()));
    for mark in &expected {
        if mark == "10" {
            fleet.kill(Member::Controller(fleet.leader().await));
        }
        tag(&client, &arn, mark).await;
    }
    while marks.last() != expected.last() {
        for event in watch.next().await.unwrap().events {
            let Some(admin::resource_event::Resource::Service(service)) = event.resource else {
                panic!("{event:?}")
            };
            marks.extend(service.tags.into_iter().filter_map(|it| it.value));
        }
    }
    // The service also changes when it becomes steady.
    marks.dedup();
    assert_eq!(marks, expected);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_examples_survive_the_leader_and_their_tokens() {
    Box::pin(run_examples(None)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_built_with_the_libraries_of_format_5_still_run() {
    Box::pin(run_examples(Some("17ff75ec"))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_built_with_the_libraries_of_format_6_still_run() {
    Box::pin(run_examples(Some("b6abf8f7"))).await;
}

/// Builds the examples and their libraries, from an earlier commit if one is given, and runs them against this version.
async fn run_examples(commit: Option<&str>) {
    const LIMIT: Duration = Duration::from_mins(30);
    let Some((python, _)) = require_grpc_clients() else { return };
    let mut fleet = Fleet::builder().simulated().limit(LIMIT).start().await;
    fleet.allow_disturbance();
    let mut clients =
        Clients::new(&python, &fleet).with("WORK", &fleet.scratch("examples").display().to_string());
    let mut scripts = ".".to_owned();
    if let Some(commit) = commit {
        let source = fleet.scratch("source").display().to_string();
        let unpack = r#"mkdir "$1"; git -C "$2/.." archive "$3" | tar -C "$1" -x"#;
        output(Command::new("sh").args(["-ec", unpack, "sh", &source, env!("CARGO_MANIFEST_DIR"), commit]))
            .unwrap();
        // In the shared cache, the earlier commit's tools and programs would replace those of this version.
        clients = clients.with("BERTH_CACHE", &format!("{source}/target"));
        scripts = format!("{source}/tests/api/clients");
    }
    clients.run_within(&format!("{scripts}/library_build.py"), LIMIT).await;
    let (context, leader) = (fleet.library().await, Member::Controller(fleet.leader().await));
    let clients = clients
        .with("BERTH", &binary::path("berth").unwrap().display().to_string())
        .with("BERTH_HOME", &context.home.display().to_string())
        .with("BERTH_ENDPOINTS", &context.overrides.endpoints.join(","))
        .with("LEADER", &fleet.pid(leader).unwrap().to_string());
    clients.run_within(&format!("{scripts}/library_examples.py"), LIMIT).await;
    fleet.kill(leader);
    for service in ["from-python", "from-go", "from-rust"] {
        fleet.running(service, 2).await.unwrap();
    }
    fleet.finish().await;
}

#[tokio::test]
async fn a_service_is_exposed_with_https_and_changes_its_certificate() {
    let fleet = Fleet::builder().controllers(1).agents(0).start().await;
    let client = fleet.library().await.connect().unwrap().client;
    create(&client, "default", "web").await;
    let expose = async |certificate: &str| {
        let port =
            json!({"containerPort": 8080, "port": 8443, "protocol": "HTTPS", "certificateArn": certificate});
        call::<admin::ExposeServiceRequest>(&client, json!({"service": "web", "ports": [port]})).await
    };
    let balancers =
        async || client.call(elb::DescribeLoadBalancersRequest::default()).await.unwrap().load_balancers;
    expose("").await.unwrap_err();
    assert!(balancers().await.is_empty(), "a rejected request creates nothing");
    for _ in 0..2 {
        let issued =
            CertificateAuthority::generate("test").unwrap().issue(&["web.example".to_owned()]).unwrap();
        let import = ImportCertificateRequest {
            certificate: Some(fleet.base64(&issued.certificate_pem).unwrap()),
            private_key: Some(fleet.base64(&issued.key_pem).unwrap()),
            ..Default::default()
        };
        let certificate = client.call(import).await.unwrap().certificate_arn.unwrap();
        expose(&certificate).await.unwrap();
        let load_balancer_arn = balancers().await.remove(0).load_balancer_arn;
        let listeners = client
            .call(elb::DescribeListenersRequest { load_balancer_arn, ..Default::default() })
            .await
            .unwrap()
            .listeners;
        let found = listeners
            .iter()
            .map(|listener| (listener.protocol(), listener.certificates[0].certificate_arn()));
        assert_eq!(Vec::from_iter(found), [("HTTPS", certificate.as_str())]);
    }
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_enter_and_leave_the_filter_of_a_watch() {
    let fleet = Fleet::builder().controllers(1).simulated().start().await;
    let session = fleet.library().await.connect().unwrap();
    let client = &session.client;
    let watch = |filter: Value| {
        let request = json!({"taskFilter": filter, "cluster": "default"});
        let request = berth_client::json::from_value(&request).unwrap();
        let kinds = vec![admin::ResourceKind::Task.into()];
        Watch::new(client, admin::WatchResourcesRequest { kinds, ..request })
    };
    let run = async |family: &str, owner: &str| {
        let request = json!({"taskDefinition": family, "startedBy": owner});
        let arn =
            call::<ecs::RunTaskRequest>(client, request).await.unwrap().tasks.remove(0).task_arn.unwrap();
        wait::tasks_running(&session, std::slice::from_ref(&arn), Duration::from_secs(60)).await.unwrap();
        arn
    };
    for family in ["job", "other"] {
        let containers = json!([{"name": "app", "image": "app", "memory": 16}]);
        let request = json!({"family": family, "containerDefinitions": containers});
        call::<ecs::RegisterTaskDefinitionRequest>(client, request).await.unwrap();
    }
    let (first, _, _) = (run("job", "me").await, run("job", "you").await, run("other", "me").await);
    let mut running = watch(json!({"startedBy": "me", "family": "job", "lastStatuses": ["RUNNING"]}));
    let mut stopped = watch(json!({"desiredStatus": "STOPPED"}));
    assert_eq!(arrivals(&mut running).await, [(Added, first.clone())]);
    assert_eq!(stopped.next().await.unwrap().events, []);

    let (_, second) = (run("job", "you").await, run("job", "me").await);
    assert_eq!(arrivals(&mut running).await, [(Added, second)]);
    call::<ecs::StopTaskRequest>(client, json!({"task": first})).await.unwrap();
    assert_eq!(arrivals(&mut stopped).await, [(Added, first.clone())]);
    let removal = loop {
        let events = running.next().await.unwrap().events;
        if let Some(event) = events.into_iter().find(|it| it.r#type() == Removed) {
            break event;
        }
    };
    let Some(admin::resource_event::Resource::Task(task)) = removal.resource else { panic!("{removal:?}") };
    assert!(task.task_arn() == first && task.last_status() != "RUNNING", "{task:?}");

    for wrong in [json!({"lastStatuses": ["running"]}), json!({"desiredStatus": "PENDING"})] {
        assert_eq!(watch(wrong).next().await.unwrap_err().exception(), Some("InvalidParameterException"));
    }
    fleet.finish().await;
}

#[tokio::test]
async fn a_client_token_registers_one_revision() {
    let fleet = Fleet::builder().controllers(1).agents(0).start().await;
    let client = fleet.library().await.connect().unwrap().client;
    let register = async |token: &str, image: &str| {
        let containers = json!([{"name": "app", "image": image, "memory": 16}]);
        let request = json!({"family": "web", "clientToken": token, "containerDefinitions": containers});
        let response = call::<ecs::RegisterTaskDefinitionRequest>(&client, request).await;
        response.map(|it| it.task_definition.unwrap().revision())
    };
    let (first, racing) = tokio::join!(register("a", "app:1"), register("a", "app:1"));
    assert_eq!([first.unwrap(), racing.unwrap()], [1, 1]);
    for (token, revision) in [("b", 2), ("a", 1), ("", 3), ("", 4)] {
        assert_eq!(register(token, "app:1").await.unwrap(), revision, "{token}");
    }
    assert_eq!(register("a", "app:2").await.unwrap_err().exception(), Some("ConflictException"));
    fleet.finish().await;
}
