//! The handlers of ECS task definitions.

use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::task_definitions_server::TaskDefinitions;
use berth_types::core::enums;
use berth_types::ecs::task_definition::TOKEN_LEVEL;
use berth_validation::ecs::task_definition as validate;
use tonic::Request;

use super::render::{tags, task_definition as render};
use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply, RpcResult};

const EMPTY_FIELDS_LEVEL: u32 = 16;

impl TaskDefinitions for Handlers {
    async fn register_task_definition(
        &self,
        mut request: Request<pb::RegisterTaskDefinitionRequest>,
    ) -> RpcResult<pb::RegisterTaskDefinitionResponse> {
        // Omit these fields until all controllers support them: an older controller would drop them from its copy of the
        // state. The task definition works without them.
        let level = self.shared().parts.consensus.view().level();
        if level < EMPTY_FIELDS_LEVEL {
            request.get_mut().empty_fields = None;
        }
        if level < TOKEN_LEVEL {
            request.get_mut().client_token = None;
        }
        self.decide(
            request,
            |request, view, admission| validate::register_once(request, view, admission),
            |done| {
                let (key, view) = (done.subject, done.view);
                let definition =
                    view.task_definition(&key).ok_or(Error::DeletedConcurrently("the task definition"))?;
                Ok(pb::RegisterTaskDefinitionResponse {
                    task_definition: Some(render::task_definition(definition, view.scope())),
                    tags: tags(&definition.tags),
                })
            },
        )
        .await
    }

    fn describe_task_definition(
        &self,
        request: Request<pb::DescribeTaskDefinitionRequest>,
    ) -> Reply<'_, pb::DescribeTaskDefinitionResponse> {
        self.read(request, |request, view| {
            let definition = validate::describe(request, view)?;
            let include = enums::members("include", &request.include)?;
            let with_tags = include.contains(&pb::TaskDefinitionField::Tags);
            Ok(pb::DescribeTaskDefinitionResponse {
                task_definition: Some(render::task_definition(definition, view.scope())),
                tags: if with_tags { tags(&definition.tags) } else { Vec::new() },
            })
        })
    }

    fn list_task_definition_families(
        &self,
        request: Request<pb::ListTaskDefinitionFamiliesRequest>,
    ) -> Reply<'_, pb::ListTaskDefinitionFamiliesResponse> {
        self.read(request, |request, view| {
            let page = validate::list_families(request, view)?;
            let families = page.items.iter().map(ToString::to_string).collect();
            Ok(pb::ListTaskDefinitionFamiliesResponse { families, next_token: page.next_token })
        })
    }

    fn list_task_definitions(
        &self,
        request: Request<pb::ListTaskDefinitionsRequest>,
    ) -> Reply<'_, pb::ListTaskDefinitionsResponse> {
        self.read(request, |request, view| {
            let page = validate::list(request, view)?;
            let arns = page.items.iter().map(|key| view.scope().task_definition(key)).collect();
            Ok(pb::ListTaskDefinitionsResponse { task_definition_arns: arns, next_token: page.next_token })
        })
    }

    fn deregister_task_definition(
        &self,
        request: Request<pb::DeregisterTaskDefinitionRequest>,
    ) -> Reply<'_, pb::DeregisterTaskDefinitionResponse> {
        self.change(
            request,
            |request, view, _| validate::deregister(request, view),
            |key, view| {
                let definition =
                    view.task_definition(&key).ok_or(Error::DeletedConcurrently("the task definition"))?;
                Ok(pb::DeregisterTaskDefinitionResponse {
                    task_definition: Some(render::task_definition(definition, view.scope())),
                })
            },
        )
    }

    fn delete_task_definitions(
        &self,
        request: Request<pb::DeleteTaskDefinitionsRequest>,
    ) -> Reply<'_, pb::DeleteTaskDefinitionsResponse> {
        self.decide(
            request,
            |request, view, _| {
                validate::delete(request, view)
                    .map(|deletion| ((deletion.keys, deletion.failures), deletion.command))
            },
            |done| {
                let (keys, failures) = done.subject;
                let found = keys.iter().filter_map(|key| done.view.task_definition(key));
                let task_definitions =
                    found.map(|found| render::task_definition(found, done.view.scope())).collect();
                Ok(pb::DeleteTaskDefinitionsResponse { task_definitions, failures })
            },
        )
    }
}
