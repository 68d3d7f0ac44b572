//! Policy simulation. It calls the evaluator that authorises requests, once for each action and resource.

use std::collections::BTreeSet;

use berth_proto::iam::v1 as pb;
use berth_state::state::Installation;
use berth_types::core::error::{ApiError, Exception};
use berth_types::iam::access_key::Role;
use berth_types::iam::built_in;
use berth_types::iam::entity::{arn, split_arn};
use berth_types::iam::limits::{ROLE_INLINE_SIZE, SIMULATED_POLICIES, SIMULATION_PAGE};
use berth_types::iam::policy::{
    AttachedPolicy, Caller, Context, Decision, Document, Kind, Layer, Match, Policies, Position, Request,
    evaluate,
};

use super::{document, group, page_length, user};
use crate::{Admission, unsupported};

/// The name of the caller that a simulation makes up: a session when it simulates a role, and a user when it simulates
/// a group or custom policies.
const SIMULATED: &str = "simulation";

/// The user, group or role whose policies are simulated.
struct Source<'a> {
    arn: String,
    role_arn: Option<String>,
    policies: Policies<'a>,
    /// The number of inline policies of the simulated user, group or role. They come first in the list of
    /// identity-based policies.
    own_inline: usize,
    context: Context,
}

/// Runs a `SimulatePrincipalPolicy` request.
pub fn principal(
    request: &pb::SimulatePrincipalPolicyRequest,
    view: &Installation,
    admission: &Admission,
) -> Result<pb::SimulatePolicyResponse, ApiError> {
    if !request.policy_exclusion_list.is_empty() {
        return Err(unsupported("PolicyExclusionList"));
    }
    let source = Source::find(request.policy_source_arn(), view)?;
    let request = request.clone();
    let common = pb::SimulateCustomPolicyRequest {
        policy_input_list: request.policy_input_list,
        permissions_boundary_policy_input_list: request.permissions_boundary_policy_input_list,
        ordered_organization_policy_input_list: Vec::new(),
        action_names: request.action_names,
        resource_arns: request.resource_arns,
        resource_policy: request.resource_policy,
        resource_owner: request.resource_owner,
        caller_arn: request.caller_arn,
        context_entries: request.context_entries,
        resource_handling_option: request.resource_handling_option,
        max_items: request.max_items,
        marker: request.marker,
    };
    simulate(source, &common, view, admission)
}

/// Runs a `SimulateCustomPolicy` request.
pub fn custom(
    request: &pb::SimulateCustomPolicyRequest,
    view: &Installation,
    admission: &Admission,
) -> Result<pb::SimulatePolicyResponse, ApiError> {
    simulate(Source::anonymous(Vec::new(), view), request, view, admission)
}

/// Returns the condition keys for `GetContextKeysForPrincipalPolicy`, or for `GetContextKeysForCustomPolicy` if
/// `source` is `None`.
pub fn context_keys(
    source: Option<&str>,
    texts: &[String],
    view: &Installation,
) -> Result<Vec<String>, ApiError> {
    let inputs = parse("PolicyInputList", texts, Kind::Identity)?;
    let source = source.map(|arn| Source::find(arn, view)).transpose()?;
    let mut policies = source.map(|source| source.policies).unwrap_or_default();
    policies.identity.extend(attach(&inputs));
    Ok(keys_of(&policies).into_iter().map(str::to_owned).collect())
}

