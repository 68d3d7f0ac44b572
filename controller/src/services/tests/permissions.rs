//! Tests that every operation in the schema declares its permissions, and is denied to a caller that has none.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_process::token::Signer;
use berth_proto::DESCRIPTOR_SET;
use berth_proto::admin::v1 as admin;
use berth_proto::admin::v1::access_client::AccessClient;
use berth_proto::ecs::v1 as ecs;
use berth_proto::ecs::v1::clusters_client::ClustersClient;
use berth_proto::iam::v1 as iam;
use berth_proto::iam::v1::roles_client::RolesClient;
use berth_proto::sts::v1 as sts;
use berth_proto::sts::v1::security_tokens_client::SecurityTokensClient;
use berth_state::command::Command;
use berth_types::access::{LEVEL, Mode};
use bytes::Bytes;
use http_body_util::Full;
use prost_reflect::{DescriptorPool, MethodDescriptor};
use tonic::service::interceptor::InterceptedService;
use tonic::{Code, Status};
use tower::ServiceExt as _;

use super::cases;
use super::controller::{Controller, SignedChannel, exception, exception_and_message};
use crate::api::auth::{self, Principal};
use crate::services;

/// The operations that a caller without permissions may call, each with the reason.
const NOT_DENIED: &[(&str, &str)] = &[
    ("GetCallerIdentity", "it returns only the caller's own name"),
    ("WhoAmI", "the same, with the caller's own policies"),
    ("ListConditions", "it lists only what the caller may describe"),
    ("DescribeAccessMode", "every user should know whether the cluster is strict"),
    ("AssumeRoleWithWebIdentity", "the token in the request is the credential"),
    ("StartLogin", "the identity provider authenticates the caller"),
    ("CompleteLogin", "the same"),
    ("Logout", "it ends only the caller's own session"),
    ("JoinHost", "the join token in the request is the credential"),
    ("ConfirmSubscription", "the token in the request is the credential"),
];

fn methods() -> Vec<(String, MethodDescriptor)> {
    let pool = DescriptorPool::decode(DESCRIPTOR_SET).unwrap();
    let own = pool.services().filter(|service| service.package_name().starts_with("berth."));
    let methods = own.flat_map(|service| service.methods().collect::<Vec<_>>());
    methods
        .map(|method| (format!("/{}/{}", method.parent_service().full_name(), method.name()), method))
        .collect()
}

#[test]
fn every_operation_declares_its_permissions() {
    let user = Principal::of_key("BK", berth_types::iam::access_key::Role::User);
    let mut expected = BTreeSet::new();
    for (path, method) in methods() {
        if auth::check(&path, Some(&user)).is_err() || !auth::is_under_policies(&path, &user) {
            continue;
        }
        let declared = services::operations().get(&path);
        let declared = declared.unwrap_or_else(|| panic!("declare {path} in its service's permissions.rs"));
        if let Some(request) = declared.request_type.and_then(|name| name.rsplit("::").next()) {
            assert!(request.eq_ignore_ascii_case(method.input().name()), "{path} does not take a {request}");
        }
        expected.insert((method.parent_service().package_name().to_owned(), method.name().to_owned()));
    }
    assert!(expected.len() > 280, "the schema was not read");
    for (package, name) in services::operations().names() {
        assert!(expected.contains(&(package.to_owned(), name.to_owned())), "{package} has no {name}");
    }
}

#[tokio::test]
async fn every_grpc_operation_is_denied_to_a_caller_without_rights() {
    let controller = Controller::start().await;
    controller.consensus.apply(Command::RaiseLevel(LEVEL)).unwrap();
    deny_all_role(&controller, "nobody").await;
    let nobody = assume(&controller, "nobody").await;
    let mut allowed = Vec::new();
    for (path, method) in methods() {
        // The body is one empty gRPC message: a five-byte frame header.
        let request = http::Request::post(&path).header("content-type", "application/grpc");
        let request = request.body(tonic::body::Body::new(Full::new(Bytes::from_static(&[0; 5])))).unwrap();
        let response = nobody.clone().oneshot(request).await.unwrap();
        let code = Status::from_header_map(response.headers()).map(|status| status.code());
        if code != Some(Code::PermissionDenied) && !NOT_DENIED.iter().any(|(name, _)| *name == method.name())
        {
            allowed.push((path, code));
        }
    }
    assert_eq!(allowed, []);
}

