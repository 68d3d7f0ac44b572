//! Which services each type of credential may call. Paths are `/package.Service/Method`.

use berth_model::core::error::{ApiError, Exception};
use berth_model::iam::access_key::Role;

use super::super::error::{Error, Unauthenticated};
use super::Principal;

/// Asked by load balancers and supervisors, who hold no key.
const HEALTH: &str = "/grpc.health.v1.Health/";
const PEERS: &str = "/berth.peer.v1.Peers/";
/// Its handlers do not check their callers again.
const BLOBS: &str = "/berth.blob.v1.";
const AGENTS: &str = "/berth.agent.v1.";
/// A proxy may have the identity of its host's agent, as the first ones had.
const PROXIES: &str = "/berth.traffic.v1.";

/// Whoever asks it brings the word of somebody else.
const WEB_IDENTITY: &str = "/berth.sts.v1.SecurityTokens/AssumeRoleWithWebIdentity";

/// Its token is the proof.
const CONFIRM_SUBSCRIPTION: &str = "/berth.sns.v1.Topics/ConfirmSubscription";
/// Where the AWS endpoint serves that operation as a link.
pub(crate) const CONFIRMATION_PATH: &str = "/sns/confirm";

/// Everybody may ask who it is.
const CALLER_IDENTITY: &str = "/berth.sts.v1.SecurityTokens/GetCallerIdentity";

/// The operations of the ECS API that agents call.
const OPERATIONS_OF_AGENTS: [&str; 2] = [
    "/berth.ecs.v1.ContainerInstances/RegisterContainerInstance",
    "/berth.ecs.v1.ContainerInstances/DeregisterContainerInstance",
];

/// Whether a call needs no principal.
pub(crate) fn is_open_to_all(path: &str) -> bool {
    path.starts_with(HEALTH) || [WEB_IDENTITY, CONFIRM_SUBSCRIPTION, super::host::JOIN].contains(&path)
}

/// Refuses a call that its caller's role has no business with.
pub(crate) fn check(path: &str, principal: Option<&Principal>) -> Result<(), Error> {
    if is_open_to_all(path) {
        return Ok(());
    }
    let principal = principal.ok_or(Unauthenticated::NoPrincipal)?;
    if path == CALLER_IDENTITY || may_call(principal.role, path) {
        return Ok(());
    }
    let message = format!("User: {} is not authorized to perform: {}", principal.access_key_id, action(path));
    Err(ApiError::new(Exception::AccessDenied, message).into())
}

/// Whether policies decide about a call that passed [`check`]. Reflection is not theirs: the schema is public.
pub(crate) fn is_under_policies(path: &str, principal: &Principal) -> bool {
    matches!(principal.role, Role::Admin | Role::User | Role::Task)
        && path.starts_with("/berth.")
        && !is_open_to_all(path)
}

/// As policies name it: `ecs:RunTask` of `/berth.ecs.v1.Tasks/RunTask`.
fn action(path: &str) -> String {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or((path, ""));
    let product = service.split('.').nth(1).unwrap_or(service);
    format!("{product}:{method}")
}

fn may_call(role: Role, path: &str) -> bool {
    if path == super::host::REFRESH {
        return matches!(role, Role::Agent | Role::Proxy);
    }
    match role {
        Role::Peer => path.starts_with(PEERS) || path.starts_with(BLOBS),
        Role::Agent => {
            path.starts_with(AGENTS) || path.starts_with(PROXIES) || OPERATIONS_OF_AGENTS.contains(&path)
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
    fn a_refusal_names_the_action_as_policies_do() {
        let principal = Principal::of_key("BKA1", Role::Agent);
        let refusal = check("/berth.ecs.v1.Tasks/RunTask", Some(&principal)).unwrap_err();
        assert_eq!(refusal.to_string(), "User: BKA1 is not authorized to perform: ecs:RunTask");
    }

    #[test]
    fn every_role_has_its_own_calls() {
        // path, users and tasks, agent, peer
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
            let is_of_proxies = path.starts_with(PROXIES) || is_open_to_all(path);
            let expectations = expectations.into_iter().chain([(Role::Proxy, is_of_proxies)]);
            for (role, expected) in expectations {
                let principal = Principal::of_key("BK", role);
                assert_eq!(check(path, Some(&principal)).is_ok(), expected, "{role:?} {path}");
            }
            assert_eq!(check(path, None).is_ok(), is_open_to_all(path), "nobody {path}");
        }
    }
}