fn simulate(
    source: Source<'_>,
    request: &pb::SimulateCustomPolicyRequest,
    view: &Installation,
    admission: &Admission,
) -> Result<pb::SimulatePolicyResponse, ApiError> {
    check(request, view)?;
    let inputs = parse("PolicyInputList", &request.policy_input_list, Kind::Identity)?;
    let boundary = &request.permissions_boundary_policy_input_list;
    let boundary = parse("PermissionsBoundaryPolicyInputList", boundary, Kind::Identity)?;
    let resource = parse("ResourcePolicy", request.resource_policy.as_slice(), Kind::Resource)?;
    let mut source: Source<'_> = source;
    source.policies.identity.extend(attach(&inputs));
    source.policies.boundary = attach(&boundary).next().or(source.policies.boundary);
    source.policies.resource = attach(&resource).next();
    if let Some(arn) = &request.caller_arn {
        (source.arn, source.role_arn) = (arn.clone(), None);
    }
    source.context.set_time(admission.now);
    source.context.set("aws:ViaAWSService", "false");
    for entry in &request.context_entries {
        source.context.set_all(entry.context_key_name(), entry.context_key_values.iter().cloned());
    }
    let any = ["*".to_owned()];
    let resources = if request.resource_arns.is_empty() { &any[..] } else { &request.resource_arns };
    let count = request.action_names.len() * resources.len();
    let first = request.marker.as_deref().map_or(Ok(0), str::parse::<usize>);
    let first = first.map_err(|_| invalid("The marker is not valid."))?;
    let end = first.saturating_add(page_length(request.max_items).min(SIMULATION_PAGE)).min(count);
    let result = |at: usize| {
        source.result(&request.action_names[at / resources.len()], &resources[at % resources.len()])
    };
    Ok(pb::SimulatePolicyResponse {
        evaluation_results: (first..end).map(result).collect(),
        is_truncated: Some(end < count),
        marker: (end < count).then(|| end.to_string()),
    })
}

fn check(request: &pb::SimulateCustomPolicyRequest, view: &Installation) -> Result<(), ApiError> {
    if !request.ordered_organization_policy_input_list.is_empty() {
        return Err(unsupported("OrderedOrganizationPolicyInputList"));
    }
    if request.resource_handling_option.is_some() {
        return Err(unsupported("ResourceHandlingOption"));
    }
    let is_local = |owner: &str| owner.split(':').nth(4).unwrap_or(owner) == view.scope().account;
    if !request.resource_owner.as_deref().is_none_or(is_local) {
        return Err(unsupported("A ResourceOwner in another account"));
    }
    if request.permissions_boundary_policy_input_list.len() > 1 {
        return Err(invalid("Only one permissions boundary can be simulated."));
    }
    let is_action = |name: &String| name.contains(':') && !name.contains(['*', '?']);
    if request.action_names.is_empty() || !request.action_names.iter().all(is_action) {
        return Err(invalid("ActionNames must list actions such as ecs:RunTask, without wildcards."));
    }
    Ok(())
}

/// Parses the policy documents in a request field, and gives each the name that IAM would give it.
fn parse(field: &str, texts: &[String], kind: Kind) -> Result<Vec<(String, Document)>, ApiError> {
    if texts.len() > SIMULATED_POLICIES {
        return Err(invalid(format!("{field} can have at most {SIMULATED_POLICIES} policies.")));
    }
    let parse = |(text, number): (&String, usize)| {
        let name = if kind == Kind::Resource { field.to_owned() } else { format!("{field}.{number}") };
        let parsed =
            document(text, kind, ROLE_INLINE_SIZE).map_err(|error| invalid(format!("{name}: {error}")));
        Ok((name, parsed?))
    };
    texts.iter().zip(1..).map(parse).collect()
}

fn attach(documents: &[(String, Document)]) -> impl Iterator<Item = AttachedPolicy<'_>> {
    documents.iter().map(|(name, document)| AttachedPolicy { name, document })
}

fn keys_of<'a>(policies: &Policies<'a>) -> BTreeSet<&'a str> {
    let all = policies.identity.iter().chain(&policies.boundary).chain(&policies.resource);
    all.flat_map(|policy| policy.document.context_keys()).collect()
}

fn invalid(text: impl Into<String>) -> ApiError {
    ApiError::new(Exception::InvalidInput, text)
}

// === impl Source ===

