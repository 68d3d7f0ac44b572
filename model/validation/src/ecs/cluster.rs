//! Validates requests for ECS clusters.

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::cluster::check_empty;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::ClusterName;
use berth_types::core::limits::NAMES_PER_DESCRIBE;
use berth_types::core::wire::Wire;
use berth_types::core::{enums, page, tag};
use berth_types::ecs::cluster::{Cluster, ClusterStatus, SANDBOX};
use berth_types::ecs::limits::CLUSTERS;

use super::service::connect::{self, atomic_command};
use super::{account_setting, capacity_provider};
use crate::{Accepted, Admission, DescribeResult, ListResult, unsupported};

/// Validates CreateCluster. If an ACTIVE cluster with that name exists, the response returns it unchanged.
pub fn create(
    request: &pb::CreateClusterRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<ClusterName> {
    let name = name::new_cluster(request.cluster_name.as_deref())?;
    let tags = tag::parse(&request.tags)?;
    let given = request.service_connect_defaults.as_ref();
    let (defaults, made) = default_namespace(given, view, admission)?;
    let given = (&*request.capacity_providers, &*request.default_capacity_provider_strategy);
    let (capacity_providers, default_capacity_provider_strategy) =
        capacity_provider::cluster_providers(&name, given, view)?;
    let spec = pb::Cluster {
        tags: tag::render(&tags),
        default_capacity_provider_strategy,
        capacity_providers,
        settings: settings_of_new(&request.settings, view, admission)?,
        configuration: configuration(request.configuration.as_ref(), admission)?,
        service_connect_defaults: defaults,
        ..pb::Cluster::default()
    };
    if view.cluster(&name).is_none() && view.clusters().count() >= CLUSTERS {
        let message = format!("At most {CLUSTERS} clusters are allowed. Delete one first.");
        return Err(ApiError::new(Exception::LimitExceeded, message));
    }
    let cluster = Cluster {
        name: name.clone(),
        status: ClusterStatus::Active,
        created_at: admission.now,
        spec: Wire::new(spec),
    };
    Ok((name, atomic_command(made.into_iter().collect(), Command::CreateCluster(cluster))))
}

/// Validates UpdateCluster. Omitted fields keep their values.
pub fn update(
    request: &pb::UpdateClusterRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<ClusterName> {
    let mut cluster = required(request.cluster.as_deref(), view)?.clone();
    let mut spec = cluster.spec.to_owned_message();
    if !request.settings.is_empty() {
        spec.settings = settings(&request.settings)?;
    }
    if request.configuration.is_some() {
        spec.configuration = configuration(request.configuration.as_ref(), admission)?;
    }
    let given = request.service_connect_defaults.as_ref();
    let (defaults, made) = default_namespace(given, view, admission)?;
    if given.is_some() {
        spec.service_connect_defaults = defaults;
    }
    cluster.spec = Wire::new(spec);
    Ok((cluster.name.clone(), atomic_command(made.into_iter().collect(), Command::UpdateCluster(cluster))))
}

/// Validates UpdateClusterSettings. Omitted settings keep their values.
pub fn update_settings(request: &pb::UpdateClusterSettingsRequest, view: &State) -> Accepted<ClusterName> {
    let mut cluster = required(request.cluster.as_deref(), view)?.clone();
    if request.settings.is_empty() {
        return Err(ApiError::invalid("settings can not be empty."));
    }
    let mut spec = cluster.spec.to_owned_message();
    spec.settings = settings(&[spec.settings, request.settings.clone()].concat())?;
    cluster.spec = Wire::new(spec);
    Ok((cluster.name.clone(), Command::UpdateCluster(cluster)))
}

/// Validates DeleteCluster.
pub fn delete(request: &pb::DeleteClusterRequest, view: &State) -> Accepted<ClusterName> {
    let cluster = required(request.cluster.as_deref(), view)?;
    let name = cluster.name.clone();
    check_empty(view, &name)?;
    // The volumes of a deleted cluster can be neither listed nor released, so such a machine would stay for good.
    for volume in view.volumes_in(&name) {
        if let Some(machine) =
            view.asg().machines().find(|it| berth_state::autoscaling::view::holds(view, it, volume))
        {
            return Err(ApiError::client(format!(
                "The Cluster cannot be deleted while machine {} has its persistent volume {}. Release the volume first.",
                machine.id, volume.name
            )));
        }
    }
    let release = capacity_provider::release(cluster).into_iter().collect();
    Ok((name.clone(), atomic_command(release, Command::DeleteCluster(name))))
}

/// Serves DescribeClusters. `include` is only validated here, with [`berth_types::core::enums::members`], and takes effect
/// when the response is rendered.
pub fn describe<'a>(request: &pb::DescribeClustersRequest, view: &'a State) -> DescribeResult<'a, Cluster> {
    enums::members::<pb::ClusterField>("include", &request.include)?;
    if request.clusters.len() > NAMES_PER_DESCRIBE {
        let message = format!("Clusters cannot have more than {NAMES_PER_DESCRIBE} elements.");
        return Err(ApiError::invalid(message));
    }
    let names = match request.clusters.as_slice() {
        [] => vec![name::cluster(None, view)?],
        given => {
            given.iter().map(|reference| name::cluster(Some(reference), view)).collect::<Result<_, _>>()?
        }
    };
    let (mut found, mut failures) = (Vec::new(), Vec::new());
    for name in names {
        match view.cluster(&name) {
            Some(cluster) => found.push(cluster),
            None => failures.push(crate::failure(view.scope().cluster(&name), "MISSING", None)),
        }
    }
    Ok((found, failures))
}

