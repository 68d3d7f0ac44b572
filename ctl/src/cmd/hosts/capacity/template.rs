//! The launch template that `berth capacity create` creates for a group. Its name marks it as belonging to that group.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use berth_proto::ec2::v1 as ec2;

use crate::cmd::deployment::task::client_token;
use crate::context::Session;
use crate::failure::Failure;

pub(super) const LATEST: &str = "$Latest";

pub(super) fn name(group: &str) -> String {
    format!("berth-capacity-{group}")
}

pub(super) async fn exists(session: &Session, group: &str) -> Result<bool, Failure> {
    let filter = ec2::Filter { name: Some("launch-template-name".to_owned()), values: vec![name(group)] };
    let request = ec2::DescribeLaunchTemplatesRequest { filters: vec![filter], ..Default::default() };
    let found = session.client.call(request).await?.launch_templates;
    Ok(found.iter().any(|template| template.launch_template_name() == name(group)))
}

/// Creates a group's launch template. If an interrupted command left the template behind, adds a version to it instead.
/// Returns whether the template is new.
///
/// `cluster` must be the name of an existing cluster, because such a name needs no quoting.
pub(super) async fn put(
    session: &Session,
    group: &str,
    cluster: &str,
    image_id: Option<String>,
) -> Result<bool, Failure> {
    let script = format!("#!/bin/sh\nmkdir -p /etc/ecs\necho ECS_CLUSTER={cluster} >> /etc/ecs/ecs.config\n");
    let user_data = Some(STANDARD.encode(script));
    let launch_template_data = Some(ec2::LaunchTemplateData { image_id, user_data, ..Default::default() });
    let (launch_template_name, client_token) = (Some(name(group)), Some(client_token()));
    if exists(session, group).await? {
        let request = ec2::CreateLaunchTemplateVersionRequest {
            launch_template_name,
            launch_template_data,
            client_token,
            ..Default::default()
        };
        return session.client.call(request).await.map(|_| false);
    }
    let request = ec2::CreateLaunchTemplateRequest {
        launch_template_name,
        launch_template_data,
        client_token,
        ..Default::default()
    };
    session.client.call(request).await.map(|_| true)
}

/// Adds a version to the launch template `id` that differs from the latest version only in its image.
pub(super) async fn set_image(session: &Session, id: &str, image_id: String) -> Result<(), Failure> {
    let request = ec2::CreateLaunchTemplateVersionRequest {
        launch_template_id: Some(id.to_owned()),
        source_version: Some(LATEST.to_owned()),
        launch_template_data: Some(ec2::LaunchTemplateData {
            image_id: Some(image_id),
            ..Default::default()
        }),
        client_token: Some(client_token()),
        ..Default::default()
    };
    session.client.call(request).await.map(drop)
}

pub(super) async fn delete(session: &Session, group: &str) -> Result<(), Failure> {
    let request =
        ec2::DeleteLaunchTemplateRequest { launch_template_name: Some(name(group)), ..Default::default() };
    session.client.call(request).await.map(drop)
}
