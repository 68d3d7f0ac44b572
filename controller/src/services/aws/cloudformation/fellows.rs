//! Declares which services of a stack may write to one volume: those that the template has side by side. A service that is
//! being replaced or removed is deleted only after the update, so it is no fellow.

use std::sync::Arc;

use berth_stack::Failure;
use berth_stack::blueprint::{Blueprint, Node};
use berth_state::ecs::view::name;
use berth_state::state::{Installation, State};
use berth_state::volume::view;
use berth_state::volume::view::writers::{self, RESOURCE_TAG, STACK_TAG, Writer};
use berth_types::cloudformation::Stack;
use berth_types::volume::{Claim, FELLOWS_LEVEL};
use serde_json::Value;

/// A resource's place in the template that is being deployed.
pub(super) struct Fellows {
    pub(super) stack: Arc<Stack>,
    pub(super) blueprint: Arc<Blueprint>,
    pub(super) region: String,
    pub(super) logical_id: String,
}

/// Returns a member of a request, ignoring case, because resource types spell it as the template or as the API does.
fn member<'a>(request: &'a Value, name: &str) -> Option<&'a str> {
    request.as_object()?.iter().find(|(key, _)| key.eq_ignore_ascii_case(name))?.1.as_str()
}

// === impl Fellows ===

impl Fellows {
    /// Adds `fellowWriters` to a request that gives a service a task definition which writes to a volume.
    pub(super) fn declare(&self, request: &mut Value, whole: &Installation) -> Result<(), Failure> {
        let region = whole.every_region().find(|it| it.scope().region == self.region);
        let Some(view) = region.filter(|_| whole.level() >= FELLOWS_LEVEL) else { return Ok(()) };
        let definition = name::usable_task_definition(member(request, "taskDefinition"), view);
        // An invalid cluster or task definition is no error here, because the call itself reports it.
        let (Ok(cluster), Ok(definition)) = (name::cluster(member(request, "cluster"), view), definition)
        else {
            return Ok(());
        };
        let own = &definition.facts.volumes;
        if !own.iter().any(|it| it.is_writable) {
            return Ok(());
        }
        let stack = view.stacks().stack(&self.stack.id).unwrap_or(&self.stack);
        let mut names = Vec::new();
        for (service, claims) in view::services(view, &cluster) {
            let (other, arn) = (Writer::deployed(view, service), view.scope().service(&service.key));
            let is_current = other.tag(STACK_TAG) == Some(&stack.name)
                && !stack.retired.values().any(|it| it.physical.as_ref().is_some_and(|it| it.id == arn));
            let id = other.tag(RESOURCE_TAG).filter(|id| is_current && *id != self.logical_id);
            let shared =
                Vec::from_iter(own.iter().filter(|it| it.is_writable && writers::writes(&claims, &it.name)));
            if let Some(node) = id.and_then(|id| self.blueprint.resource(id))
                && !shared.is_empty()
                && keeps_writing(node, &shared, stack, view)?
            {
                names.push(service.key.name.to_string());
            }
        }
        request["fellowWriters"] = names.into();
        Ok(())
    }
}

/// Returns false if the template takes one of the volumes away from a service that has not been updated yet.
fn keeps_writing(service: &Node, volumes: &[&Claim], stack: &Stack, view: &State) -> Result<bool, Failure> {
    let needed = service.depends_on.iter().filter_map(|id| stack.resources.get(id));
    let mut verdicts = Vec::new();
    for resource in needed.filter(|it| it.type_name == "AWS::ECS::TaskDefinition") {
        let Some(physical) = &resource.physical else {
            return Err(Failure {
                is_transient: true,
                ..Failure::new(format!("{} is not registered yet.", resource.logical_id))
            });
        };
        let definition = name::usable_task_definition(Some(&physical.id), view);
        verdicts.extend(
            definition.map(|new| volumes.iter().all(|it| writers::writes(&new.facts.volumes, &it.name))),
        );
    }
    Ok(verdicts.is_empty() || verdicts.contains(&true))
}
