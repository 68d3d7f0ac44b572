//! Decides which gRPC services each type of credential may call. Paths are `/package.Service/Method`.

use berth_types::core::error::{ApiError, Exception};
use berth_types::iam::access_key::Role;

use super::super::error::{Error, Unauthenticated};
use super::Principal;

/// The health service. It is called by load balancers and supervisors, which have no access key.
const HEALTH: &str = "/grpc.health.v1.Health/";
const PEERS: &str = "/berth.peer.v1.Peers/";
/// The blob service between controllers. Its handlers rely on this module to check the caller.
const BLOBS: &str = "/berth.blob.v1.";
const AGENTS: &str = "/berth.agent.v1.";
/// The gRPC service for proxies. Agent credentials may call it too, because early versions of the proxy used the
/// identity of their host's agent.
const PROXIES: &str = "/berth.traffic.v1.";

/// The path of `AssumeRoleWithWebIdentity`. It needs no access key, because the caller presents a token from an
/// identity provider.
const WEB_IDENTITY: &str = "/berth.sts.v1.SecurityTokens/AssumeRoleWithWebIdentity";

/// The path of `ConfirmSubscription`. It needs no access key, because the confirmation token in the request
/// authenticates the caller.
const CONFIRM_SUBSCRIPTION: &str = "/berth.sns.v1.Topics/ConfirmSubscription";
/// The path at which the AWS endpoint serves SNS's `ConfirmSubscription` as a link.
pub(crate) const CONFIRMATION_PATH: &str = "/sns/confirm";

/// The two steps of a login, in which the identity provider authenticates the caller.
const LOGIN: [&str; 2] = ["/berth.admin.v1.Logins/StartLogin", "/berth.admin.v1.Logins/CompleteLogin"];

/// Any authenticated caller may query its own identity.
const CALLER_IDENTITY: &str = "/berth.sts.v1.SecurityTokens/GetCallerIdentity";

/// The operations of the ECS API that agents call.
const AGENT_OPERATIONS: [&str; 2] = [
    "/berth.ecs.v1.ContainerInstances/RegisterContainerInstance",
    "/berth.ecs.v1.ContainerInstances/DeregisterContainerInstance",
];

/// Returns whether the method at `path` can be called without authentication.
pub(crate) fn allows_anonymous(path: &str) -> bool {
    path.starts_with(HEALTH)
        || LOGIN.contains(&path)
        || [WEB_IDENTITY, CONFIRM_SUBSCRIPTION, super::host::JOIN].contains(&path)
}

/// Rejects a call that the caller's credential type is not allowed to make.
pub(crate) fn check(path: &str, principal: Option<&Principal>) -> Result<(), Error> {
    if allows_anonymous(path) {
        return Ok(());
    }
    let principal = principal.ok_or(Unauthenticated::NoPrincipal)?;
    if path == CALLER_IDENTITY || may_call(principal.role, path) {
        return Ok(());
    }
    let message = format!("User: {} is not authorized to perform: {}", principal.access_key_id, action(path));
    Err(ApiError::new(Exception::AccessDenied, message).into())
}

/// Returns whether IAM policies apply to a call that passed [`check`]. gRPC reflection is exempt, because the schema is
/// public.
pub(crate) fn is_under_policies(path: &str, principal: &Principal) -> bool {
    matches!(principal.role, Role::Admin | Role::User | Role::Task)
        && path.starts_with("/berth.")
        && !allows_anonymous(path)
}

/// Returns the IAM action for a gRPC path, such as `ecs:RunTask` for `/berth.ecs.v1.Tasks/RunTask`.
fn action(path: &str) -> String {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or((path, ""));
    let product = service.split('.').nth(1).unwrap_or(service);
    format!("{product}:{method}")
}

fn may_call(role: Role, path: &str) -> bool {
    if super::host::OF_ANY_HOST.contains(&path) {
        return matches!(role, Role::Agent | Role::Proxy);
    }
    match role {
        Role::Peer => path.starts_with(PEERS) || path.starts_with(BLOBS),
        Role::Agent => {
            path.starts_with(AGENTS) || path.starts_with(PROXIES) || AGENT_OPERATIONS.contains(&path)
        }
        Role::Proxy => path.starts_with(PROXIES),
        Role::Admin | Role::User | Role::Task => {
            ![PEERS, BLOBS, AGENTS, PROXIES].iter().any(|others| path.starts_with(others))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_names_the_iam_action() {
        let principal = Principal::of_key("BKA1", Role::Agent);
        let rejection = check("/berth.ecs.v1.Tasks/RunTask", Some(&principal)).unwrap_err();
        assert_eq!(rejection.to_string(), "User: BKA1 is not authorized to perform: ecs:RunTask");
    }

    #[test]
    fn each_role_can_call_only_its_own_methods() {
        // Columns: the path, then whether it is allowed for users and tasks, for agents, and for other controllers.
        let rows = [
            ("/berth.ecs.v1.Tasks/RunTask", true, false, false),
            ("/berth.ecs.v1.ContainerInstances/RegisterContainerInstance", true, true, false),
            ("/berth.ecs.v1.ContainerInstances/DeregisterContainerInstance", true, true, false),
            ("/berth.ecs.v1.ContainerInstances/ListContainerInstances", true, false, false),
            ("/berth.admin.v1.Admin/ListControllers", true, false, false),
            ("/berth.agent.v1.Agents/Session", false, true, false),
            ("/berth.agent.v1.TaskEndpoints/GetTaskCredentials", false, true, false),
            ("/berth.ecs.v1.TaskDefinitions/RegisterTaskDefinition", true, false, false),
            ("/berth.traffic.v1.Proxies/Session", false, true, false),
            ("/berth.peer.v1.Peers/Propose", false, false, true),
            ("/berth.blob.v1.BlobPeers/ReadBlob", false, false, true),
            ("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", true, false, false),
            ("/nobody.knows/It", true, false, false),
            ("/grpc.health.v1.Health/Check", true, true, true),
            (WEB_IDENTITY, true, true, true),
        ];
        for (path, admin, agent, peer) in rows {
            let expectations = [
                (Role::Admin, admin),
                (Role::Agent, agent),
                (Role::Peer, peer),
                (Role::Task, admin),
                (Role::User, admin),
            ];
            let is_of_proxies = path.starts_with(PROXIES) || allows_anonymous(path);
            let expectations = expectations.into_iter().chain([(Role::Proxy, is_of_proxies)]);
            for (role, expected) in expectations {
                let principal = Principal::of_key("BK", role);
                assert_eq!(check(path, Some(&principal)).is_ok(), expected, "{role:?} {path}");
            }
            assert_eq!(check(path, None).is_ok(), allows_anonymous(path), "nobody {path}");
        }
    }
}