#[tokio::test]
async fn a_stream_ends_when_its_key_is_disabled() {
    let controller = Controller::start().await;
    controller.consensus.apply(Command::RaiseLevel(LEVEL)).unwrap();
    let made = controller
        .admin()
        .create_access_key(admin::CreateAccessKeyRequest::default())
        .await
        .unwrap()
        .into_inner();
    let access_key_id = made.access_key.unwrap().access_key_id;
    let signer = Signer::new(&access_key_id, made.secret_access_key, controller.clock.clone());
    let mut client =
        admin::admin_client::AdminClient::new(InterceptedService::new(controller.channel(), signer));
    let watch = admin::WatchEventsRequest { follow: true, ..Default::default() };
    let mut events = client.watch_events(watch).await.unwrap().into_inner();
    controller
        .admin()
        .update_access_key(admin::UpdateAccessKeyRequest { access_key_id, enabled: false })
        .await
        .unwrap();
    let end = async {
        loop {
            match events.message().await {
                Ok(event) => assert!(event.is_some(), "the stream ended without an error"),
                Err(status) => return status.code(),
            }
        }
    };
    assert_eq!(tokio::time::timeout(Duration::from_secs(60), end).await, Ok(Code::Unauthenticated));
}

#[tokio::test]
async fn an_upgrade_excuses_a_deny_on_a_new_key_but_not_a_later_revocation() {
    let controller = Controller::start().await;
    controller.consensus.apply(Command::RaiseLevel(21)).unwrap();
    deny_all_role(&controller, "app").await;
    // Only an installation that is in use has a grace period.
    let user = iam::CreateUserRequest { user_name: Some("ana".to_owned()), ..Default::default() };
    iam::users_client::UsersClient::new(controller.signed()).create_user(user).await.unwrap();
    let mut session = RolesClient::new(assume(&controller, "app").await);
    let mut is_allowed = async |operator: &str, key: &str, value: &str| {
        let document = serde_json::json!({"Statement": [
            {"Effect": "Allow", "Action": "*", "Resource": "*"},
            {"Effect": "Deny", "Action": "*", "Resource": "*", "Condition": {operator: {key: value}}},
        ]});
        let request = iam::PutRolePolicyRequest {
            role_name: Some("app".to_owned()),
            policy_name: Some("none".to_owned()),
            policy_document: Some(document.to_string()),
        };
        RolesClient::new(controller.signed()).put_role_policy(request).await.unwrap();
        session.list_roles(iam::ListRolesRequest::default()).await.is_ok()
    };
    controller.consensus.apply(Command::RaiseLevel(22)).unwrap();
    assert!(is_allowed("Bool", "aws:ViaAWSService", "false").await);
    assert!(!is_allowed("DateLessThan", "aws:TokenIssueTime", "2200-01-01").await);
    let enforce = change(admin::AccessModeChange::Enforce, &[]);
    AccessClient::new(controller.signed()).update_access_mode(enforce).await.unwrap();
    assert!(!is_allowed("Bool", "aws:ViaAWSService", "false").await);
}

