//! The IAM permissions that each CloudFormation operation requires. A stack's own calls are authorised when it makes
//! them.

use berth_proto::cloudformation::v1 as pb;
use berth_state::cloudformation::view;
use berth_state::state::State;
use berth_types::cloudformation::Stack;

use super::stack_client::SERVICE_PRINCIPAL;
use super::{find, source};
use crate::api::authorization::{Needs, Operations, Resource, declare, resources};

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("cloudformation");
    operations.any_resource(&["ListStacks", "ListExports", "ListImports", "ListHookResults"]);
    changes(operations);
    declare!(
        operations,
        CancelUpdateStackRequest
            | UpdateTerminationProtectionRequest
            | DescribeStacksRequest
            | DescribeStackEventsRequest
            | DescribeStackResourceRequest
            | ListStackResourcesRequest
            | ListChangeSetsRequest,
        |request, needs| needs.on(named(request.stack_name(), needs.view))
    );
    declare!(operations, DescribeStackResourcesRequest, |request, needs| {
        let owner = find::owner(request, needs.view).map(|stack| resource(stack));
        needs.on(owner.unwrap_or_else(|_| named(request.stack_name(), needs.view)));
    });
    declare!(
        operations,
        DescribeChangeSetRequest
            | ExecuteChangeSetRequest
            | DeleteChangeSetRequest
            | GetTemplateRequest
            | DescribeEventsRequest,
        |request, needs| {
            let found = find::change_set(request.stack_name(), request.change_set_name(), needs.view).ok();
            let name = found.map_or_else(|| request.change_set_name(), |(_, set)| &set.name);
            needs.optional_key("cloudformation:ChangeSetName", Some(name).filter(|name| !name.is_empty()));
            needs
                .on(found
                    .map_or_else(|| named(request.stack_name(), needs.view), |(stack, _)| resource(stack)));
        }
    );
    declare!(operations, GetTemplateSummaryRequest, |request, needs| {
        needs.on(named(request.stack_name(), needs.view));
        template(request.template_url(), needs);
    });
    declare!(operations, ValidateTemplateRequest, |request, needs| template(request.template_url(), needs));
}

fn changes(operations: &mut Operations) {
    declare!(operations, CreateStackRequest, |request, needs| {
        define(request.stack_name(), request.role_arn(), request.template_url(), &request.tags, needs);
    });
    declare!(operations, UpdateStackRequest, |request, needs| {
        let tags = request.tags.as_ref().map_or(&[][..], |tags| &tags.items);
        define(request.stack_name(), request.role_arn(), request.template_url(), tags, needs);
    });
    declare!(operations, CreateChangeSetRequest, |request, needs| {
        needs.key("cloudformation:ChangeSetName", request.change_set_name());
        let tags = request.tags.as_ref().map_or(&[][..], |tags| &tags.items);
        define(request.stack_name(), request.role_arn(), request.template_url(), tags, needs);
    });
    declare!(
        operations,
        DeleteStackRequest | ContinueUpdateRollbackRequest | RollbackStackRequest,
        |request, needs| {
            define(request.stack_name(), request.role_arn(), "", &[], needs);
        }
    );
}

fn define(stack: &str, role: &str, url: &str, tags: &[pb::Tag], needs: &mut Needs<'_>) {
    needs.request_tags(tags.iter().map(|tag| (tag.key(), tag.value())));
    needs.on(named(stack, needs.view));
    template(url, needs);
    if !role.is_empty() {
        needs.key("cloudformation:RoleArn", role);
        needs.pass_role(role, SERVICE_PRINCIPAL);
    }
    // Roles are found by name, and a stack keeps its role unless the request names another.
    let kept = needs.view.stacks().stack(stack).and_then(|stack| stack.role_arn.as_deref());
    let used = Some(role).filter(|role| !role.is_empty()).or(kept);
    let arn = used.map(|role| resources::role(role, needs.deployment).arn);
    needs.add_key("cloudformation:RoleArn", arn);
}

fn template(url: &str, needs: &mut Needs<'_>) {
    if let Ok((bucket, key)) = source::location(url) {
        needs.key("cloudformation:TemplateUrl", url);
        needs.also("s3:GetObject", resources::object(&bucket, &key, needs.deployment).via(SERVICE_PRINCIPAL));
    }
}

fn resource(stack: &Stack) -> Resource {
    Resource::new(&stack.id).tags(stack.definition.iter().flat_map(|definition| &definition.tags))
}

/// Returns the IAM resource of the stack with this name or ARN. The id in its ARN is `*` if the stack does not exist.
fn named(reference: &str, view: &State) -> Resource {
    match view.stacks().stack(reference) {
        Some(stack) => resource(stack),
        None if reference.is_empty() => Resource::any(),
        None => {
            Resource::new(view::arn("stack", reference.split('/').nth(1).unwrap_or(reference), "*", view))
        }
    }
}
