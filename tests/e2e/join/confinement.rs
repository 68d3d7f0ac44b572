//! Tests that a host's credential cannot act for another host, and that the shared agent key cannot either. The test
//! itself acts as the agents.

use std::time::Duration;

use berth_process::clock::Clock;
use berth_process::credential::Credential;
use berth_process::entropy::Entropy;
use berth_process::identity::Component;
use berth_process::net::Connector;
use berth_process::token::Signer;
use berth_process::token::proof::Proof;
use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::agent_message::Message;
use berth_proto::agent::v1::agents_client::AgentsClient;
use berth_proto::agent::v1::task_endpoints_client::TaskEndpointsClient;
use berth_proto::ecs::v1 as ecs;
use berth_proto::ecs::v1::container_instances_client::ContainerInstancesClient;
use berth_proto::traffic::v1::Report;
use berth_proto::traffic::v1::proxies_client::ProxiesClient;
use berth_tests::harness::api::id_of;
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::wait::until;
use futures::{StreamExt as _, stream};
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use super::{WRITE_ONLY, assert_fails};
use crate::SOON;

fn signer(fleet: &Fleet, host: &str, component: Component) -> Signer {
    let identity = fleet.scratch(host).join(component.name()).with_extension("json");
    Credential::open(component, &identity, "".as_ref(), Clock::system())
        .expect("the CLI wrote the credential file")
        .signer()
}

type Session = Streaming<wire::ControllerMessage>;

/// Opens an agent session, which sends heartbeats until it is dropped.
async fn session(channel: &Channel, signer: Signer, hello: wire::Hello) -> Result<Session, Status> {
    let ticks = tokio::time::interval(Duration::from_millis(250));
    let heartbeats = stream::unfold(ticks, |mut ticks| async move {
        ticks.tick().await;
        Some((Message::Heartbeat(wire::Heartbeat {}), ticks))
    });
    let messages = stream::iter([Message::Hello(hello)]).chain(heartbeats);
    let messages = messages.map(|message| wire::AgentMessage { message: Some(message) });
    Ok(AgentsClient::with_interceptor(channel.clone(), signer).session(messages).await?.into_inner())
}

async fn assert_ends(mut session: Session) {
    let end = async { while let Ok(Some(_)) = session.message().await {} };
    tokio::time::timeout(SOON, end).await.expect("the controller ends the session");
}

#[track_caller]
fn assert_denied<T>(result: Result<T, Status>) {
    let status = result.map(drop).expect_err("the request is rejected");
    assert_eq!(status.code(), Code::PermissionDenied, "{status}");
}

