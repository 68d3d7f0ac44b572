//! The condition about priorities that were set before there was a ceiling, by callers who could not set them now.

use berth_state::state::{Installation, State};
use berth_types::access::Mode;
use berth_types::condition::{Kind, Resource};
use berth_types::ecs::priority::{self, CEILING, CONDITION_KEY, RAISE_ACTION};
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::iam::policy::{self, Caller, Request};

use super::Judge;

const KEY_ID_LENGTH: usize = 20;

impl Judge<'_> {
    pub(super) fn priorities(&mut self, region: &State) {
        for service in region.services().filter(|service| service.status == ServiceStatus::Active) {
            let priority = priority::of_service(service);
            if priority <= CEILING
                || service.records.is_priority_permitted
                || may_raise(self.whole, region, service)
            {
                continue;
            }
            let subject = format!("{}/{}", service.key.cluster, service.key.name);
            let cause = format!(
                "service {} has priority {priority} and can stop other services, but its creator {} may not set that",
                self.qualified(region, &subject),
                service.created_by,
            );
            self.warn(
                Kind::PriorityAboveCeiling,
                region,
                &subject,
                Resource::Service(service.key.clone()),
                &cause,
            )
            .with("SERVICE", service.key.name.as_str());
        }
    }
}

/// Returns whether the creator of a service could give it its priority now. Who set an earlier priority was not recorded.
fn may_raise(whole: &Installation, region: &State, service: &Service) -> bool {
    let arn = service.created_by.as_str();
    let name = arn.rsplit('/').next().unwrap_or_default();
    let role_name = arn.split_once(":assumed-role/").and_then(|(_, session)| session.split('/').next());
    let role = role_name.and_then(|name| whole.role(name));
    let role_arn = role.map(|role| whole.role_arn(role)).unwrap_or_default();
    let (caller, policies, mut context) = match (role, whole.user(name)) {
        (Some(role), _) if whole.enforced_mode(&role.name) == Mode::Unrestricted => return true,
        (Some(role), _) => (
            Caller::Session { arn, role_arn: &role_arn },
            whole.role_policies(role),
            whole.role_context(role, name),
        ),
        (None, Some(user)) if whole.user_arn(user) == arn => {
            (Caller::User { arn }, whole.user_policies(user), whole.user_context(user))
        }
        (None, _) => return is_administrator_key(arn),
    };
    let cluster = region.scope().cluster(&service.key.cluster);
    context.set("ecs:cluster", cluster.as_str());
    context.set(CONDITION_KEY, priority::of_service(service).to_string());
    policy::evaluate(
        &Request { caller, action: RAISE_ACTION, resource: &cluster, context: &context },
        &policies,
    )
    .is_allowed()
}

/// An administrator's key has no user, so its ARN has only its id. That stays recognisable after the key is rotated.
fn is_administrator_key(arn: &str) -> bool {
    let id = arn.split_once(":user/").unwrap_or_default().1;
    id.len() == KEY_ID_LENGTH && id.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit())
}
