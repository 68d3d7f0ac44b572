//! Validates the requests for EventBridge API destinations.

use berth_proto::events::v1 as pb;
use berth_state::events::view;
use berth_state::state::State;
use berth_types::core::arn::uuid;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::mask;
use berth_types::events::{ApiDestination, Command};

use super::connection::{Sealer, check_url};
use super::{check_name, invalid, page_of};
use crate::{Accepted, Admission};

/// The default rate limit of an API destination, in requests per second. Source: EventBridge quotas.
const DEFAULT_RATE: u32 = 300;
const METHODS: [&str; 7] = ["POST", "GET", "HEAD", "OPTIONS", "PUT", "PATCH", "DELETE"];

/// Validates CreateApiDestination. `sealer` is `None` while some controllers cannot read an encrypted URL.
pub fn create(
    request: &pb::CreateApiDestinationRequest,
    sealer: Option<&dyn Sealer>,
    region: &State,
    admission: &mut Admission,
) -> Accepted<pb::CreateApiDestinationResponse> {
    let name = request.name();
    check_name("Name", name, 64)?;
    if region.events.destinations.contains_key(name) {
        return Err(ApiError::new(
            Exception::ResourceAlreadyExists,
            format!("API destination {name} already exists."),
        ));
    }
    let destination = ApiDestination {
        name: name.to_owned(),
        id: uuid(admission.ids.number()),
        generation: 1,
        description: request.description.clone(),
        connection_arn: view::connection(request.connection_arn(), region)?.arn(region.scope()),
        endpoint: request.invocation_endpoint().to_owned(),
        sealed_endpoint: Vec::new(),
        method: request.http_method().to_owned(),
        rate: rate(request.invocation_rate_limit_per_second, DEFAULT_RATE)?,
        created_at: admission.now,
        updated_at: admission.now,
    };
    let pb::ApiDestination {
        api_destination_arn,
        api_destination_state,
        creation_time,
        last_modified_time,
        ..
    } = render(&destination, region);
    let response = pb::CreateApiDestinationResponse {
        api_destination_arn,
        api_destination_state,
        creation_time,
        last_modified_time,
    };
    Ok((response, store(destination, sealer)?.into()))
}

/// Validates UpdateApiDestination. Pending deliveries use the new settings.
pub fn update(
    request: &pb::UpdateApiDestinationRequest,
    sealer: Option<&dyn Sealer>,
    region: &State,
    admission: &mut Admission,
) -> Accepted<pb::UpdateApiDestinationResponse> {
    let known = view::destination(request.name(), region)?.clone();
    let connection =
        request.connection_arn.as_deref().map(|arn| view::connection(arn, region)).transpose()?;
    let destination = ApiDestination {
        generation: known.generation + 1,
        description: request.description.clone().or(known.description),
        connection_arn: connection.map_or(known.connection_arn, |it| it.arn(region.scope())),
        endpoint: request.invocation_endpoint.clone().unwrap_or(known.endpoint),
        sealed_endpoint: if request.invocation_endpoint.is_some() {
            Vec::new()
        } else {
            known.sealed_endpoint
        },
        method: request.http_method.clone().unwrap_or(known.method),
        rate: rate(request.invocation_rate_limit_per_second, known.rate)?,
        updated_at: admission.now,
        ..known
    };
    let pb::ApiDestination {
        api_destination_arn,
        api_destination_state,
        creation_time,
        last_modified_time,
        ..
    } = render(&destination, region);
    let response = pb::UpdateApiDestinationResponse {
        api_destination_arn,
        api_destination_state,
        creation_time,
        last_modified_time,
    };
    Ok((response, store(destination, sealer)?.into()))
}

/// Validates DeleteApiDestination.
pub fn delete(
    request: &pb::DeleteApiDestinationRequest,
    region: &State,
    _: &mut Admission,
) -> Accepted<pb::DeleteApiDestinationResponse> {
    let name = view::destination(request.name(), region)?.name.clone();
    Ok((pb::DeleteApiDestinationResponse {}, Command::DeleteDestination(name).into()))
}

