//! The IAM permissions that each ECS operation requires. Source: the Service Authorization Reference for ECS.

use berth_proto::AwsName as _;
use berth_proto::ecs::v1 as pb;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::arn::resource_part;
use berth_types::core::id::ServiceKey;
use berth_types::ecs::priority;
use berth_types::ecs::service::ServiceStatus;
use berth_validation::ecs::gateway;

use crate::api::authorization::resources::{self, pairs};
use crate::api::authorization::{Needs, Operations, Resource, declare};

mod daemon;
mod service;
mod task;

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("ecs");
    clusters(operations);
    instances(operations);
    capacity_providers(operations);
    gateways(operations);
    account(operations);
    tags(operations);
    service::declare(operations);
    task::declare(operations);
    daemon::declare(operations);
}

fn clusters(operations: &mut Operations) {
    operations.any_resource(&["ListClusters", "DiscoverPollEndpoint"]);
    declare!(operations, CreateClusterRequest, |request, needs| {
        storage_key(request.configuration.as_ref(), needs);
        needs.keys("ecs:capacity-provider", providers(request.capacity_providers.iter(), needs.view));
        create(resources::cluster(request.cluster_name(), needs.view), &request.tags, needs);
    });
    declare!(operations, DescribeClustersRequest, |request, needs| {
        let view = needs.view;
        if request.clusters.is_empty() {
            needs.on(resources::cluster("", view));
        }
        needs.on_each(&request.clusters, |cluster| resources::cluster(cluster, view));
    });
    declare!(operations, PutClusterCapacityProvidersRequest, |request, needs| {
        needs.keys("ecs:capacity-provider", providers(request.capacity_providers.iter(), needs.view));
        needs.on(resources::cluster(request.cluster(), needs.view));
    });
    declare!(operations, UpdateClusterRequest, |request, needs| {
        storage_key(request.configuration.as_ref(), needs);
        needs.on(resources::cluster(request.cluster(), needs.view));
    });
    declare!(
        operations,
        UpdateClusterSettingsRequest
            | DeleteClusterRequest
            | ListContainerInstancesRequest
            | DeregisterContainerInstanceRequest
            | ListAttributesRequest
            | SubmitTaskStateChangeRequest
            | SubmitContainerStateChangeRequest
            | SubmitAttachmentStateChangesRequest,
        |request, needs| needs.on(resources::cluster(request.cluster(), needs.view))
    );
}

fn storage_key(configuration: Option<&pb::ClusterConfiguration>, needs: &mut Needs<'_>) {
    let storage = configuration.and_then(|it| it.managed_storage_configuration.as_ref());
    let key = storage.and_then(|it| it.fargate_ephemeral_storage_kms_key_id.as_ref());
    needs.add_key("ecs:fargate-ephemeral-storage-kms-key", key);
}

fn instances(operations: &mut Operations) {
    declare!(operations, RegisterContainerInstanceRequest, |request, needs| {
        needs.request_tags(pairs(&request.tags));
        needs.on(resources::cluster(request.cluster(), needs.view));
    });
    declare!(
        operations,
        DescribeContainerInstancesRequest | UpdateContainerInstancesStateRequest,
        |request, needs| {
            let view = needs.view;
            needs.in_cluster(request.cluster());
            needs.on_each(&request.container_instances, |one| {
                resources::instance(request.cluster(), one, view)
            });
        }
    );
    declare!(operations, UpdateContainerAgentRequest, |request, needs| {
        needs.in_cluster(request.cluster());
        needs.on(resources::instance(request.cluster(), request.container_instance(), needs.view));
    });
    declare!(operations, PutAttributesRequest | DeleteAttributesRequest, |request, needs| {
        let view = needs.view;
        needs.in_cluster(request.cluster());
        needs.on_each(&request.attributes, |one| {
            resources::instance(request.cluster(), one.target_id(), view)
        });
    });
}

