//! Validates requests for ECS capacity providers.
//!
//! A provider's Auto Scaling group need not exist. In that case the provider has only hosts that were added manually.

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::capacity_provider::{
    available_in, check_group_is_free, group_name, group_of, listed_by, lists, owned_by, settings, usage_in,
};
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::autoscaling::Drivers;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::ClusterName;
use berth_types::core::limits::NAMES_PER_DESCRIBE;
use berth_types::core::page::{self, Order};
use berth_types::core::wire::Wire;
use berth_types::core::{enums, tag};
use berth_types::ecs::capacity_provider::{BUILT_IN, CapacityProvider};
use berth_types::ecs::cluster::Cluster;
use berth_types::ecs::limits::CAPACITY_PROVIDERS;

use crate::{Accepted, Admission, failure};

mod managed;
mod requirements;
pub(super) mod strategy;

/// The name prefixes that AWS reserves. Source: ECS API, `CreateCapacityProvider.name`.
const RESERVED: [&str; 3] = ["aws", "ecs", "fargate"];

/// The page size. Source: ECS API, `DescribeCapacityProviders.maxResults`.
const PAGE: usize = 10;

/// The result of DescribeCapacityProviders.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribeResult {
    /// The names of the capacity providers that were found, which may include built-in providers.
    pub page: page::Page<String>,
    /// A failure for each requested capacity provider that does not exist.
    pub failures: Vec<pb::Failure>,
}

