//! Undoes a priority or a placement strategy that was removed from a file, where UpdateService alone does not.

use berth_proto::ecs::v1 as ecs;

use crate::service::{had_setting, has_priority};
use berth_client::Failure;
use berth_client::Session;
use berth_client::deploy::deployed::new_tag;
use berth_client::placement::{PREVIEW, PRIORITY_TAG};

/// Gives a service whose file no longer has a priority the one that it would get if it were new.
pub(crate) async fn reset_priority(
    session: &Session,
    request: &ecs::CreateServiceRequest,
    known: &ecs::Service,
) -> Result<(), Failure> {
    if !had_setting(known, "priority") || has_priority(request) {
        return Ok(());
    }
    let resource_arn = known.service_arn.clone();
    if request.expires_in_seconds() > 0 {
        let tags = vec![new_tag(PRIORITY_TAG, PREVIEW)];
        return session.client.call(ecs::TagResourceRequest { resource_arn, tags }).await.map(drop);
    }
    let tag_keys = vec![PRIORITY_TAG.to_owned()];
    session.client.call(ecs::UntagResourceRequest { resource_arn, tag_keys }).await.map(drop)
}

/// Turns rebalancing on for a service that spreads again. ECS turns it off for a service that is created with another
/// strategy, and Compose has no key for it.
pub(crate) async fn resume_rebalancing(
    session: &Session,
    request: &ecs::CreateServiceRequest,
    known: &ecs::Service,
) -> Result<(), Failure> {
    let spreads = |all: &[ecs::PlacementStrategy]| {
        all.first().is_none_or(|it| it.r#type() == ecs::PlacementStrategyType::Spread)
    };
    if spreads(&known.placement_strategy) || !spreads(&request.placement_strategy) {
        return Ok(());
    }
    let update = ecs::UpdateServiceRequest {
        cluster: session.cluster(),
        service: known.service_name.clone(),
        availability_zone_rebalancing: Some(ecs::AvailabilityZoneRebalancing::Enabled.into()),
        ..Default::default()
    };
    match session.client.call(update).await {
        // Another of its settings rules it out.
        Err(failure) if failure.is("InvalidParameterException") => Ok(()),
        result => result.map(drop),
    }
}