/// Returns the result of DescribeApiDestination.
pub fn describe(
    request: &pb::DescribeApiDestinationRequest,
    sealer: &dyn Sealer,
    region: &State,
) -> Result<pb::DescribeApiDestinationResponse, ApiError> {
    let known = view::destination(request.name(), region)?;
    let shown = render(known, region);
    Ok(pb::DescribeApiDestinationResponse {
        api_destination_arn: shown.api_destination_arn,
        name: shown.name,
        description: known.description.clone(),
        api_destination_state: shown.api_destination_state,
        connection_arn: shown.connection_arn,
        invocation_endpoint: Some(endpoint(known, sealer)?),
        http_method: shown.http_method,
        invocation_rate_limit_per_second: shown.invocation_rate_limit_per_second,
        creation_time: shown.creation_time,
        last_modified_time: shown.last_modified_time,
    })
}

/// Returns the result of ListApiDestinations.
pub fn list(
    request: &pb::ListApiDestinationsRequest,
    sealer: &dyn Sealer,
    region: &State,
) -> Result<pb::ListApiDestinationsResponse, ApiError> {
    let connection = request.connection_arn();
    let all = region.events.destinations.values().filter(|it| {
        it.name.starts_with(request.name_prefix())
            && (connection.is_empty() || it.connection_arn == connection)
    });
    let page = page_of(all, (request.next_token.as_deref(), request.limit), |it| it.name.clone())?;
    let api_destinations = page
        .items
        .into_iter()
        .map(|it| {
            Ok(pb::ApiDestination { invocation_endpoint: Some(endpoint(it, sealer)?), ..render(it, region) })
        })
        .collect::<Result<_, ApiError>>()?;
    Ok(pb::ListApiDestinationsResponse { api_destinations, next_token: page.next_token })
}

/// Returns the decrypted URL of an API destination.
pub fn endpoint(destination: &ApiDestination, sealer: &dyn Sealer) -> Result<String, ApiError> {
    if destination.sealed_endpoint.is_empty() {
        return Ok(destination.endpoint.clone());
    }
    sealer.unseal(&destination.associated_data(), &destination.sealed_endpoint)
}

fn rate(given: Option<i32>, default: u32) -> Result<u32, ApiError> {
    let rate = given.map_or(Some(default), |it| u32::try_from(it).ok().filter(|rate| *rate > 0));
    rate.ok_or_else(|| invalid("InvocationRateLimitPerSecond must be at least 1."))
}

fn store(mut destination: ApiDestination, sealer: Option<&dyn Sealer>) -> Result<Command, ApiError> {
    check_url("InvocationEndpoint", &destination.endpoint)?;
    if !METHODS.contains(&destination.method.as_str()) {
        return Err(invalid(format!("HttpMethod must be one of {}.", METHODS.join(", "))));
    }
    if let Some(sealer) = sealer.filter(|_| destination.sealed_endpoint.is_empty()) {
        destination.sealed_endpoint = sealer.seal(&destination.associated_data(), &destination.endpoint);
        destination.endpoint = mask::url(&destination.endpoint);
    }
    Ok(Command::PutDestination(Box::new(destination)))
}

fn render(destination: &ApiDestination, region: &State) -> pb::ApiDestination {
    let is_active = view::connection(&destination.connection_arn, region).is_ok();
    pb::ApiDestination {
        api_destination_arn: Some(destination.arn(region.scope())),
        name: Some(destination.name.clone()),
        api_destination_state: Some(if is_active { "ACTIVE" } else { "INACTIVE" }.to_owned()),
        connection_arn: Some(destination.connection_arn.clone()),
        invocation_endpoint: Some(destination.endpoint.clone()),
        http_method: Some(destination.method.clone()),
        invocation_rate_limit_per_second: i32::try_from(destination.rate).ok(),
        creation_time: Some(destination.created_at.to_message()),
        last_modified_time: Some(destination.updated_at.to_message()),
    }
}
