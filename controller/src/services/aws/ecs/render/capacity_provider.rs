//! Renders capacity providers as API messages.

use berth_proto::ecs::v1 as pb;
use berth_state::ecs::view::capacity_provider::{group_of, settings};
use berth_state::state::State;
use berth_types::ecs::capacity_provider::CapacityProvider;
use pb::CapacityProviderUpdateStatus;

use super::Tags;

/// Renders a capacity provider that a user created.
pub(crate) fn user_defined(provider: &CapacityProvider, view: &State, tags: Tags) -> pb::CapacityProvider {
    let spec = provider.spec.to_owned_message();
    let kind = match provider.is_managed_instances() {
        true => pb::CapacityProviderType::ManagedInstances,
        false => pb::CapacityProviderType::Ec2Autoscaling,
    };
    pb::CapacityProvider {
        tags: tags.filter(spec.tags.clone()),
        cluster: provider.cluster.as_ref().map(ToString::to_string),
        r#type: Some(kind.into()),
        ..named(&provider.name, view, spec)
    }
}

/// Returns the cluster attachments for a capacity provider's managed scaling and managed draining.
pub(super) fn attachments(provider: &CapacityProvider, view: &State) -> Vec<pb::Attachment> {
    let Some(group) = group_of(view, provider).filter(|_| !provider.is_managed_instances()) else {
        return Vec::new();
    };
    let settings = settings(provider);
    let attachment = |kind: &str| pb::Attachment {
        id: Some(format!("{}-{kind}", group.id)),
        r#type: Some(kind.to_owned()),
        status: Some("CREATED".to_owned()),
        details: vec![pb::KeyValuePair {
            name: Some("capacityProviderName".to_owned()),
            value: Some(provider.name.clone()),
        }],
    };
    let kinds = [(settings.is_scaling, "as_policy"), (settings.drains_instances, "managed_draining")];
    kinds.into_iter().filter(|(is_on, _)| *is_on).map(|(_, kind)| attachment(kind)).collect()
}

/// Renders a deleted capacity provider, from its last stored state.
pub(crate) fn deleted(provider: &CapacityProvider, view: &State) -> pb::CapacityProvider {
    let update_status = Some(CapacityProviderUpdateStatus::DeleteInProgress.into());
    pb::CapacityProvider { update_status, ..user_defined(provider, view, Tags::Shown) }
}

/// Renders a built-in capacity provider: `FARGATE` or `FARGATE_SPOT`.
pub(crate) fn built_in(name: &str, view: &State) -> pb::CapacityProvider {
    let kind = match name {
        "FARGATE" => pb::CapacityProviderType::Fargate,
        _ => pb::CapacityProviderType::FargateSpot,
    };
    named(name, view, pb::CapacityProvider { r#type: Some(kind.into()), ..pb::CapacityProvider::default() })
}

fn named(name: &str, view: &State, spec: pb::CapacityProvider) -> pb::CapacityProvider {
    pb::CapacityProvider {
        capacity_provider_arn: Some(view.scope().capacity_provider(name)),
        name: Some(name.to_owned()),
        status: Some(pb::CapacityProviderStatus::Active.into()),
        ..spec
    }
}
