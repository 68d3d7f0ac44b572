//! The handlers of launch configurations.

use berth_proto::asg::v1 as pb;
use berth_proto::asg::v1::launch_configurations_server::LaunchConfigurations;
use berth_validation::autoscaling::configuration;
use tonic::Request;

use crate::api::authorization::{Needs, Operations, Resource, declare};
use crate::api::handlers::{Handlers, Reply};

impl LaunchConfigurations for Handlers {
    fn create_launch_configuration(
        &self,
        request: Request<pb::CreateLaunchConfigurationRequest>,
    ) -> Reply<'_, pb::CreateLaunchConfigurationResponse> {
        self.change(request, configuration::create, |(), _| Ok(pb::CreateLaunchConfigurationResponse {}))
    }

    fn describe_launch_configurations(
        &self,
        request: Request<pb::DescribeLaunchConfigurationsRequest>,
    ) -> Reply<'_, pb::DescribeLaunchConfigurationsResponse> {
        self.read(request, |request, view| {
            let page = configuration::describe(request, view)?;
            Ok(pb::DescribeLaunchConfigurationsResponse {
                launch_configurations: page.items,
                next_token: page.next_token,
            })
        })
    }

    fn delete_launch_configuration(
        &self,
        request: Request<pb::DeleteLaunchConfigurationRequest>,
    ) -> Reply<'_, pb::DeleteLaunchConfigurationResponse> {
        let delete = |request: &_, view: &_, _: &mut _| configuration::delete(request, view);
        self.change(request, delete, |(), _| Ok(pb::DeleteLaunchConfigurationResponse {}))
    }
}

/// Declares the permissions. User data runs as root and may contain secrets, so it is protected as in a launch
/// template.
pub(super) fn declare(operations: &mut Operations) {
    declare!(operations, CreateLaunchConfigurationRequest, |request, needs| {
        needs.add_key("autoscaling:ImageId", request.image_id.as_ref());
        needs.add_key("autoscaling:InstanceType", request.instance_type.as_ref());
        needs.add_key("autoscaling:SpotPrice", request.spot_price.as_ref());
        if let Some(metadata) = &request.metadata_options {
            needs.add_key("autoscaling:MetadataHttpEndpoint", metadata.http_endpoint.as_ref());
            needs
                .add_key("autoscaling:MetadataHttpPutResponseHopLimit", metadata.http_put_response_hop_limit);
            needs.add_key("autoscaling:MetadataHttpTokens", metadata.http_tokens.as_ref());
        }
        on_configuration(request.launch_configuration_name(), needs);
    });
    declare!(operations, DeleteLaunchConfigurationRequest, |request, needs| {
        on_configuration(request.launch_configuration_name(), needs);
    });
    declare!(operations, DescribeLaunchConfigurationsRequest, |_request, needs| {
        needs.on(Resource::default());
        needs.also("ec2:DescribeLaunchTemplateVersions", Resource::default());
    });
}

fn on_configuration(name: &str, needs: &mut Needs<'_>) {
    let view = needs.view;
    let known = configuration::find(name, view).ok().and_then(|template| template.configuration.as_ref());
    let new =
        || view.scope().autoscaling(format_args!("launchConfiguration:*:launchConfigurationName/{name}"));
    needs.key("berth:host-access", true);
    needs.on(Resource::new(known.map_or_else(new, |known| known.launch_configuration_arn().to_owned())));
}
