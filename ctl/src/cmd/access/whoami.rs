//! `berth whoami`: shows the identity of the caller.

use berth_proto::admin::v1::{WhoAmIRequest, WhoAmIResponse};

use crate::context::Context;
use crate::details::Details;
use crate::failure::{Exit, Failure};
use crate::view;

pub(crate) async fn run(context: &Context) -> Result<Exit, Failure> {
    let client = context.connect()?.client;
    let caller = client.call(WhoAmIRequest {}).await?;
    let text = || details(&caller, context.now_unix_ms()).render(context.output.render_options());
    context.output.result(&caller, || vec![caller.arn.clone()], text)?;
    super::iam::enforce::remind(context, &client).await;
    Ok(Exit::Success)
}

fn details(caller: &WhoAmIResponse, now_unix_ms: i64) -> Details {
    let mut details = Details::new();
    details
        .field("Name", caller.login_name())
        .field("Login role", caller.login_role())
        .field("ARN", &caller.arn);
    if let Some(key) = &caller.access_key {
        details
            .field("Access key", &key.access_key_id)
            .field("Description", &key.description)
            .field("Role", view::key::role(key))
            .field("Expires", view::key::expiry(key, now_unix_ms));
    }
    details
        .field("Groups", caller.groups.join(", "))
        .field("Boundary", caller.permissions_boundary())
        .lines("Policies", caller.policies.clone());
    details
}