/// Validates CreateCapacityProvider.
pub fn create(
    request: &pb::CreateCapacityProviderRequest,
    view: &State,
    drivers: &Drivers,
    admission: &mut Admission,
) -> Accepted<String> {
    let wanted = request.name();
    if !name::is_name(wanted) {
        return Err(ApiError::client(
            "The specified capacity provider name is invalid. Up to 255 letters, numbers, underscores and hyphens are allowed.",
        ));
    }
    let lower = wanted.to_ascii_lowercase();
    if RESERVED.iter().any(|reserved| lower.starts_with(reserved)) {
        let text = "The specified capacity provider name is invalid. The name cannot be prefixed with 'aws', 'ecs' \
                    or 'fargate'.";
        return Err(ApiError::client(text));
    }
    if view.capacity_provider(wanted).is_some() {
        let text = "The specified capacity provider already exists. To change the configuration of an existing \
                    capacity provider, update the capacity provider.";
        return Err(ApiError::client(text));
    }
    if view.capacity_providers().count() >= CAPACITY_PROVIDERS {
        let text = format!("At most {CAPACITY_PROVIDERS} capacity providers are allowed. Delete one first.");
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    let cluster = named_cluster(request.cluster.as_deref(), view)?;
    let mut spec =
        pb::CapacityProvider { tags: tag::render(&tag::parse(&request.tags)?), ..Default::default() };
    match (&request.auto_scaling_group_provider, &request.managed_instances_provider) {
        (Some(_), Some(_)) => {
            return Err(ApiError::invalid(
                "Specify either autoScalingGroupProvider or managedInstancesProvider.",
            ));
        }
        (None, None) => return Err(ApiError::invalid("autoScalingGroupProvider can not be blank.")),
        (Some(group), None) if group.auto_scaling_group_arn().is_empty() => {
            return Err(ApiError::invalid("autoScalingGroupArn can not be blank."));
        }
        (Some(group), None) => spec.auto_scaling_group_provider = Some(with_defaults(group.clone())?),
        (None, Some(_)) if cluster.is_none() => {
            return Err(ApiError::invalid("A capacity provider for managed instances needs a cluster."));
        }
        (None, Some(managed)) => spec.managed_instances_provider = Some(managed::created(managed)?),
    }
    let provider = CapacityProvider {
        name: wanted.to_owned(),
        cluster: cluster
            .filter(|_| spec.managed_instances_provider.is_some())
            .map(|cluster| cluster.name.clone()),
        created_at: admission.now,
        spec: Wire::new(spec),
    };
    check_group_is_free(view, &provider)?;
    put(provider, view, drivers, admission)
}

/// Validates UpdateCapacityProvider. Omitted fields keep their values.
pub fn update(
    request: &pb::UpdateCapacityProviderRequest,
    view: &State,
    drivers: &Drivers,
    admission: &mut Admission,
) -> Accepted<String> {
    let cluster = named_cluster(request.cluster.as_deref(), view)?;
    let mut provider = find_user_created(request.name(), cluster, view)?.clone();
    let mut spec = provider.spec.to_owned_message();
    let given = (&request.auto_scaling_group_provider, &request.managed_instances_provider);
    match (spec.managed_instances_provider.take(), given) {
        (None, (Some(update), None)) => {
            let group = spec.auto_scaling_group_provider.take().unwrap_or_default();
            spec.auto_scaling_group_provider = Some(with_defaults(updated(group, update))?);
        }
        (Some(old), (None, Some(update))) => {
            spec.managed_instances_provider = Some(managed::updated(old, update)?)
        }
        (None, (None, None)) => return Err(ApiError::invalid("autoScalingGroupProvider can not be blank.")),
        (None, (_, Some(_))) => {
            return Err(ApiError::invalid(
                "The capacity provider can only be updated with autoScalingGroupProvider.",
            ));
        }
        (Some(_), _) => {
            return Err(ApiError::invalid(
                "The capacity provider can only be updated with managedInstancesProvider.",
            ));
        }
    }
    // Terraform polls DescribeCapacityProviders until it sees this update status.
    spec.update_status = Some(pb::CapacityProviderUpdateStatus::UpdateComplete.into());
    provider.spec = Wire::new(spec);
    put(provider, view, drivers, admission)
}

/// Validates DeleteCapacityProvider. The response contains the provider as it was before the deletion.
pub fn delete(
    request: &pb::DeleteCapacityProviderRequest,
    view: &State,
    admission: &Admission,
) -> Accepted<CapacityProvider> {
    let cluster = named_cluster(request.cluster.as_deref(), view)?;
    let provider = find_user_created(request.capacity_provider(), cluster, view)?;
    let name = &provider.name;
    let listing = view.clusters().find(|cluster| lists(cluster, name)).map(|cluster| &cluster.name);
    let user = listing.or(provider.cluster.as_ref()).and_then(|cluster| usage_in(view, cluster, name));
    let in_use = user.map(|user| format!(" It is in use by {user}."));
    if let Some(cluster) = listing {
        return Err(ApiError::invalid(format!(
            "The capacity provider cannot be deleted because it is associated with cluster: {cluster}. Remove the \
             capacity provider from the cluster and try again.{}",
            in_use.unwrap_or_default()
        )));
    }
    if let Some(in_use) = in_use {
        return Err(ApiError::invalid(format!("The capacity provider cannot be deleted.{in_use}")));
    }
    let delete = Command::DeleteCapacityProvider(name.clone());
    let command = match managed::delete_group(provider, view, admission.now)? {
        Some(group) => Command::Together(vec![delete, group]),
        None => delete,
    };
    Ok((provider.clone(), command))
}

fn put(
    provider: CapacityProvider,
    view: &State,
    drivers: &Drivers,
    admission: &mut Admission,
) -> Accepted<String> {
    let group = group_name(&provider).and_then(|name| view.asg().group(&name));
    if settings(&provider).protects_instances && group.is_some_and(|group| !group.protects_new_instances) {
        return Err(ApiError::client(
            "The managed termination protection setting for the capacity provider is invalid. To enable managed \
             termination protection for a capacity provider, the Auto Scaling group must have instance protection \
             from scale in enabled.",
        ));
    }
    let group =
        provider.is_managed_instances().then(|| managed::put_group(&provider, view, drivers, admission));
    let (name, put) = (provider.name.clone(), Command::PutCapacityProvider(Box::new(provider)));
    Ok(match group.transpose()? {
        Some(group) => (name, Command::Together(vec![put, group])),
        None => (name, put),
    })
}

fn updated(
    mut group: pb::AutoScalingGroupProvider,
    update: &pb::AutoScalingGroupProviderUpdate,
) -> pb::AutoScalingGroupProvider {
    if let Some(scaling) = &update.managed_scaling {
        let old = group.managed_scaling.unwrap_or_default();
        group.managed_scaling = Some(pb::ManagedScaling {
            status: scaling.status.or(old.status),
            target_capacity: scaling.target_capacity.or(old.target_capacity),
            minimum_scaling_step_size: scaling.minimum_scaling_step_size.or(old.minimum_scaling_step_size),
            maximum_scaling_step_size: scaling.maximum_scaling_step_size.or(old.maximum_scaling_step_size),
            instance_warmup_period: scaling.instance_warmup_period.or(old.instance_warmup_period),
        });
    }
    let protection = update.managed_termination_protection;
    group.managed_termination_protection = protection.or(group.managed_termination_protection);
    group.managed_draining = update.managed_draining.or(group.managed_draining);
    group
}

/// Serves DescribeCapacityProviders. If the request names no providers, returns all providers, or all that are
/// available in the given cluster.
pub fn describe(
    request: &pb::DescribeCapacityProvidersRequest,
    view: &State,
) -> Result<DescribeResult, ApiError> {
    let cluster = named_cluster(request.cluster.as_deref(), view)?;
    enums::members::<pb::CapacityProviderField>("include", &request.include)?;
    if request.max_results.is_some_and(|requested| !(1..=10).contains(&requested)) {
        let requested = request.max_results();
        return Err(ApiError::invalid(format!("maxResults must be between 1 and 10, is {requested}.")));
    }
    let named = &request.capacity_providers;
    if named.len() > NAMES_PER_DESCRIBE {
        let text = format!("capacityProviders cannot have more than {NAMES_PER_DESCRIBE} elements.");
        return Err(ApiError::invalid(text));
    }
    let mut failures = Vec::new();
    let mut found = Vec::new();
    for reference in named {
        let name = provider_name(reference, view)?;
        if BUILT_IN.contains(&name) || view.capacity_provider(name).is_some() {
            found.push(name.to_owned());
        } else {
            failures.push(failure(view.scope().capacity_provider(name), "MISSING", None));
        }
    }
    if named.is_empty() {
        let made = view.capacity_providers().map(|provider| provider.name.clone());
        let all = || BUILT_IN.map(str::to_owned).into_iter().chain(made).collect();
        found = cluster.map_or_else(all, |cluster| available_in(view, cluster));
    }
    found.dedup();
    let bounds =
        page::parse(request.next_token.as_deref(), request.max_results, PAGE.max(found.len().min(10)))?;
    Ok(DescribeResult { page: bounds.paginate(found, Order::Ascending, Clone::clone), failures })
}

/// Validates PutClusterCapacityProviders, which replaces both the cluster's providers and its default strategy.
pub fn put_cluster_providers(
    request: &pb::PutClusterCapacityProvidersRequest,
    view: &State,
) -> Accepted<ClusterName> {
    let reference = request.cluster.as_deref().filter(|text| !text.is_empty());
    let reference = reference.ok_or_else(|| ApiError::invalid("Cluster can not be blank."))?;
    let mut cluster = name::active_cluster(Some(reference), view)?.clone();
    let mut spec = cluster.spec.to_owned_message();
    let given = (&*request.capacity_providers, &*request.default_capacity_provider_strategy);
    (spec.capacity_providers, spec.default_capacity_provider_strategy) =
        cluster_providers(&cluster.name, given, view)?;
    for removed in
        cluster.spec.capacity_providers.iter().filter(|name| !spec.capacity_providers.contains(name))
    {
        if let Some(user) =
            usage_in(view, &cluster.name, removed).filter(|_| !BUILT_IN.contains(&removed.as_str()))
        {
            let text = format!("The capacity provider {removed} is in use by {user} and cannot be removed.");
            return Err(ApiError::new(Exception::ResourceInUse, text));
        }
    }
    cluster.spec = Wire::new(spec);
    Ok((cluster.name.clone(), Command::UpdateCluster(cluster)))
}

/// Validates and returns the capacity providers and default strategy to store with a cluster. The cluster's own managed
/// instances providers are implicit, so they are left out of the list.
pub(super) fn cluster_providers(
    cluster: &ClusterName,
    (references, default): (&[String], &[pb::CapacityProviderStrategyItem]),
    view: &State,
) -> Result<(Vec<String>, Vec<pb::CapacityProviderStrategyItem>), ApiError> {
    let mut names: Vec<String> = Vec::new();
    for reference in references {
        let name = provider_name(reference, view)?;
        if !BUILT_IN.contains(&name) {
            check_available(name, cluster, view)?;
        }
        if names.iter().any(|known| known == name) {
            let text = format!("The capacity provider {name} is specified more than once.");
            return Err(ApiError::invalid(text));
        }
        names.push(name.to_owned());
    }
    if names.len() > CAPACITY_PROVIDERS {
        let text = format!("A cluster can have at most {CAPACITY_PROVIDERS} capacity providers.");
        return Err(ApiError::invalid(text));
    }
    let owned: Vec<String> = owned_by(view, cluster).map(|provider| provider.name.clone()).collect();
    names.retain(|name| !owned.contains(name));
    let default = strategy::check_for_cluster(default, &[names.clone(), owned].concat(), view)?;
    Ok((names, default))
}

/// Returns the command, if one is needed, that detaches user-created capacity providers from a cluster, so that they
/// can be deleted after the cluster.
pub(super) fn release(cluster: &Cluster) -> Option<Command> {
    let mut spec = cluster.spec.to_owned_message();
    spec.capacity_providers.retain(|name| BUILT_IN.contains(&name.as_str()));
    spec.default_capacity_provider_strategy.retain(|item| BUILT_IN.contains(&item.capacity_provider()));
    (spec != *cluster.spec)
        .then(|| Command::UpdateCluster(Cluster { spec: Wire::new(spec), ..cluster.clone() }))
}

/// Checks that a capacity provider exists and does not belong to another cluster. The machines of its Auto Scaling
/// group can join only one cluster.
fn check_available(name: &str, cluster: &ClusterName, view: &State) -> Result<(), ApiError> {
    let provider = view.capacity_provider(name).ok_or_else(|| {
        ApiError::invalid(
            "The specified capacity provider was not found. Specify a valid name or ARN and try again.",
        )
    })?;
    let is_listed = view.active_cluster(cluster).is_some_and(|cluster| lists(cluster, name));
    let listing = listed_by(view, name).next().filter(|_| !is_listed && group_of(view, provider).is_some());
    let listing = listing.map(|other| &other.name);
    match provider.cluster.as_ref().or(listing).filter(|other| *other != cluster) {
        None => Ok(()),
        Some(other) => Err(ApiError::invalid(format!(
            "The capacity provider {name} is already associated with cluster: {other}."
        ))),
    }
}

fn named_cluster<'a>(reference: Option<&str>, view: &'a State) -> Result<Option<&'a Cluster>, ApiError> {
    reference.filter(|text| !text.is_empty()).map(|text| name::active_cluster(Some(text), view)).transpose()
}