/// Starts a task with a secret on an instance, and returns the request for that secret.
async fn secret_task(fleet: &Fleet, instance: String) -> wire::GetContainerSecretsRequest {
    fleet.berth(&["parameter", "put", "/password", "s3cret"]).await.expect("the request succeeds");
    let definition = br#"{"family": "db", "executionRoleArn": "execution",
        "containerDefinitions": [{"name": "db", "image": "db", "memory": 32,
        "secrets": [{"name": "PASSWORD", "valueFrom": "/password"}]}]}"#;
    let registered = fleet
        .berth_piped(&["task-definition", "register", "--file", "-"], definition)
        .await
        .expect("the request succeeds");
    assert!(registered.status.success(), "{registered:?}");
    let start = ecs::StartTaskRequest {
        task_definition: Some("db".to_owned()),
        container_instances: vec![instance.clone()],
        ..Default::default()
    };
    let started = fleet.api().tasks.start_task(start).await.expect("the request succeeds").into_inner();
    assert_eq!(started.failures, []);
    let task_id = id_of(started.tasks[0].task_arn()).to_owned();
    wire::GetContainerSecretsRequest { container_instance_id: instance, task_id, container: "db".to_owned() }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_credential_is_valid_only_for_its_own_host() {
    let fleet = Fleet::builder().controllers(1).agents(1).simulated().start().await;
    fleet.berth(&["cluster", "create", "other"]).await.unwrap();
    let command =
        until("tokens can be created", SOON, async || fleet.join_token(&["--uses", "2"]).await).await;
    for name in ["a", "b"] {
        fleet.join_host(&command, name, &WRITE_ONLY).await.unwrap();
    }
    let channel =
        Connector::tcp(std::fs::read_to_string(fleet.ca_file()).ok()).channel(fleet.controller_address(0));
    let [a, b, shared] = ["a", "b", "identity"].map(|host| signer(&fleet, host, Component::Agent));
    let [proof_a, proof_b, unused] = [(); 3].map(|()| Proof::new(&Entropy::system()));
    let model = fleet.api().instances().await.unwrap().remove(0);
    let open = |signer: &Signer, proof: &Proof, cluster: &str| {
        let hello = wire::Hello {
            container_instance_id: proof.id(),
            cluster: cluster.to_owned(),
            host_name: "claimed".to_owned(),
            total_resources: model.registered_resources.clone(),
            attributes: model.attributes.clone(),
            ..Default::default()
        };
        session(&channel, signer.clone().with_proof(proof), hello)
    };
    assert_denied(open(&a, &proof_a, "other").await);
    let session_a = open(&a, &proof_a, "default").await.unwrap();
    let _session_b = open(&b, &proof_b, "default").await.unwrap();
    assert_denied(open(&a, &unused, "default").await);
    assert!(fleet.api().instances().await.unwrap().iter().all(|it| it.ec2_instance_id() != "claimed"));

    let request = secret_task(&fleet, proof_a.id()).await;
    let secrets = async |signer: &Signer, proof: &Proof, request: &wire::GetContainerSecretsRequest| {
        let mut client =
            TaskEndpointsClient::with_interceptor(channel.clone(), signer.clone().with_proof(proof));
        client.get_container_secrets(request.clone()).await
    };
    assert_eq!(secrets(&a, &proof_a, &request).await.unwrap().into_inner().secrets["PASSWORD"], "s3cret");
    assert_denied(secrets(&b, &proof_b, &request).await);
    let as_own = wire::GetContainerSecretsRequest { container_instance_id: proof_b.id(), ..request.clone() };
    assert!(secrets(&b, &proof_b, &as_own).await.is_err());
    // Other callers are denied even when they present the secret that proves the identity of host `a`'s instance. The
    // agent stores that secret on disk.
    for other in [&b, &shared, &signer(&fleet, "a", Component::Proxy)] {
        assert_denied(secrets(other, &proof_a, &request).await);
        assert_denied(open(other, &proof_a, "default").await);
        let mut instances = ContainerInstancesClient::with_interceptor(channel.clone(), other.clone());
        let instance = Some(proof_a.id());
        let deregister = ecs::DeregisterContainerInstanceRequest {
            container_instance: instance.clone(),
            force: Some(true),
            cluster: None,
        };
        assert_denied(instances.deregister_container_instance(deregister).await);
        let register = ecs::RegisterContainerInstanceRequest {
            container_instance_arn: instance,
            total_resources: model.registered_resources.clone(),
            ..Default::default()
        };
        assert_denied(instances.register_container_instance(register).await);
    }
    let namesake = Report { proxy_id: "1".to_owned(), host_name: "a".to_owned(), ..Default::default() };
    let mut proxies =
        ProxiesClient::with_interceptor(channel.clone(), signer(&fleet, "identity", Component::Proxy));
    assert_denied(proxies.session(stream::iter([namesake])).await);
    let report = stream::iter([Report { proxy_id: "1".to_owned(), ..Default::default() }]);
    assert_denied(ProxiesClient::with_interceptor(channel.clone(), a.clone()).session(report).await);

    fleet.berth(&["host", "revoke", "a"]).await.unwrap();
    assert_denied(secrets(&a, &proof_a, &request).await);
    assert_denied(secrets(&shared, &proof_a, &request).await);
    assert_ends(session_a).await;

    assert_fails(fleet.berth(&["host", "disable-shared-keys"]).await, "in use by the agent");
    let shared_session = open(&shared, &unused, "default").await.unwrap();
    fleet.berth(&["host", "disable-shared-keys", "--force"]).await.unwrap();
    assert_ends(shared_session).await;
    assert_denied(open(&shared, &unused, "default").await);
    open(&b, &proof_b, "default").await.unwrap();
    fleet.berth(&["host", "enable-shared-keys"]).await.unwrap();
    open(&shared, &unused, "default").await.unwrap();
    fleet.finish().await;
}