fn capacity_providers(operations: &mut Operations) {
    declare!(operations, CreateCapacityProviderRequest, |request, needs| {
        let managed = request.managed_instances_provider.as_ref().filter(|it| it.propagate_tags.is_some());
        needs.add_key("ecs:propagate-tags", managed.map(|it| it.propagate_tags().aws_name()));
        create(provider(request.name(), needs.view), &request.tags, needs);
    });
    declare!(operations, DescribeCapacityProvidersRequest, |request, needs| {
        let view = needs.view;
        if request.capacity_providers.is_empty() {
            needs.on(provider("*", view));
        }
        needs.on_each(&request.capacity_providers, |one| provider(one, view));
    });
    declare!(operations, UpdateCapacityProviderRequest, |request, needs| {
        let managed = request.managed_instances_provider.as_ref().filter(|it| it.propagate_tags.is_some());
        needs.add_key("ecs:propagate-tags", managed.map(|it| it.propagate_tags().aws_name()));
        needs.on(provider(request.name(), needs.view));
    });
    declare!(operations, DeleteCapacityProviderRequest, |request, needs| {
        needs.on(provider(request.capacity_provider(), needs.view));
    });
}

fn gateways(operations: &mut Operations) {
    operations.any_resource(&["ListGateways", "DescribeGatewayRoute"]);
    declare!(
        operations,
        ListGatewayRoutesRequest | ListGatewayClusterAssociationsRequest,
        |request, needs| {
            let gateway = request.gateway.as_deref().map(|it| gateway_of(it, needs.view).arn);
            needs.add_key("ecs:gateway", gateway);
            if !request.cluster().is_empty() {
                needs.in_cluster(request.cluster());
            }
        }
    );
    declare!(operations, CreateGatewayRequest, |request, needs| {
        needs.add_key(
            "ecs:propagate-tags",
            request.propagate_tags.map(|_| request.propagate_tags().aws_name()),
        );
        create(gateway_of(request.name(), needs.view), &request.tags, needs);
    });
    declare!(operations, UpdateGatewayRequest, |request, needs| {
        needs.add_key(
            "ecs:propagate-tags",
            request.propagate_tags.map(|_| request.propagate_tags().aws_name()),
        );
        needs.on(gateway_of(request.gateway(), needs.view));
    });
    declare!(
        operations,
        DescribeGatewayRequest | DescribeGatewayResourcesRequest | DeleteGatewayRequest,
        |request, needs| needs.on(gateway_of(request.gateway(), needs.view))
    );
    declare!(
        operations,
        AssociateGatewayWithClusterRequest | DisassociateGatewayFromClusterRequest,
        |request, needs| {
            needs.in_cluster(request.cluster());
            needs.on(gateway_of(request.gateway(), needs.view));
            needs.on(resources::cluster(request.cluster(), needs.view));
        }
    );
}

fn account(operations: &mut Operations) {
    operations.any_resource(&["ListAccountSettings"]);
    declare!(
        operations,
        PutAccountSettingRequest | PutAccountSettingDefaultRequest | DeleteAccountSettingRequest,
        |request, needs| needs.key("ecs:account-setting", request.name().aws_name())
    );
}

fn tags(operations: &mut Operations) {
    declare!(operations, TagResourceRequest, |request, needs| {
        needs.request_tags(pairs(&request.tags));
        needs.on(tagged(request.resource_arn(), needs.view).unwrap_or_default());
        raise_priority(&request.tags, tagged_service(request.resource_arn(), needs.view).as_ref(), needs);
    });
    declare!(operations, UntagResourceRequest, |request, needs| {
        needs.tag_keys(&request.tag_keys);
        needs.on(tagged(request.resource_arn(), needs.view).unwrap_or_default());
    });
    declare!(operations, ListTagsForResourceRequest, |request, needs| {
        needs.on(tagged(request.resource_arn(), needs.view).unwrap_or_default());
    });
}

/// Requires permission to create `resource`, and to tag it if there are tags.
fn create(resource: Resource, tags: &[pb::Tag], needs: &mut Needs<'_>) {
    needs.on(resource.clone());
    tag_new(resource, tags, needs);
}

fn tag_new(resource: Resource, tags: &[pb::Tag], needs: &mut Needs<'_>) {
    if !tags.is_empty() {
        needs.request_tags(pairs(tags));
        needs.also("ecs:TagResource", resource.key("ecs:CreateAction", needs.operation()));
    }
}

