//! The handlers of CodeDeploy deployment configurations.

use berth_model::codedeploy::validate::config;
use berth_proto::codedeploy::v1 as pb;
use berth_proto::codedeploy::v1::deployment_configs_server::DeploymentConfigs;
use tonic::Request;

use crate::api::handlers::{Answer, Handlers};

impl DeploymentConfigs for Handlers {
    async fn create_deployment_config(
        &self,
        request: Request<pb::CreateDeploymentConfigRequest>,
    ) -> Answer<pb::CreateDeploymentConfigResponse> {
        let answer = |id, _: &_| Ok(pb::CreateDeploymentConfigResponse { deployment_config_id: Some(id) });
        self.change(request, config::create, answer).await
    }

    async fn get_deployment_config(
        &self,
        request: Request<pb::GetDeploymentConfigRequest>,
    ) -> Answer<pb::GetDeploymentConfigResponse> {
        let answer = self.read(request, |request, view| {
            let found = config::find(request.deployment_config_name(), view)?;
            Ok(pb::GetDeploymentConfigResponse { deployment_config_info: Some(found) })
        });
        answer.await
    }

    async fn list_deployment_configs(
        &self,
        request: Request<pb::ListDeploymentConfigsRequest>,
    ) -> Answer<pb::ListDeploymentConfigsResponse> {
        let answer = self.read(request, |_, view| {
            Ok(pb::ListDeploymentConfigsResponse {
                deployment_configs_list: config::list(view),
                next_token: None,
            })
        });
        answer.await
    }

    async fn delete_deployment_config(
        &self,
        request: Request<pb::DeleteDeploymentConfigRequest>,
    ) -> Answer<pb::DeleteDeploymentConfigResponse> {
        let delete = |request: &_, view: &_, _: &mut _| config::delete(request, view);
        self.decide(request, delete, |_| Ok(pb::DeleteDeploymentConfigResponse {})).await
    }
}
