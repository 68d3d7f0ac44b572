//! AWS's public parameters that name the ECS-optimised images and Fluent Bit. They are computed, and the same in every region.

use berth_proto::ssm::v1 as pb;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::page::{self, Order};
use berth_types::core::time::Timestamp;
use berth_types::ec2::image;

use crate::api::authorization::resources::public_parameter;

/// The maximum page size. Source: SSM API, `GetParametersByPath.MaxResults`.
const RESULTS: usize = 10;

/// Returns the public parameter with this name or ARN.
pub(super) fn get(reference: &str, view: &State) -> Option<pb::Parameter> {
    let name = image::public_name(reference)?;
    Some(render(name.to_owned(), image::parameter(name).or_else(|| fluent_bit(name))?, view))
}

/// Implements GetParametersByPath for a path below `/aws/service/`.
pub(super) fn by_path(
    request: &pb::GetParametersByPathRequest,
    view: &State,
) -> Result<pb::GetParametersByPathResponse, ApiError> {
    if !request.parameter_filters.is_empty() {
        return Err(ApiError::invalid("ParameterFilters are not supported for public parameters."));
    }
    let prefix = format!("{}/", request.path().trim_end_matches('/'));
    let found = image::parameters().filter(|(name, _)| {
        name.strip_prefix(&prefix).is_some_and(|rest| request.recursive() || !rest.contains('/'))
    });
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, RESULTS)?;
    let page = bounds.paginate(found, Order::Ascending, |(name, _)| name.clone());
    let parameters = page.items.into_iter().map(|(name, value)| render(name, value, view)).collect();
    Ok(pb::GetParametersByPathResponse { parameters, next_token: page.next_token })
}

/// Resolves the parameter `/aws/service/aws-for-fluent-bit/TAG` to AWS's public Fluent Bit image with that tag.
fn fluent_bit(name: &str) -> Option<String> {
    let tag = name.strip_prefix("/aws/service/aws-for-fluent-bit/")?;
    let release = tag.strip_prefix("init-").unwrap_or(tag);
    let is_version = release.split('.').all(|part| part.parse::<u32>().is_ok());
    (is_version || ["stable", "latest"].contains(&release))
        .then(|| format!("public.ecr.aws/aws-observability/aws-for-fluent-bit:{tag}"))
}

fn render(name: String, value: String, view: &State) -> pb::Parameter {
    pb::Parameter {
        arn: Some(public_parameter(&name, view)),
        name: Some(name),
        r#type: Some("String".to_owned()),
        value: Some(value),
        version: Some(1),
        selector: None,
        last_modified_date: Some(Timestamp::from_unix_ms(image::CREATED_MS).to_message()),
        data_type: Some("text".to_owned()),
    }
}
