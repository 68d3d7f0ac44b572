//! What must hold for any IAM policy and any user data. Called by the fuzz targets in `tests/fuzz/`, and by tests.

use crate::iam::policy::{AttachedPolicy, Caller, Context, Document, Kind, Policies, Request, evaluate};

/// Parses and evaluates a text as each kind of policy, and returns whether it is valid as any.
pub fn policy(text: &str) -> bool {
    let document = Document::stored(text);
    assert_eq!(document.text(), text);
    let attached = AttachedPolicy { name: "policy", document: &document };
    let mut context = Context::default();
    for key in document.context_keys().step_by(2) {
        context.set(key, "10.0.0.1");
    }
    let uses = [
        (Kind::Identity, Policies { identity: vec![attached], ..Policies::default() }),
        (Kind::Trust, Policies { trust: Some(attached), ..Policies::default() }),
        (Kind::Resource, Policies { resource: Some(attached), ..Policies::default() }),
    ];
    let mut is_valid = false;
    for (kind, policies) in uses {
        let caller = Caller::User { arn: "arn:aws:iam::1:user/a" };
        let request =
            Request { caller, action: "ecs:RunTask", resource: "arn:aws:ecs:r:1:é/b", context: &context };
        let decision = evaluate(&request, &policies);
        decision.denial(&request);
        match Document::parse(text, kind) {
            Ok(_) => is_valid = true,
            Err(error) => {
                assert!(!decision.is_allowed(), "{text:?}");
                let line = text.split('\n').nth(error.line - 1).expect("the line exists");
                assert!(error.column <= line.chars().count() + 1, "{error} in {text:?}");
            }
        }
        // The web identity token has no `sub` claim.
        let caller = Caller::Federated { provider_arn: "arn:aws:iam::1:oidc-provider/a" };
        assert!(
            !evaluate(&Request { caller, context: &Context::default(), ..request }, &policies).is_allowed()
        );
    }
    is_valid
}

/// Parses arbitrary bytes as EC2 user data, and checks that the extracted cluster name is fully known without running
/// the script.
pub fn user_data(bytes: &[u8]) {
    if let Ok(settings) = crate::ec2::user_data::settings(bytes) {
        assert!(settings.cluster.is_none_or(|cluster| !cluster.contains('\0')), "{bytes:?}");
    }
}
