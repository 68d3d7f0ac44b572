//! Evaluates trust policies for web identities. The claims of the token become condition keys.

use std::collections::BTreeMap;

use crate::iam::policy::{AttachedPolicy, Caller, Context, Document, Policies, Request, evaluate};

/// The action that a trust policy must allow.
pub const ACTION: &str = "sts:AssumeRoleWithWebIdentity";

/// The standard OIDC claims. Claim names are case-sensitive but condition keys are not, so a custom claim such as `SUB`
/// must not be allowed to override one of these.
const STANDARD_CLAIMS: [&str; 5] = ["amr", "aud", "azp", "iss", "sub"];

/// A web identity: the holder of a verified OIDC token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebIdentity<'a> {
    /// The ARN of the identity provider.
    pub provider: &'a str,
    /// The provider's URL without the scheme, which is the prefix of the condition keys.
    pub issuer: &'a str,
    /// The claims of the token, by name.
    pub claims: BTreeMap<String, Vec<String>>,
}

/// Whether a trust policy allows a web identity to assume the role. `context` has the request's condition keys, such as
/// the time.
pub fn allows(document: &Document, web_identity: &WebIdentity<'_>, context: Context) -> bool {
    let caller = Caller::Federated { provider_arn: web_identity.provider };
    let request = Request { caller, action: ACTION, resource: "*", context: &web_identity.context(context) };
    let policies = Policies { trust: Some(AttachedPolicy { name: "", document }), ..Policies::default() };
    evaluate(&request, &policies).is_allowed()
}

// === impl WebIdentity ===

