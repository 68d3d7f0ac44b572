//! Tests of starting, resuming and terminating Session Manager sessions.

use berth_proto::ssm::v1 as pb;
use berth_proto::ssm::v1::sessions_client::SessionsClient;

use super::agents::task_with_exec;
use super::controller::{Controller, exception_and_message};
use crate::api::auth::grant::GrantedPort;

fn resume(id: &str) -> pb::ResumeSessionRequest {
    pb::ResumeSessionRequest { session_id: Some(id.to_owned()) }
}

#[tokio::test]
async fn a_session_can_be_resumed_through_any_controller() {
    let controller = Controller::start().await;
    let mut client = SessionsClient::new(controller.signed());
    let nowhere = client.resume_session(resume("ecs-execute-command-1")).await.unwrap().into_inner();
    assert_eq!((nowhere.session_id(), nowhere.token_value.is_none()), ("ecs-execute-command-1", true));
    let elsewhere = client.resume_session(resume("ecs-execute-command-elsewhere")).await.unwrap();
    assert!(elsewhere.into_inner().token_value.is_some(), "it is led there from here");

    let held = controller.api.sessions().register("ecs-execute-command-1").unwrap();
    assert!(controller.api.sessions().register("ecs-execute-command-1").is_none(), "it has one channel");
    let here = client.resume_session(resume("ecs-execute-command-1")).await.unwrap().into_inner();
    let authenticator = controller.api.authenticator();
    let (granted, _) = authenticator.verify_grant(here.token_value(), controller.clock.unix_ms()).unwrap();
    assert_eq!(granted.session_id, "ecs-execute-command-1");
    assert_eq!(granted.command, None, "it leads back, and begins nothing");
    drop(held);
    let over = client.resume_session(resume("ecs-execute-command-1")).await.unwrap().into_inner();
    assert_eq!(over.token_value, None);
}

#[tokio::test]
async fn a_session_is_terminated_by_its_id() {
    let controller = Controller::start().await;
    let mut client = SessionsClient::new(controller.signed());
    for id in ["ecs-execute-command-open", "ecs-execute-command-over"] {
        let request = pb::TerminateSessionRequest { session_id: Some(id.to_owned()) };
        let response = client.terminate_session(request).await.unwrap().into_inner();
        assert_eq!(response.session_id(), id);
    }
    let response = client.terminate_session(pb::TerminateSessionRequest::default()).await;
    assert_eq!(exception_and_message(response).1, "SessionId must have 1 to 96 characters.");
}

#[tokio::test]
async fn a_port_forwarding_session_resolves_its_target_container() {
    let controller = Controller::start().await;
    let task = task_with_exec(&controller).await;
    let mut client = SessionsClient::new(controller.signed());
    let request = |target: String| {
        let one = |value: &str| pb::ParameterValues { values: vec![value.to_owned()] };
        pb::StartSessionRequest {
            target: Some(target),
            document_name: Some("AWS-StartPortForwardingSession".into()),
            parameters: [("portNumber".to_owned(), one("80")), ("localPortNumber".to_owned(), one("0"))]
                .into(),
            reason: None,
        }
    };
    let target = format!("ecs:default_{task}_0123abcd");
    let response = client.start_session(request(target)).await.unwrap().into_inner();
    assert!(response.stream_url().contains(response.session_id()), "{response:?}");
    let authenticator = controller.api.authenticator();
    let (granted, _) =
        authenticator.verify_grant(response.token_value(), controller.clock.unix_ms()).unwrap();
    let expected = GrantedPort {
        cluster: "default".into(),
        task: task.clone(),
        container: "main".into(),
        host: String::new(),
        port: 80,
        local: [("localPortNumber".to_owned(), "0".to_owned())].into(),
        is_single: false,
    };
    assert_eq!((granted.port, granted.command), (Some(expected), None));

    for target in [
        format!("ecs:default_{task}_another"),
        format!("ecs:other_{task}_0123abcd"),
        format!("ecs:default_{task}"),
        "ecs:default_none_0123abcd".to_owned(),
        "i-0123456789abcdef0".to_owned(),
    ] {
        let (name, text) = exception_and_message(client.start_session(request(target.clone())).await);
        assert_eq!(
            (name.as_str(), text),
            ("TargetNotConnectedException", format!("{target} is not connected."))
        );
    }
}