/// Serves ListClusters, which returns only ACTIVE clusters.
pub fn list(request: &pb::ListClustersRequest, view: &State) -> ListResult<ClusterName> {
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, page::DEFAULT_RESULTS)?;
    let clusters = view.clusters_after(bounds.after_name());
    let active = clusters.filter(|cluster| cluster.status == ClusterStatus::Active);
    Ok(bounds.take(active.map(|cluster| cluster.name.clone()), ClusterName::to_string))
}

/// Finds the active cluster for an operation that requires a cluster name and does not fall back to the `default`
/// cluster.
fn required<'a>(reference: Option<&str>, view: &'a State) -> Result<&'a Cluster, ApiError> {
    match reference.filter(|text| !text.is_empty()) {
        Some(reference) => name::active_cluster(Some(reference), view),
        None => Err(ApiError::invalid("Cluster can not be blank.")),
    }
}

/// Returns the settings of a new cluster. If `containerInsights` is omitted, it takes its value from the caller's
/// account settings.
fn settings_of_new(
    given: &[pb::ClusterSetting],
    view: &State,
    admission: &Admission,
) -> Result<Vec<pb::ClusterSetting>, ApiError> {
    let insights = pb::SettingName::ContainerInsights;
    let value = account_setting::effective_value(insights, &admission.principal, view);
    let default = pb::ClusterSetting {
        name: Some(pb::ClusterSettingName::ContainerInsights.into()),
        value: value.map(str::to_owned),
    };
    settings(&[vec![default], given.to_vec()].concat())
}

/// Validates cluster settings and removes duplicates. The last value given for a setting wins.
fn settings(settings: &[pb::ClusterSetting]) -> Result<Vec<pb::ClusterSetting>, ApiError> {
    let mut kept: Vec<pb::ClusterSetting> = Vec::new();
    for setting in settings {
        let name = enums::member::<pb::ClusterSettingName>("settings.name", setting.name)?;
        let (known, message): (&[&str], _) = match name {
            Some(pb::ClusterSettingName::Isolation) => {
                (&["shared", SANDBOX], "The setting berth.isolation must be shared or sandbox.")
            }
            _ => (
                &["enhanced", "enabled", "disabled"],
                "The setting containerInsights must be enhanced, enabled or disabled.",
            ),
        };
        if name.is_none() || !known.contains(&setting.value()) {
            return Err(ApiError::invalid(message));
        }
        kept.retain(|other| other.name != setting.name);
        kept.push(setting.clone());
    }
    Ok(kept)
}

