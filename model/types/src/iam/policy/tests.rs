//! Fixtures shared by the tests of the policy language.

use serde_json::{Value, json};

use super::{AttachedPolicy, Caller, Context, Document, Kind, Policies, Request, evaluate};

mod conditions;
mod layers;
mod properties;
mod syntax;

const USER: &str = "arn:aws:iam::000000000000:user/ana";
const ANA: Caller<'static> = Caller::User { arn: USER };

fn document(statements: &Value, kind: Kind) -> Document {
    Document::parse(&json!({"Version": "2012-10-17", "Statement": statements}).to_string(), kind).unwrap()
}

/// Whether an identity-based policy allows a request. A key that is listed twice is multivalued.
fn allows(document: &Document, action: &str, resource: &str, keys: &[(&str, &str)]) -> bool {
    let mut context = Context::default();
    for (key, value) in keys {
        let values = [context.get(key), &[(*value).to_owned()]].concat();
        context.set_all(key, values);
    }
    let policies =
        Policies { identity: vec![AttachedPolicy { name: "test", document }], ..Policies::default() };
    evaluate(&Request { caller: ANA, action, resource, context: &context }, &policies).is_allowed()
}
