//! Sets the global condition keys of a call, and the keys of each resource that it names.

use std::net::Ipv4Addr;

use berth_types::access::grace::Grace;
use berth_types::core::arn::Scope;
use berth_types::core::time::Timestamp;
use berth_types::iam::policy::Context;

use super::needs::{Need, Needs};

/// Sets the keys of an API request.
pub(super) fn set_request(context: &mut Context, needs: &Needs<'_>, now: Timestamp) {
    let principal = needs.principal;
    set_common(context, needs.view.scope(), principal.origin.is_secure, now);
    context.set_all("aws:SourceIp", principal.origin.ip.map(|ip| ip.to_canonical().to_string()));
    if let Some(issued) = principal.temporary.as_ref().and_then(|claims| claims.issued_unix_ms) {
        if let Grace::Since(upgraded_at) = needs.view.grace() {
            // The grace period excuses only revocations that are dated before the upgrade.
            context.set("aws:TokenIssueTime", (issued.max(upgraded_at.unix_ms()) / 1_000).to_string());
        }
        context.add_session(Timestamp::from_unix_ms(issued));
    }
    if let Some(service) = principal.called_via {
        context.add_called_via(service);
    }
    for (name, values) in principal.assumed().into_iter().flat_map(|session| &session.identity_keys) {
        context.add(name, values);
    }
    for (name, value) in &principal.http_keys {
        context.add(name, [value]);
    }
    for (name, values) in &needs.keys {
        context.set_all(name, values.iter().cloned());
    }
    for (name, values) in &needs.added {
        context.add(name, values);
    }
}

/// Sets the keys of an action that Berth performs with a role, without an API request. The role's session begins now.
/// `host` is the address of the host that would make the request on ECS.
pub(super) fn set_internal(context: &mut Context, scope: &Scope, host: Option<Ipv4Addr>, now: Timestamp) {
    set_common(context, scope, true, now);
    context.add_session(now);
    context.add("aws:SourceIp", host);
}

/// Returns the keys of a request together with those of one resource.
pub(super) fn of_need(request: &Context, need: &Need) -> Context {
    let (mut context, resource) = (request.clone(), &need.resource);
    let service = resource.arn.split(':').nth(2).unwrap_or("aws");
    context.set_tags("aws:ResourceTag", &resource.tags);
    context.set_tags(&format!("{service}:ResourceTag"), &resource.tags);
    if service == "s3" {
        for (name, value) in &resource.tags {
            context.add(&format!("s3:BucketTag/{name}"), [value]);
        }
    }
    if need.action.starts_with("ec2:") {
        context.add("ec2:Region", request.get("aws:RequestedRegion"));
    }
    for (name, value) in &resource.keys {
        context.set(name, value.as_str());
    }
    for (name, value) in &resource.added {
        context.add(name, value.as_ref());
    }
    if let Some(service) = resource.via {
        context.add_called_via(service);
    }
    context
}

fn set_common(context: &mut Context, scope: &Scope, is_secure: bool, now: Timestamp) {
    context.set_time(now);
    context.set("aws:RequestedRegion", scope.region.as_str());
    context.set("aws:ResourceAccount", scope.account.as_str());
    context.set("aws:SecureTransport", is_secure.to_string());
    context.add("aws:ViaAWSService", ["false"]);
}
