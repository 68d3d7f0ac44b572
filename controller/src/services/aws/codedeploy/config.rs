//! The handlers of CodeDeploy deployment configurations.

use berth_proto::codedeploy::v1 as pb;
use berth_proto::codedeploy::v1::deployment_configs_server::DeploymentConfigs;
use berth_validation::codedeploy::config;
use tonic::Request;

use crate::api::handlers::{Handlers, Reply};

impl DeploymentConfigs for Handlers {
    fn create_deployment_config(
        &self,
        request: Request<pb::CreateDeploymentConfigRequest>,
    ) -> Reply<'_, pb::CreateDeploymentConfigResponse> {
        let response = |id, _: &_| Ok(pb::CreateDeploymentConfigResponse { deployment_config_id: Some(id) });
        self.change(request, config::create, response)
    }

    fn get_deployment_config(
        &self,
        request: Request<pb::GetDeploymentConfigRequest>,
    ) -> Reply<'_, pb::GetDeploymentConfigResponse> {
        self.read(request, |request, view| {
            let found = config::find(request.deployment_config_name(), view)?;
            Ok(pb::GetDeploymentConfigResponse { deployment_config_info: Some(found) })
        })
    }

    fn list_deployment_configs(
        &self,
        request: Request<pb::ListDeploymentConfigsRequest>,
    ) -> Reply<'_, pb::ListDeploymentConfigsResponse> {
        self.read(request, |_, view| {
            Ok(pb::ListDeploymentConfigsResponse {
                deployment_configs_list: config::list(view),
                next_token: None,
            })
        })
    }

    fn delete_deployment_config(
        &self,
        request: Request<pb::DeleteDeploymentConfigRequest>,
    ) -> Reply<'_, pb::DeleteDeploymentConfigResponse> {
        let delete = |request: &_, view: &_, _: &mut _| config::delete(request, view);
        self.decide(request, delete, |_| Ok(pb::DeleteDeploymentConfigResponse {}))
    }
}
