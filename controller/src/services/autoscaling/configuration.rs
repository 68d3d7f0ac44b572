//! The handlers of launch configurations.

use berth_model::autoscaling::validate::configuration;
use berth_proto::asg::v1 as pb;
use berth_proto::asg::v1::launch_configurations_server::LaunchConfigurations;
use tonic::Request;

use crate::api::authorization::{Operations, Resource, declare};
use crate::api::handlers::{Handlers, RpcResult};

impl LaunchConfigurations for Handlers {
    async fn create_launch_configuration(
        &self,
        request: Request<pb::CreateLaunchConfigurationRequest>,
    ) -> RpcResult<pb::CreateLaunchConfigurationResponse> {
        self.change(request, configuration::create, |(), _| Ok(pb::CreateLaunchConfigurationResponse {}))
            .await
    }

    async fn describe_launch_configurations(
        &self,
        request: Request<pb::DescribeLaunchConfigurationsRequest>,
    ) -> RpcResult<pb::DescribeLaunchConfigurationsResponse> {
        let response = self.read(request, |request, view| {
            let page = configuration::describe(request, view)?;
            Ok(pb::DescribeLaunchConfigurationsResponse {
                launch_configurations: page.items,
                next_token: page.next_token,
            })
        });
        response.await
    }

    async fn delete_launch_configuration(
        &self,
        request: Request<pb::DeleteLaunchConfigurationRequest>,
    ) -> RpcResult<pb::DeleteLaunchConfigurationResponse> {
        let delete = |request: &_, view: &_, _: &mut _| configuration::delete(request, view);
        self.change(request, delete, |(), _| Ok(pb::DeleteLaunchConfigurationResponse {})).await
    }
}

/// Declares the permissions. User data runs as root and may contain secrets, so it is protected as in a launch
/// template.
pub(super) fn declare(operations: &mut Operations) {
    declare!(
        operations,
        CreateLaunchConfigurationRequest | DeleteLaunchConfigurationRequest,
        |request, needs| {
            let (name, view) = (request.launch_configuration_name(), needs.view);
            let known =
                configuration::find(name, view).ok().and_then(|template| template.configuration.as_ref());
            let new = || {
                view.scope().autoscaling(format_args!("launchConfiguration:*:launchConfigurationName/{name}"))
            };
            needs.key("berth:host-access", true);
            needs.on(Resource::new(
                known.map_or_else(new, |known| known.launch_configuration_arn().to_owned()),
            ));
        }
    );
    declare!(operations, DescribeLaunchConfigurationsRequest, |_request, needs| {
        needs.on(Resource::default());
        needs.also("ec2:DescribeLaunchTemplateVersions", Resource::default());
    });
}