impl WebIdentity<'_> {
    /// Returns the condition keys that stay with the role session. Only these few do, to keep its token small.
    pub fn session_keys(&self) -> BTreeMap<String, Vec<String>> {
        let claim = |name: &str| Some((format!("{}:{name}", self.issuer), self.claims.get(name)?.clone()));
        let provider = ("aws:FederatedProvider".to_owned(), vec![self.provider.to_owned()]);
        ["amr", "aud", "sub"].into_iter().filter_map(claim).chain([provider]).collect()
    }

    /// Adds the token's claims to a request's condition keys. If claim names differ only in case, the lower-case name
    /// wins.
    pub fn context(&self, mut context: Context) -> Context {
        context.add("aws:FederatedProvider", [self.provider]);
        context.add("aws:PrincipalIsAWSService", ["false"]);
        context.add("aws:ViaAWSService", ["false"]);
        for (name, values) in &self.claims {
            let lower = name.to_lowercase();
            let is_taken = STANDARD_CLAIMS.contains(&lower.as_str()) || self.claims.contains_key(&lower);
            if *name == lower || !is_taken {
                context.set_all(&format!("{}:{name}", self.issuer), values.iter().cloned());
            }
        }
        context
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const PLACE: &str = "token.example.org";
    const PROVIDER: &str = "arn:aws:iam::000000000000:oidc-provider/token.example.org";

    fn admitted(condition: &Value, more: &[Value]) -> bool {
        let allow = json!({
            "Effect": "Allow",
            "Action": "sts:AssumeRoleWithWebIdentity",
            "Principal": {"Federated": PROVIDER},
            "Condition": condition,
        });
        let statements = [&[allow], more].concat();
        let document = json!({"Version": "2012-10-17", "Statement": statements}).to_string();
        let claims =
            [("sub", vec!["repo:shop/web:ref:refs/heads/main"]), ("aud", vec!["sts.amazonaws.com", "b"])];
        let claims =
            claims.map(|(name, all)| (name.to_owned(), all.into_iter().map(str::to_owned).collect()));
        let visitor = WebIdentity { provider: PROVIDER, issuer: PLACE, claims: claims.into() };
        let mut context = Context::default();
        context.set("aws:CurrentTime", "2026-01-01T00:00:00Z");
        allows(&Document::stored(&document), &visitor, context)
    }

    #[test]
    fn a_web_identity_is_admitted_only_if_the_policy_lists_a_claim() {
        let sub = |operator: &str, text: &str| json!({operator: {"token.example.org:sub": text}});
        let rows = [
            (sub("StringLike", "repo:shop/web:*"), true),
            (sub("StringLike", "repo:shop/*:ref:refs/heads/main"), true),
            (sub("StringLike", "repo:other/*"), false),
            (sub("StringEquals", "repo:shop/web:ref:refs/heads/main"), true),
            (sub("StringEquals", "repo:shop/web:*"), false),
            (sub("ForAnyValue:StringLike", "repo:shop/*"), true),
            (sub("ForSome:StringLike", "repo:shop/*"), false),
            (sub("StringMatches", "repo:shop/web:*"), false),
            (sub("StringNotEquals", "repo:other/web"), false),
            (sub("StringLikeIfExists", "repo:shop/*"), false),
            (json!({"StringLike": {"elsewhere.example.org:sub": "*"}}), false),
            (json!({"StringEquals": {"token.example.org:aud": "sts.amazonaws.com"}}), true),
            (json!({"ForAllValues:StringEquals": {"token.example.org:groups": "a"}}), false),
            (sub("Null", "false"), false),
            (json!({}), false),
            (Value::Null, false),
            (
                json!({
                    "StringLike": {"token.example.org:sub": ["x", "repo:shop/*"]},
                    "StringEquals": {"token.example.org:aud": "sts.amazonaws.com"},
                }),
                true,
            ),
            (
                json!({
                    "StringLike": {"token.example.org:sub": "repo:shop/*"},
                    "StringEquals": {"token.example.org:aud": "another"},
                }),
                false,
            ),
        ];
        for (condition, expected) in rows {
            assert_eq!(admitted(&condition, &[]), expected, "{condition}");
        }
    }

    #[test]
    fn a_deny_applies_unless_it_clearly_targets_other_identities() {
        let sub = |text: &str| json!({"StringLike": {"token.example.org:sub": text}});
        let deny = |condition: Value| json!({"Effect": "Deny", "Action": "sts:*", "Principal": "*", "Condition": condition});
        assert!(admitted(&sub("repo:shop/*"), &[deny(sub("repo:other/*"))]));
        assert!(!admitted(&sub("repo:shop/*"), &[deny(sub("repo:shop/web:*"))]));
        assert!(!admitted(
            &sub("repo:shop/*"),
            &[deny(json!({"DateLessThan": {"aws:CurrentTime": "2030-01-01"}}))]
        ));
        let other = json!({"Effect": "Deny", "Action": "sts:AssumeRole", "Principal": "*"});
        assert!(admitted(&sub("repo:shop/*"), &[other]));
    }

    #[test]
    fn a_shared_issuer_needs_a_condition_on_the_subject() {
        let rows = [
            ("id.example.org", "groups", true),
            ("token.actions.githubusercontent.com", "aud", false),
            ("gitlab.com", "aud", false),
            ("gitlab.com", "sub", true),
        ];
        for (issuer, claim, expected) in rows {
            let provider = format!("arn:aws:iam::000000000000:oidc-provider/{issuer}");
            let document = json!({"Statement": {
                "Effect": "Allow", "Action": ACTION, "Principal": {"Federated": provider},
                "Condition": {"StringEquals": {format!("{issuer}:{claim}"): "a"}},
            }});
            let claims = ["sub", "aud", "groups"].map(|name| (name.to_owned(), vec!["a".to_owned()])).into();
            let visitor = WebIdentity { provider: &provider, issuer, claims };
            assert_eq!(
                allows(&Document::stored(&document.to_string()), &visitor, Context::default()),
                expected
            );
        }
    }

    #[test]
    fn a_custom_claim_cannot_replace_a_standard_claim() {
        let claims = [("SUB", "admin"), ("Aud", "x"), ("Team", "a"), ("team", "b")];
        let claims = claims.map(|(name, value)| (name.to_owned(), vec![value.to_owned()])).into();
        let context = WebIdentity { provider: PROVIDER, issuer: "p", claims }.context(Context::default());
        assert!(context.get("p:sub").is_empty() && context.get("p:aud").is_empty());
        assert_eq!(context.get("p:team"), ["b"]);
    }
}
