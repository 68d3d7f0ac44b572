//! The cookie stickiness policies of a Classic Load Balancer. Other policy types are not supported.

use std::collections::BTreeMap;

use berth_proto::classic::v1 as pb;
use berth_proto::elb::v2 as elb;
use berth_state::state::State;
use berth_types::core::error::{ApiError, ElbError, Exception};
use berth_types::elbv2::attribute::{Kind, STICKY, STICKY_COOKIE, STICKY_S, STICKY_TYPE};
use berth_types::elbv2::is_http;
use berth_types::elbv2::limits::POLICIES_PER_BALANCER;

use super::derive::Edit;
use super::{find, listener};
use crate::{Accepted, Admission};

const NAME_LENGTH: usize = 255;
/// The maximum stickiness duration of a target group, in seconds. Also used for a policy without an expiration period,
/// which on AWS lasts for the browser session.
const MAX_DURATION_S: i64 = 604_800;

/// Validates CreateLBCookieStickinessPolicy.
pub fn create_for_lb_cookie(
    request: &pb::CreateLbCookieStickinessPolicyRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<()> {
    let mut edit = edit_for_new_policy(request.load_balancer_name(), request.policy_name(), view)?;
    if !(0..=MAX_DURATION_S).contains(&request.cookie_expiration_period()) {
        return Err(ApiError::invalid(format!(
            "CookieExpirationPeriod must be between 0 and {MAX_DURATION_S}"
        )));
    }
    edit.description.policies.get_or_insert_default().lb_cookie_stickiness_policies.push(
        pb::LbCookieStickinessPolicy {
            policy_name: request.policy_name.clone(),
            cookie_expiration_period: request.cookie_expiration_period,
        },
    );
    Ok(((), edit.commit(view, admission)?))
}

/// Validates CreateAppCookieStickinessPolicy.
pub fn create_for_app_cookie(
    request: &pb::CreateAppCookieStickinessPolicyRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<()> {
    let mut edit = edit_for_new_policy(request.load_balancer_name(), request.policy_name(), view)?;
    let attribute = |(key, value)| elb::Attribute { key: Some(key), value: Some(value) };
    let attributes: Vec<_> = app_cookie(request.cookie_name()).into_iter().map(attribute).collect();
    Kind::Group.set(&BTreeMap::new(), &attributes)?;
    edit.description.policies.get_or_insert_default().app_cookie_stickiness_policies.push(
        pb::AppCookieStickinessPolicy {
            policy_name: request.policy_name.clone(),
            cookie_name: request.cookie_name.clone(),
        },
    );
    Ok(((), edit.commit(view, admission)?))
}

/// Returns the result of DescribeLoadBalancerPolicies. If the request names no load balancer, AWS lists its predefined
/// policies, but Berth has none.
pub fn describe(
    request: &pb::DescribeLoadBalancerPoliciesRequest,
    view: &State,
) -> Result<Vec<pb::PolicyDescription>, ApiError> {
    let all = match request.load_balancer_name() {
        "" => Vec::new(),
        name => all(&Edit::of(find(name, view)?).description),
    };
    if request.policy_names.is_empty() {
        return Ok(all);
    }
    let one = |name: &String| {
        all.iter().find(|policy| policy.policy_name() == name).cloned().ok_or_else(|| not_found(name))
    };
    request.policy_names.iter().map(one).collect()
}

/// Validates SetLoadBalancerPoliciesOfListener.
pub fn set(
    request: &pb::SetLoadBalancerPoliciesOfListenerRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<()> {
    let mut edit = Edit::of(find(request.load_balancer_name(), view)?);
    if let Some(unknown) = request.policy_names.iter().find(|name| !exists(&edit.description, name)) {
        return Err(not_found(unknown));
    }
    let described = listener::on_port(&mut edit.description, request.load_balancer_port())?;
    let has_cookies = described.listener.as_ref().is_some_and(|listener| is_http(listener.protocol()));
    if request.policy_names.len() > usize::from(has_cookies) {
        let text = "An HTTP or HTTPS listener can have one stickiness policy, and other listeners none";
        return Err(ApiError::new(Exception::InvalidConfigurationRequest, text));
    }
    described.policy_names.clone_from(&request.policy_names);
    Ok(((), edit.commit(view, admission)?))
}

/// Validates DeleteLoadBalancerPolicy. Deleting a policy that does not exist succeeds.
pub fn delete(
    request: &pb::DeleteLoadBalancerPolicyRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<()> {
    let (mut edit, name) = (Edit::of(find(request.load_balancer_name(), view)?), request.policy_name());
    if edit
        .description
        .listener_descriptions
        .iter()
        .flat_map(|one| &one.policy_names)
        .any(|used| used == name)
    {
        let text = format!("The policy '{name}' is in use by a listener");
        return Err(ApiError::new(Exception::InvalidConfigurationRequest, text));
    }
    let policies = edit.description.policies.get_or_insert_default();
    policies.lb_cookie_stickiness_policies.retain(|policy| policy.policy_name() != name);
    policies.app_cookie_stickiness_policies.retain(|policy| policy.policy_name() != name);
    Ok(((), edit.commit(view, admission)?))
}

/// Returns the target group attributes that implement a listener's stickiness policies.
pub(super) fn stickiness(
    description: &pb::LoadBalancerDescription,
    names: &[String],
) -> BTreeMap<String, String> {
    let (Some(policies), [name]) = (&description.policies, names) else { return BTreeMap::new() };
    if let Some(policy) =
        policies.app_cookie_stickiness_policies.iter().find(|policy| policy.policy_name() == name)
    {
        return app_cookie(policy.cookie_name());
    }
    let own = policies.lb_cookie_stickiness_policies.iter().find(|policy| policy.policy_name() == name);
    let seconds = own.and_then(|policy| policy.cookie_expiration_period).filter(|seconds| *seconds > 0);
    [
        (STICKY.to_owned(), true.to_string()),
        (STICKY_S.to_owned(), seconds.unwrap_or(MAX_DURATION_S).to_string()),
    ]
    .into()
}

fn app_cookie(name: &str) -> BTreeMap<String, String> {
    let attributes = [(STICKY, "true"), (STICKY_TYPE, "app_cookie"), (STICKY_COOKIE, name)];
    attributes.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

/// Starts an edit of a Classic Load Balancer, after checking that a new policy called `name` can be added to it.
fn edit_for_new_policy(balancer: &str, name: &str, view: &State) -> Result<Edit, ApiError> {
    let edit = Edit::of(find(balancer, view)?);
    if !(1..=NAME_LENGTH).contains(&name.len())
        || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    {
        return Err(ApiError::invalid(format!(
            "A policy name must have 1 to {NAME_LENGTH} letters, digits and hyphens"
        )));
    }
    if exists(&edit.description, name) {
        return Err(ApiError::new(
            ElbError::DuplicatePolicyName.into(),
            format!("The policy '{name}' already exists"),
        ));
    }
    if all(&edit.description).len() >= POLICIES_PER_BALANCER {
        let text = format!("A load balancer can have at most {POLICIES_PER_BALANCER} policies");
        return Err(ApiError::new(ElbError::TooManyPolicies.into(), text));
    }
    Ok(edit)
}

fn exists(description: &pb::LoadBalancerDescription, name: &str) -> bool {
    all(description).iter().any(|policy| policy.policy_name() == name)
}

fn all(description: &pb::LoadBalancerDescription) -> Vec<pb::PolicyDescription> {
    let describe = |name: &str, kind: &str, attribute: &str, value: String| pb::PolicyDescription {
        policy_name: Some(name.to_owned()),
        policy_type_name: Some(kind.to_owned()),
        policy_attribute_descriptions: vec![pb::PolicyAttributeDescription {
            attribute_name: Some(attribute.to_owned()),
            attribute_value: Some(value),
        }],
    };
    let Some(policies) = &description.policies else { return Vec::new() };
    let own = policies.lb_cookie_stickiness_policies.iter().map(|policy| {
        let seconds = policy.cookie_expiration_period().to_string();
        describe(policy.policy_name(), "LBCookieStickinessPolicyType", "CookieExpirationPeriod", seconds)
    });
    let of_applications = policies.app_cookie_stickiness_policies.iter().map(|policy| {
        describe(
            policy.policy_name(),
            "AppCookieStickinessPolicyType",
            "CookieName",
            policy.cookie_name().to_owned(),
        )
    });
    own.chain(of_applications).collect()
}

fn not_found(name: &str) -> ApiError {
    ApiError::new(ElbError::PolicyNotFound.into(), format!("There is no policy named '{name}'"))
}
