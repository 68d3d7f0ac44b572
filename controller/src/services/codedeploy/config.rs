//! The handlers of CodeDeploy deployment configurations.

use berth_model::codedeploy::validate::config;
use berth_proto::codedeploy::v1 as pb;
use berth_proto::codedeploy::v1::deployment_configs_server::DeploymentConfigs;
use tonic::Request;

use crate::api::handlers::{Handlers, RpcResult};

impl DeploymentConfigs for Handlers {
    async fn create_deployment_config(
        &self,
        request: Request<pb::CreateDeploymentConfigRequest>,
    ) -> RpcResult<pb::CreateDeploymentConfigResponse> {
        let response = |id, _: &_| Ok(pb::CreateDeploymentConfigResponse { deployment_config_id: Some(id) });
        self.change(request, config::create, response).await
    }

    async fn get_deployment_config(
        &self,
        request: Request<pb::GetDeploymentConfigRequest>,
    ) -> RpcResult<pb::GetDeploymentConfigResponse> {
        let response = self.read(request, |request, view| {
            let found = config::find(request.deployment_config_name(), view)?;
            Ok(pb::GetDeploymentConfigResponse { deployment_config_info: Some(found) })
        });
        response.await
    }

    async fn list_deployment_configs(
        &self,
        request: Request<pb::ListDeploymentConfigsRequest>,
    ) -> RpcResult<pb::ListDeploymentConfigsResponse> {
        let response = self.read(request, |_, view| {
            Ok(pb::ListDeploymentConfigsResponse {
                deployment_configs_list: config::list(view),
                next_token: None,
            })
        });
        response.await
    }

    async fn delete_deployment_config(
        &self,
        request: Request<pb::DeleteDeploymentConfigRequest>,
    ) -> RpcResult<pb::DeleteDeploymentConfigResponse> {
        let delete = |request: &_, view: &_, _: &mut _| config::delete(request, view);
        self.decide(request, delete, |_| Ok(pb::DeleteDeploymentConfigResponse {})).await
    }
}
