//! Evaluates policies in the order that AWS uses within one account.
//!
//! An explicit deny in any policy wins. Then a resource or trust policy can allow a caller that it names. Otherwise the
//! identity-based policies, the permissions boundary and the session policies must each allow the request.

use std::collections::BTreeSet;

use super::pattern::Matcher;
use super::principal::PrincipalMatch;
use super::statement::{Effect, Query};
use super::{Caller, Context, Decision, Document, Kind, Layer, Match};

/// The maximum number of missing condition keys reported for one request. This bounds the size of a simulation's
/// response.
const MISSING_KEYS: usize = 100;

/// A request to authorise: one action on one resource.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    pub caller: Caller<'a>,
    /// The IAM action, such as `ecs:RunTask`.
    pub action: &'a str,
    /// An ARN, or `*` for an action without resources.
    pub resource: &'a str,
    /// The request's condition keys.
    pub context: &'a Context,
}

/// A policy and the name by which decisions refer to it.
#[derive(Clone, Copy, Debug)]
pub struct AttachedPolicy<'a> {
    /// The ARN of a managed policy, or the name of any other policy.
    pub name: &'a str,
    pub document: &'a Document,
}

/// All policies that apply to a request.
#[derive(Clone, Debug, Default)]
pub struct Policies<'a> {
    /// The identity-based policies of the user and its groups, or of the role.
    pub identity: Vec<AttachedPolicy<'a>>,
    /// The permissions boundary of the user or role.
    pub boundary: Option<AttachedPolicy<'a>>,
    /// The session policies. `None` if the session was created without policies.
    pub session: Option<Vec<AttachedPolicy<'a>>>,
    /// The policy of the resource.
    pub resource: Option<AttachedPolicy<'a>>,
    /// The role's trust policy, if the request assumes a role. Unlike other resource policies, a trust policy must
    /// explicitly allow the request.
    pub trust: Option<AttachedPolicy<'a>>,
}

/// The `Allow` statement, if any, that applies to the request among the policies of one type. If several apply, this is
/// the one that names the caller most specifically.
type Allow<'a> = Option<(PrincipalMatch, Match<'a>)>;

/// Decides whether the policies allow a request.
pub fn evaluate<'a>(request: &Request<'_>, policies: &Policies<'a>) -> Decision<'a> {
    let query = policies.query(request);
    let decision = decide(&query, policies).map_or_else(|denial| denial, Decision::Allowed);
    if query.matcher.is_exhausted() { Decision::TooComplex } else { decision }
}

// === impl Policies ===

impl<'a> Policies<'a> {
    /// Returns the condition keys that are missing from the request but used by statements that cover its action.
    pub fn missing_keys(&self, request: &Request<'_>) -> BTreeSet<&'a str> {
        let query = self.query(request);
        let all = self.identity.iter().chain(&self.boundary).chain(&self.resource);
        all.flat_map(|policy| policy.document.0.statements.iter().flatten())
            .filter(|statement| statement.actions.covers(&query.action, &query.matcher))
            .flat_map(|statement| statement.context_keys())
            .filter(|key| request.context.get(key).is_empty())
            .take(MISSING_KEYS)
            .collect()
    }

    fn query<'r>(&self, request: &Request<'r>) -> Query<'r> {
        Query {
            caller: request.caller,
            has_boundary: self.boundary.is_some(),
            action: request.action.to_ascii_lowercase(),
            resource: request.resource,
            matcher: Matcher::new(request.context),
        }
    }
}

fn decide<'a>(query: &Query<'_>, policies: &Policies<'a>) -> Result<Match<'a>, Decision<'a>> {
    let identity = scan(query, Layer::Identity, &policies.identity)?;
    let boundary = scan(query, Layer::Boundary, policies.boundary.as_slice())?;
    let session = scan(query, Layer::Session, policies.session.as_deref().unwrap_or_default())?;
    let resource = scan(query, Layer::Resource, policies.resource.as_slice())?;
    let trust = scan(query, Layer::Trust, policies.trust.as_slice())?;
    if policies.trust.is_some() && trust.is_none() {
        return Err(Decision::ImplicitDeny(Layer::Trust));
    }
    let granted = match (trust.or(resource), identity) {
        (Some((PrincipalMatch::Caller, statement)), _) => return Ok(statement),
        (Some((PrincipalMatch::Role, statement)), _) | (_, Some((_, statement))) => statement,
        _ if matches!(query.caller, Caller::Service(_) | Caller::Federated { .. }) => {
            return Err(Decision::ImplicitDeny(Layer::Resource));
        }
        _ => return Err(Decision::ImplicitDeny(Layer::Identity)),
    };
    if policies.boundary.is_some() && boundary.is_none() {
        return Err(Decision::ImplicitDeny(Layer::Boundary));
    }
    if policies.session.is_some() && session.is_none() {
        return Err(Decision::ImplicitDeny(Layer::Session));
    }
    Ok(granted)
}

/// Checks every statement in the policies of one type (`layer`), and returns the `Allow` that names the caller most
/// specifically. Fails at the first statement that denies the request.
fn scan<'a>(
    query: &Query<'_>,
    layer: Layer,
    policies: &[AttachedPolicy<'a>],
) -> Result<Allow<'a>, Decision<'a>> {
    let kind = match layer {
        Layer::Identity | Layer::Boundary | Layer::Session => Kind::Identity,
        // Parse every resource policy as the less strict `Repository` kind. Each policy was already validated as its
        // own kind when it was stored.
        Layer::Resource => Kind::Repository,
        Layer::Trust => Kind::Trust,
    };
    let mut best: Allow<'a> = None;
    for &AttachedPolicy { name: policy, document } in policies {
        let statements =
            document.statements(kind).map_err(|error| Decision::Invalid { layer, policy, error })?;
        for (index, statement) in statements.iter().enumerate() {
            let closest = best.as_ref().map(|(naming, _)| *naming);
            if statement.effect == Effect::Allow && closest == Some(PrincipalMatch::Caller) {
                continue;
            }
            let Some(naming) = statement.applies(query) else { continue };
            let sid = statement.sid.as_deref().filter(|sid| !sid.is_empty());
            let braces = (statement.span.start, statement.span.end - 1);
            let found = Match { layer, policy, index, sid, document, braces };
            match statement.effect {
                Effect::Deny => return Err(Decision::ExplicitDeny(found)),
                Effect::Allow if closest < Some(naming) => best = Some((naming, found)),
                Effect::Allow => {}
            }
        }
    }
    Ok(best)
}
