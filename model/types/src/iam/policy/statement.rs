//! A parsed statement, and whether it applies to a request.

use std::ops::Range;

use super::Kind;
use super::condition::Condition;
use super::json::OffsetError;
use super::pattern::{Matcher, Pattern};
use super::principal::{Caller, Principal, PrincipalMatch};

/// Condition keys that restrict the caller: a statement with a wildcard principal is not public if it has a condition
/// on one of them.
const LIMITING_KEYS: [&str; 9] = [
    "aws:principalaccount",
    "aws:principalarn",
    "aws:principalorgid",
    "aws:sourceaccount",
    "aws:sourcearn",
    "aws:sourceip",
    "aws:sourcevpc",
    "aws:sourcevpce",
    "aws:userid",
];

/// The domains of well-known OIDC issuers that all customers of a service share.
const SHARED_ISSUERS: &str = "accounts.google.com actions.githubusercontent.com agent.buildkite.com api.pulumi.com \
    app.terraform.io codeberg.org codefresh.io cognito-identity.amazonaws.com env0.com gitlab.com oidc.vercel.com \
    scalr.io upbound.io";

pub(super) struct Statement {
    /// The statement's byte range in the document.
    pub(super) span: Range<usize>,
    pub(super) sid: Option<String>,
    pub(super) effect: Effect,
    /// The action patterns, in lower case.
    pub(super) actions: Element<Pattern>,
    pub(super) resources: Option<Element<Pattern>>,
    pub(super) principals: Option<Element<Principal>>,
    pub(super) conditions: Vec<Condition>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Allow,
    Deny,
}

/// `Action`, `Resource` or `Principal`, or its `Not` form.
pub(super) struct Element<T> {
    /// The byte offset of the element's name in the document.
    pub(super) at: usize,
    pub(super) is_negated: bool,
    pub(super) items: Vec<T>,
}

/// A request, prepared for matching.
pub(super) struct Query<'a> {
    pub(super) caller: Caller<'a>,
    pub(super) has_boundary: bool,
    /// The requested action, in lower case.
    pub(super) action: String,
    pub(super) resource: &'a str,
    pub(super) matcher: Matcher<'a>,
}

// === impl Statement ===

impl Statement {
    /// Returns how specifically the statement names the caller, or `None` if the statement does not apply to the
    /// request.
    pub(super) fn applies(&self, query: &Query<'_>) -> Option<PrincipalMatch> {
        let Query { action, resource, matcher, .. } = query;
        if !self.actions.covers(action, matcher) {
            return None;
        }
        let naming = self.match_principal(query)?;
        let applies = self.resources.as_ref().is_none_or(|resources| resources.covers(resource, matcher))
            && self.conditions.iter().all(|condition| condition.holds(matcher))
            && (self.effect == Effect::Deny || self.limits_subject(query));
        applies.then_some(naming)
    }

    /// Returns an error if the statement is not valid in a policy of this kind.
    pub(super) fn kind_error(&self, kind: Kind) -> Option<OffsetError> {
        let (at, message) = match (kind, &self.principals, &self.resources) {
            (Kind::Identity, Some(principals), _) => {
                (principals.at, "An identity-based policy must not specify a principal.")
            }
            (Kind::Trust | Kind::Resource | Kind::Repository, None, _) => {
                (self.span.start, "Missing required field Principal.")
            }
            (Kind::Trust, Some(principals), _) if principals.is_negated => {
                (principals.at, "A trust policy must not have NotPrincipal.")
            }
            (Kind::Trust, _, Some(resources)) => {
                (resources.at, "A trust policy must not specify a resource.")
            }
            (Kind::Identity | Kind::Resource, _, None) => {
                (self.span.start, "Missing required field Resource.")
            }
            _ => return None,
        };
        Some(OffsetError::new(at, message))
    }

    pub(super) fn context_keys(&self) -> impl Iterator<Item = &str> {
        let variables = self.resources.iter().flat_map(|it| &it.items).flat_map(Pattern::variables);
        variables.chain(self.conditions.iter().flat_map(Condition::context_keys))
    }

    pub(super) fn is_public(&self) -> bool {
        let is_open = |it: &Element<Principal>| it.is_negated || it.items.iter().any(Principal::is_wildcard);
        let limits = |it: &Condition| it.lists_values() && LIMITING_KEYS.contains(&it.key.as_str());
        self.principals.as_ref().is_some_and(is_open) && !self.conditions.iter().any(limits)
    }

    fn match_principal(&self, query: &Query<'_>) -> Option<PrincipalMatch> {
        let Some(principals) = &self.principals else { return Some(PrincipalMatch::Caller) };
        let closest = principals.items.iter().filter_map(|one| one.match_caller(query.caller)).max();
        if !principals.is_negated {
            return closest;
        }
        let is_exempt = match self.effect {
            Effect::Allow => closest.is_some(),
            // As on AWS, a `Deny` with `NotPrincipal` applies to a caller that has a permissions boundary, even if
            // `NotPrincipal` names that caller.
            Effect::Deny => closest > Some(PrincipalMatch::Account) && !query.has_boundary,
        };
        (!is_exempt).then_some(PrincipalMatch::Caller)
    }

    /// Whether the statement restricts a claim of a web identity; always true for other callers. Anyone can get a token
    /// for any audience from a shared issuer, so there the claim must be `sub`.
    fn limits_subject(&self, query: &Query<'_>) -> bool {
        let Caller::Federated { provider_arn } = query.caller else { return true };
        let Some((_, place)) = provider_arn.split_once(":oidc-provider/") else { return false };
        let place = place.to_lowercase();
        let host = place.split(['/', ':']).next().unwrap_or_default();
        let is_under =
            |domain: &str| host.strip_suffix(domain).is_some_and(|it| it.is_empty() || it.ends_with('.'));
        let is_shared = SHARED_ISSUERS.split_whitespace().any(is_under);
        self.conditions.iter().any(|condition| {
            let claim = condition.key.strip_prefix(place.as_str()).and_then(|rest| rest.strip_prefix(':'));
            claim.is_some_and(|claim| claim == "sub" || !is_shared)
                && condition.lists_values()
                && !query.matcher.context.values(&condition.key).is_empty()
        })
    }
}

// === impl Element ===

impl Element<Pattern> {
    pub(super) fn covers(&self, text: &str, matcher: &Matcher<'_>) -> bool {
        self.items.iter().any(|pattern| pattern.matches(text, matcher)) != self.is_negated
    }
}