/// Finds a user-created capacity provider by name or ARN. A provider that belongs to another cluster is reported as not
/// found.
fn find_user_created<'a>(
    reference: &str,
    cluster: Option<&Cluster>,
    view: &'a State,
) -> Result<&'a CapacityProvider, ApiError> {
    let name = provider_name(reference, view)?;
    if BUILT_IN.contains(&name) {
        let text = "The specified capacity provider is reserved and cannot be changed or deleted.";
        return Err(ApiError::invalid(text));
    }
    let is_there = |provider: &&CapacityProvider| {
        provider.cluster.as_ref().zip(cluster).is_none_or(|(owner, cluster)| *owner == cluster.name)
    };
    view.capacity_provider(name).filter(is_there).ok_or_else(|| {
        ApiError::invalid(
            "The specified capacity provider does not exist. Specify a valid name or ARN and try again.",
        )
    })
}

fn provider_name<'a>(reference: &'a str, view: &State) -> Result<&'a str, ApiError> {
    name::check_scope(reference, view)?;
    berth_types::core::arn::resource_part("capacity-provider", reference)
        .map_err(|_| ApiError::invalid(format!("Invalid capacity provider ARN: {reference}.")))
}

/// Validates an Auto Scaling group provider and fills in ECS's defaults. Source: ECS API, `ManagedScaling`.
fn with_defaults(mut group: pb::AutoScalingGroupProvider) -> Result<pb::AutoScalingGroupProvider, ApiError> {
    let scaling = group.managed_scaling.get_or_insert_default();
    enums::member::<pb::ManagedScalingStatus>("managedScaling.status", scaling.status)?;
    scaling.status.get_or_insert(pb::ManagedScalingStatus::Disabled as i32);
    let rows = [
        ("targetCapacity", &mut scaling.target_capacity, 1..=100, 100),
        ("minimumScalingStepSize", &mut scaling.minimum_scaling_step_size, 1..=10_000, 1),
        ("maximumScalingStepSize", &mut scaling.maximum_scaling_step_size, 1..=10_000, 10_000),
        ("instanceWarmupPeriod", &mut scaling.instance_warmup_period, 0..=10_000, 300),
    ];
    for (member, value, range, default) in rows {
        let value = value.get_or_insert(default);
        if !range.contains(value) {
            let (least, most) = (range.start(), range.end());
            return Err(ApiError::invalid(format!(
                "{member} must be between {least} and {most}, is {value}."
            )));
        }
    }
    let enabled = scaling.status() == pb::ManagedScalingStatus::Enabled;
    let protection = enums::member::<pb::ManagedTerminationProtection>(
        "managedTerminationProtection",
        group.managed_termination_protection,
    )?;
    if protection == Some(pb::ManagedTerminationProtection::Enabled) && !enabled {
        let text = "The managed termination protection setting for the capacity provider is invalid. To enable \
                    managed termination protection for a capacity provider, managed scaling must be enabled.";
        return Err(ApiError::invalid(text));
    }
    let protection = protection.unwrap_or(pb::ManagedTerminationProtection::Disabled);
    group.managed_termination_protection = Some(protection.into());
    let draining = enums::member::<pb::ManagedDraining>("managedDraining", group.managed_draining)?;
    group.managed_draining = Some(draining.unwrap_or(pb::ManagedDraining::Enabled).into());
    Ok(group)
}