fn configuration(
    configuration: Option<&pb::ClusterConfiguration>,
    admission: &Admission,
) -> Result<Option<pb::ClusterConfiguration>, ApiError> {
    let Some(given) = configuration else { return Ok(None) };
    let storage = given.managed_storage_configuration.as_ref();
    if storage.is_some_and(|it| {
        !it.kms_key_id().is_empty() || !it.fargate_ephemeral_storage_kms_key_id().is_empty()
    }) {
        admission.installation.allow_hardening(unsupported("managedStorageConfiguration"))?;
    }
    let Some(execute) = &given.execute_command_configuration else { return Ok(Some(given.clone())) };
    let logging = enums::member::<pb::ExecuteCommandLogging>("logging", execute.logging)?;
    let log = execute.log_configuration.as_ref();
    let target = log
        .is_some_and(|log| !log.cloud_watch_log_group_name().is_empty() || !log.s3_bucket_name().is_empty());
    match logging {
        Some(pb::ExecuteCommandLogging::Override) if !target => Err(ApiError::invalid(
            "A CloudWatch log group name or S3 bucket name must be specified when overriding the default log \
             configuration.",
        )),
        Some(pb::ExecuteCommandLogging::Override) => {
            check_exec_options_supported(execute, admission).map(|()| Some(given.clone()))
        }
        _ if log.is_some() => {
            Err(ApiError::invalid("You must set logging to 'OVERRIDE' when you supply a log configuration."))
        }
        _ => check_exec_options_supported(execute, admission).map(|()| Some(given.clone())),
    }
}

/// Rejects the KMS and S3 options of an exec configuration. Session output can only be stored in log groups.
fn check_exec_options_supported(
    execute: &pb::ExecuteCommandConfiguration,
    admission: &Admission,
) -> Result<(), ApiError> {
    let log = execute.log_configuration.as_ref();
    let rejection = |why: &str| {
        ApiError::new(Exception::UnsupportedFeature, format!("executeCommandConfiguration.{why}."))
    };
    if !execute.kms_key_id().is_empty() {
        let why = "kmsKeyId: AWS KMS is not supported; sessions are encrypted with TLS";
        admission.installation.allow_hardening(rejection(why))?;
    }
    if log.is_some_and(|log| !log.s3_bucket_name().is_empty()) {
        return Err(rejection(
            "logConfiguration.s3BucketName: Amazon S3 is not supported; use cloudWatchLogGroupName",
        ));
    }
    if log.is_some_and(pb::ExecuteCommandLogConfiguration::cloud_watch_encryption_enabled) {
        let why = "logConfiguration.cloudWatchEncryptionEnabled: encrypting log groups with AWS KMS is not supported";
        admission.installation.allow_hardening(rejection(why))?;
    }
    Ok(())
}

/// Resolves the cluster's default Service Connect namespace, for services that do not specify one. Also returns a
/// command that creates the namespace if it does not exist. An empty name means no default.
fn default_namespace(
    given: Option<&pb::ClusterServiceConnectDefaultsRequest>,
    view: &State,
    admission: &mut Admission,
) -> Result<(Option<pb::ClusterServiceConnectDefaults>, Option<Command>), ApiError> {
    let Some(named) = given.map(|given| given.namespace()).filter(|name| !name.is_empty()) else {
        return Ok((None, None));
    };
    let shown = |arn: String| Some(pb::ClusterServiceConnectDefaults { namespace: Some(arn) });
    if let Ok(known) = connect::find_namespace(named, view) {
        return Ok((shown(known.arn(view.scope())), None));
    }
    let (namespace, command) = crate::servicediscovery::build_http(named, view, admission)?;
    Ok((shown(namespace.arn(view.scope())), Some(command)))
}
