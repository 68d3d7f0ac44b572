//! Validates requests for launch configurations. Each is stored as a launch template with one version, under a name
//! that no real template can have.

use berth_proto::asg::v1 as pb;
use berth_proto::ec2::v1 as ec2;
use berth_proto::rpc::Portable as _;
use berth_state::command::Command;
use berth_state::ec2::view::launch_template::users;
use berth_state::state::State;
use berth_types::core::arn::uuid;
use berth_types::core::error::{ApiError, AsgError, Exception};
use berth_types::core::page::{Order, Page};
use berth_types::core::wire::Wire;
use berth_types::ec2::launch_template::{self, LaunchTemplate};

use super::{bounds, required};
use crate::ec2::launch_template::new_template;
use crate::{Accepted, Admission, ListResult};

/// The maximum length of a launch configuration's name. Source: EC2 Auto Scaling API, `CreateLaunchConfiguration`.
const NAME_LENGTH: usize = 255;
/// The maximum size of a launch configuration, excluding its user data.
const BYTES: usize = 4_096;

/// Returns the launch template that stores the launch configuration with this name.
pub fn find<'a>(name: &str, view: &'a State) -> Result<&'a LaunchTemplate, ApiError> {
    let found = view.launch_templates().by_name(&stored_name(name)).map(AsRef::as_ref);
    found.ok_or_else(|| ApiError::invalid(format!("Launch configuration name not found - {name:.255}")))
}

/// Returns a reference to the launch template that stores the named launch configuration, for use in an Auto Scaling
/// group.
pub fn reference(name: &str, view: &State) -> Result<pb::LaunchTemplateSpecification, ApiError> {
    let launch_template_id = Some(find(name, view)?.id.clone());
    Ok(pb::LaunchTemplateSpecification {
        launch_template_id,
        launch_template_name: None,
        version: Some("1".to_owned()),
    })
}

/// Validates `CreateLaunchConfiguration`.
pub fn create(
    request: &pb::CreateLaunchConfigurationRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<()> {
    let name = request.launch_configuration_name();
    if name.is_empty() || name.len() > NAME_LENGTH || name.contains(char::is_control) {
        return Err(ApiError::invalid(format!(
            "LaunchConfigurationName must have 1 to {NAME_LENGTH} printable characters."
        )));
    }
    if find(name, view).is_ok() {
        return Err(ApiError::new(
            AsgError::AlreadyExists.into(),
            format!("Launch Configuration by this name already exists - {name}"),
        ));
    }
    let id = uuid(admission.ids.number());
    let shown = pb::LaunchConfiguration {
        launch_configuration_arn: Some(
            view.scope().autoscaling(format_args!("launchConfiguration:{id}:launchConfigurationName/{name}")),
        ),
        created_time: Some(admission.now.to_message()),
        ..to_response(request.clone())
    };
    if shown.written().len() > BYTES {
        return Err(ApiError::invalid(format!(
            "A launch configuration can have {BYTES} bytes besides its user data."
        )));
    }
    let data = ec2::LaunchTemplateData {
        image_id: Some(required("ImageId", request.image_id.clone())?),
        instance_type: Some(required("InstanceType", request.instance_type.clone())?),
        user_data: request.user_data.clone(),
        ..Default::default()
    };
    let equivalent = ec2::CreateLaunchTemplateRequest {
        launch_template_name: Some(id),
        launch_template_data: Some(data),
        ..Default::default()
    };
    let no_parameters =
        |_: &str| Err(ApiError::invalid("The ImageId of a launch configuration cannot name a parameter."));
    let template = new_template(&equivalent, &no_parameters, view, admission)?;
    let template =
        LaunchTemplate { name: stored_name(name), configuration: Some(Wire::new(shown)), ..template };
    Ok(((), Command::LaunchTemplate(Box::new(launch_template::Command::Create(Box::new(template))))))
}

/// Returns a page of launch configurations for `DescribeLaunchConfigurations`.
pub fn describe(
    request: &pb::DescribeLaunchConfigurationsRequest,
    view: &State,
) -> ListResult<pb::LaunchConfiguration> {
    let (bounds, names) =
        (bounds(request.next_token.as_deref(), request.max_records)?, &request.launch_configuration_names);
    let all = view
        .launch_templates()
        .iter()
        .filter_map(|template| Some((template, template.configuration.as_ref()?)));
    let named = all.filter(|(_, shown)| {
        names.is_empty() || names.iter().any(|name| name == shown.launch_configuration_name())
    });
    let page = bounds.paginate(named, Order::Ascending, |(template, _)| template.name.clone());
    let items = page.items.into_iter().map(|(template, shown)| pb::LaunchConfiguration {
        user_data: template.version("1").and_then(|version| version.data.user_data.clone()),
        ..shown.to_owned_message()
    });
    Ok(Page { items: items.collect(), next_token: page.next_token })
}

/// Validates `DeleteLaunchConfiguration`.
pub fn delete(request: &pb::DeleteLaunchConfigurationRequest, view: &State) -> Accepted<()> {
    let name = request.launch_configuration_name();
    let template = find(name, view)?;
    if let Some((group, _)) = users(&template.id, view).next() {
        let text = format!(
            "Cannot delete launch configuration {name} because it is attached to AutoScalingGroup {}",
            group.name
        );
        return Err(ApiError::new(Exception::ResourceInUse, text));
    }
    Ok(((), Command::LaunchTemplate(Box::new(launch_template::Command::Delete(template.id.clone())))))
}

fn stored_name(name: &str) -> String {
    format!("launch-configuration:{name}")
}

/// Converts the request into the launch configuration to return in responses, with AWS's defaults and without the user
/// data.
fn to_response(request: pb::CreateLaunchConfigurationRequest) -> pb::LaunchConfiguration {
    pb::LaunchConfiguration {
        launch_configuration_name: request.launch_configuration_name,
        image_id: request.image_id,
        key_name: request.key_name,
        security_groups: request.security_groups,
        instance_type: request.instance_type,
        block_device_mappings: request.block_device_mappings,
        instance_monitoring: request
            .instance_monitoring
            .or(Some(pb::InstanceMonitoring { enabled: Some(true) })),
        spot_price: request.spot_price,
        iam_instance_profile: request.iam_instance_profile,
        ebs_optimized: request.ebs_optimized.or(Some(false)),
        associate_public_ip_address: request.associate_public_ip_address,
        placement_tenancy: request.placement_tenancy,
        metadata_options: request.metadata_options,
        ..Default::default()
    }
}