impl<'a> Source<'a> {
    /// Looks up a user, group or role by ARN, whose path is optional. An access key id refers to the key's owner.
    fn find(reference: &str, view: &'a Installation) -> Result<Self, ApiError> {
        let name = |kind| split_arn(kind, reference).filter(|it| it.0 == view.scope().account).map(|it| it.2);
        if let Some(name) = name("role") {
            let role = super::role(Some(name), view)?;
            let scope = view.scope();
            return Ok(Self {
                arn: format!(
                    "arn:{}:sts::{}:assumed-role/{name}/{SIMULATED}",
                    scope.partition, scope.account
                ),
                role_arn: Some(view.role_arn(role)),
                policies: view.role_policies(role),
                own_inline: role.inline.len(),
                context: view.role_context(role, SIMULATED),
            });
        }
        if let Some(name) = name("group") {
            let group = group::find(name, view)?;
            return Ok(Self::anonymous(
                view.identity_policies(&group.inline, &group.attached).collect(),
                view,
            ));
        }
        let name = name("user")
            .ok_or_else(|| invalid(format!("{reference} is not a user, group or role of this account.")))?;
        let key = view.access_key(name);
        if key.is_some_and(|key| key.role == Role::Admin) {
            let all = built_in::get("AdministratorAccess").and_then(|policy| policy.document());
            let identity = all.map(|document| AttachedPolicy { name: "administrator key", document });
            return Ok(Self {
                arn: reference.to_owned(),
                ..Self::anonymous(identity.into_iter().collect(), view)
            });
        }
        let user = user::find(key.and_then(|key| key.user.as_deref()).unwrap_or(name), view)?;
        Ok(Self {
            arn: view.user_arn(user),
            role_arn: None,
            policies: view.user_policies(user),
            own_inline: user.inline.len(),
            context: view.user_context(user),
        })
    }

    fn anonymous(identity: Vec<AttachedPolicy<'a>>, view: &Installation) -> Self {
        let (arn, policies) =
            (arn("user", "/", SIMULATED, view.scope()), Policies { identity, ..Policies::default() });
        Self { arn, role_arn: None, policies, own_inline: 0, context: Context::default() }
    }

    fn result(&self, action: &str, resource: &str) -> pb::EvaluationResult {
        let arn = self.arn.as_str();
        let caller = self
            .role_arn
            .as_deref()
            .map_or(Caller::User { arn }, |role_arn| Caller::Session { arn, role_arn });
        let request = Request { caller, action, resource, context: &self.context };
        let decision = evaluate(&request, &self.policies);
        let (name, statement) = match &decision {
            Decision::Allowed(statement) => ("allowed", Some(statement)),
            Decision::ExplicitDeny(statement) => ("explicitDeny", Some(statement)),
            Decision::ImplicitDeny(_) | Decision::Invalid { .. } | Decision::TooComplex => {
                ("implicitDeny", None)
            }
        };
        let boundary = self.policies.boundary.map(|boundary| {
            let alone = Policies { identity: vec![boundary], ..Policies::default() };
            let allowed_by_permissions_boundary = Some(evaluate(&request, &alone).is_allowed());
            pb::PermissionsBoundaryDecisionDetail { allowed_by_permissions_boundary }
        });
        pb::EvaluationResult {
            eval_action_name: Some(action.to_owned()),
            eval_resource_name: Some(resource.to_owned()),
            eval_decision: Some(name.to_owned()),
            matched_statements: statement.map(|statement| self.statement(statement)).into_iter().collect(),
            missing_context_values: self
                .policies
                .missing_keys(&request)
                .into_iter()
                .map(str::to_owned)
                .collect(),
            permissions_boundary_decision_detail: boundary,
            reason: Some(decision.reason(action)),
        }
    }

    fn statement(&self, found: &Match<'_>) -> pb::Statement {
        let is_own = self.policies.identity[..self.own_inline].iter().any(|own| own.name == found.policy);
        let (id, kind) = match split_arn("policy", found.policy) {
            Some(("aws", _, name)) => (name, "aws-managed"),
            Some((_, _, name)) => (name, "user-managed"),
            None if found.layer == Layer::Resource => (found.policy, "resource"),
            None if is_own => (found.policy, if self.role_arn.is_some() { "role" } else { "user" }),
            None if found.policy.contains("InputList.") || found.policy.contains(' ') => {
                (found.policy, "none")
            }
            None => (found.policy, "group"),
        };
        let position = |at: Position| {
            Some(pb::Position { line: at.line.try_into().ok(), column: at.column.try_into().ok() })
        };
        let (start, end) = found.positions();
        pb::Statement {
            source_policy_id: Some(id.to_owned()),
            source_policy_type: Some(kind.to_owned()),
            start_position: position(start),
            end_position: position(end),
        }
    }
}