/// Requires the permission for a priority above the ceiling, if these tags give a service one. It is on the cluster, because
/// the priority acts on all services there, and a team may well be allowed everything on its own.
fn raise_priority(tags: &[pb::Tag], service: Option<&ServiceKey>, needs: &mut Needs<'_>) {
    let Some(key) = service else { return };
    let existing = needs.view.service(key).filter(|service| service.status == ServiceStatus::Active);
    let before = existing.map_or(0, |service| priority::of_service(service));
    let given = tags
        .iter()
        .filter(|tag| tag.key() == priority::TAG)
        .filter_map(|tag| priority::from_tag(tag.value()));
    if let Some(after) = given.max().filter(|after| priority::needs_permission(before, *after)) {
        let cluster = resources::cluster(key.cluster.as_str(), needs.view);
        needs.also(priority::RAISE_ACTION, cluster.key(priority::CONDITION_KEY, after.to_string()));
    }
}

/// The service or daemon that the ARN of a tagging operation names.
fn tagged_service(arn: &str, view: &State) -> Option<ServiceKey> {
    let (kind, path) = arn.strip_prefix("arn:")?.splitn(5, ':').nth(4)?.split_once('/')?;
    match kind {
        "service" => resources::service_key(path.split('/').next()?, arn, view),
        "daemon" => berth_state::ecs::view::daemon::key(arn, view),
        _ => None,
    }
}

/// The resource that the ARN of a tagging operation names.
fn tagged(arn: &str, view: &State) -> Option<Resource> {
    let (kind, path) = arn.strip_prefix("arn:")?.splitn(5, ':').nth(4)?.split_once('/')?;
    let cluster = path.split('/').next()?;
    Some(match kind {
        "cluster" => resources::cluster(arn, view),
        "service" => resources::service(cluster, arn, view),
        "task" => resources::task(cluster, arn, view),
        "container-instance" => resources::instance(cluster, arn, view),
        "task-definition" => resources::definition(arn, view),
        "daemon" => daemon::by_arn(arn, view),
        "daemon-task-definition" => daemon::definition(arn, view),
        "capacity-provider" => provider(arn, view),
        "gateway" => gateway_of(arn, view),
        _ => return None,
    })
}

fn provider(reference: &str, view: &State) -> Resource {
    let Ok(name) = resource_part("capacity-provider", reference) else { return Resource::any() };
    let tags = view.capacity_provider(name).into_iter().flat_map(|found| pairs(&found.spec.tags));
    Resource::new(view.scope().capacity_provider(name)).tags(tags)
}

/// Returns the ARNs of capacity providers that are given by name or ARN.
fn providers(
    references: impl Iterator<Item = impl AsRef<str>>,
    view: &State,
) -> impl Iterator<Item = String> {
    references.map(|reference| provider(reference.as_ref(), view).arn)
}

fn gateway_of(reference: &str, view: &State) -> Resource {
    match gateway::find(Some(reference), view) {
        Ok(found) => Resource::new(found.arn(view.scope())).tags(pairs(&found.spec.tags)),
        Err(_) if name::is_name(reference) => {
            Resource::new(view.scope().gateway(format_args!("gateway/{reference}")))
        }
        Err(_) => Resource::any(),
    }
}

/// Adds the condition keys for capacity providers, subnets and public IP assignment.
fn launch_keys(
    strategy: &[pb::CapacityProviderStrategyItem],
    network: Option<&pb::NetworkConfiguration>,
    needs: &mut Needs<'_>,
) {
    let names = strategy.iter().map(pb::CapacityProviderStrategyItem::capacity_provider);
    needs.keys("ecs:capacity-provider", providers(names, needs.view));
    if let Some(network) = network.and_then(|network| network.awsvpc_configuration.as_ref()) {
        needs.keys("ecs:subnet", &network.subnets);
        needs.key("ecs:auto-assign-public-ip", network.assign_public_ip() == pb::AssignPublicIp::Enabled);
    }
}
