//! The handlers of task scale-in protection.

use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::task_protections_server::TaskProtections;
use berth_state::state::State;
use berth_types::core::time::Timestamp;
use berth_validation::ecs::task_protection::{self as validate, ProtectionResult};
use tonic::Request;

use crate::api::handlers::{Handlers, RpcResult};

impl TaskProtections for Handlers {
    async fn get_task_protection(
        &self,
        request: Request<pb::GetTaskProtectionRequest>,
    ) -> RpcResult<pb::GetTaskProtectionResponse> {
        let now = self.shared().now();
        self.read(request, |request, view| {
            let protected = validate::get(request, view, now)?;
            let protected_tasks = render(&protected, view, now);
            Ok(pb::GetTaskProtectionResponse { protected_tasks, failures: protected.failures })
        })
        .await
    }

    async fn update_task_protection(
        &self,
        request: Request<pb::UpdateTaskProtectionRequest>,
    ) -> RpcResult<pb::UpdateTaskProtectionResponse> {
        let now = self.shared().now();
        self.change(
            request,
            |request, view, admission| validate::update(request, view, admission),
            |protected, view| {
                let protected_tasks = render(&protected, view, now);
                Ok(pb::UpdateTaskProtectionResponse { protected_tasks, failures: protected.failures })
            },
        )
        .await
    }
}

fn render(protection_result: &ProtectionResult, view: &State, now: Timestamp) -> Vec<pb::ProtectedTask> {
    let render = |id: &berth_types::core::id::TaskId| {
        let until = view.protected_until(*id, now);
        pb::ProtectedTask {
            task_arn: Some(view.scope().task(&protection_result.cluster, *id)),
            protection_enabled: Some(until.is_some()),
            expiration_date: until.map(Timestamp::to_message),
        }
    };
    protection_result.tasks.iter().map(render).collect()
}