cases!(
    "admin",
    (
        UpdateAccessMode,
        Succeeded,
        roles_of_an_upgraded_cluster_are_audited_until_they_are_enforced,
        async |controller| {
            // Start at feature level 11, which corresponds to data format 2. IAM policies are not enforced at that
            // feature level.
            controller.consensus.apply(Command::RaiseLevel(11)).unwrap();
            deny_all_role(&controller, "old").await;
            let mut old = ClustersClient::new(assume(&controller, "old").await);
            let list = ecs::ListClustersRequest::default;
            old.list_clusters(list())
                .await
                .expect("policies are not enforced before the feature level is raised");
            controller.consensus.apply(Command::RaiseLevel(LEVEL)).unwrap();
            deny_all_role(&controller, "new").await;
            old.list_clusters(list()).await.expect("the old role is in audit mode");
            let mut new = ClustersClient::new(assume(&controller, "new").await);
            assert_eq!(exception(new.list_clusters(list()).await), "AccessDeniedException");
            assert_eq!(controller.view().audited_roles(), ["old"]);

            let mut access = AccessClient::new(controller.signed());
            let mode =
                access.update_access_mode(change(admin::AccessModeChange::Enforce, &[])).await.unwrap();
            assert_eq!(mode.into_inner().audited_role_count, 0);
            let (_, message) = exception_and_message(old.list_clusters(list()).await);
            assert!(message.contains("ecs:ListClusters on resource: * with an explicit deny"), "{message}");
            // A later upgrade does not put the role back into audit mode.
            controller.consensus.apply(Command::RaiseLevel(LEVEL + 1)).unwrap();
            assert_eq!(controller.view().role_mode("old"), Mode::Enforced);
            access.update_access_mode(change(admin::AccessModeChange::Audit, &["old"])).await.unwrap();
            old.list_clusters(list()).await.expect("the role is in audit mode again");
        }
    ),
    (
        UpdateAccessMode,
        Rejected,
        audit_mode_is_for_known_roles_of_a_cluster_that_is_not_strict,
        async |controller| {
            deny_all_role(&controller, "web").await;
            let mut access = AccessClient::new(controller.signed());
            let unknown = access.update_access_mode(change(admin::AccessModeChange::Audit, &["wbe"])).await;
            assert_eq!(exception(unknown), "ResourceNotFoundException");
            access.update_access_mode(change(admin::AccessModeChange::Strict, &[])).await.unwrap();
            let strict = access.update_access_mode(change(admin::AccessModeChange::Audit, &["web"])).await;
            assert_eq!(exception(strict), "ClientException");
        }
    ),
    (DescribeAccessMode, Succeeded, only_administrators_see_the_names_of_audited_roles, async |controller| {
        deny_all_role(&controller, "old").await;
        controller.consensus.apply(Command::RaiseLevel(LEVEL)).unwrap();
        deny_all_role(&controller, "new").await;
        for (channel, names) in
            [(controller.signed(), vec!["old"]), (assume(&controller, "new").await, vec![])]
        {
            let mode =
                AccessClient::new(channel).describe_access_mode(admin::DescribeAccessModeRequest {}).await;
            let mode = mode.unwrap().into_inner();
            assert_eq!(mode.audited_role_count, 1);
            assert_eq!(mode.audited_roles, names);
        }
    }),
    (DescribeAccessMode, Rejected, the_access_mode_is_not_for_agents, async |controller| {
        let mut access = AccessClient::new(controller.signed_by(&controller.identity.agent_key));
        assert_eq!(
            exception(access.describe_access_mode(admin::DescribeAccessModeRequest {}).await),
            "AccessDeniedException"
        );
    }),
);

fn change(change: admin::AccessModeChange, roles: &[&str]) -> admin::UpdateAccessModeRequest {
    admin::UpdateAccessModeRequest {
        change: change.into(),
        roles: roles.iter().map(ToString::to_string).collect(),
    }
}

async fn deny_all_role(controller: &Controller, name: &str) {
    let trust =
        r#"{"Statement":{"Effect":"Allow","Action":"sts:AssumeRole","Principal":{"AWS":"000000000000"}}}"#;
    let mut roles = RolesClient::new(controller.signed());
    let (role_name, assume_role_policy_document) = (Some(name.to_owned()), Some(trust.to_owned()));
    let create = iam::CreateRoleRequest {
        role_name: role_name.clone(),
        assume_role_policy_document,
        ..Default::default()
    };
    roles.create_role(create).await.unwrap();
    let policy_document = Some(r#"{"Statement":{"Effect":"Deny","Action":"*","Resource":"*"}}"#.to_owned());
    roles
        .put_role_policy(iam::PutRolePolicyRequest {
            role_name,
            policy_name: Some("none".to_owned()),
            policy_document,
        })
        .await
        .unwrap();
}

/// Assumes `role`, and returns a channel that signs requests with the session's credentials.
async fn assume(controller: &Controller, role: &str) -> SignedChannel {
    let request = sts::AssumeRoleRequest {
        role_arn: Some(format!("arn:aws:iam::000000000000:role/{role}")),
        role_session_name: Some("test".to_owned()),
        ..Default::default()
    };
    let response = SecurityTokensClient::new(controller.signed()).assume_role(request).await;
    let made = response.unwrap().into_inner().credentials.unwrap();
    let signer = Signer::new(made.access_key_id(), made.secret_access_key(), controller.clock.clone());
    InterceptedService::new(controller.channel(), signer.with_session_token(Some(made.session_token())))
}
