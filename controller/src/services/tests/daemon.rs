//! Tests of the managed daemon operations over gRPC. Scheduling is tested in the model, and permissions in
//! `tests/api/clients/daemons.py`.

use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::capacity_providers_client::CapacityProvidersClient;
use berth_proto::ecs::v1::daemons_client::DaemonsClient;

use super::cases;
use super::controller::{Controller, SignedChannel, exception};

const DAEMON: &str = "arn:aws:ecs:us-east-1:000000000000:daemon/default/logs";

fn client(controller: &Controller) -> DaemonsClient<SignedChannel> {
    DaemonsClient::new(controller.signed())
}

fn text(text: &str) -> Option<String> {
    Some(text.to_owned())
}

/// Registers the next revision of the daemon task definition `logs`, and returns its ARN.
async fn register(controller: &Controller) -> Option<String> {
    let container = pb::DaemonContainerDefinition {
        name: text("main"),
        image: text("shipper"),
        memory: Some(64),
        ..Default::default()
    };
    let request = pb::RegisterDaemonTaskDefinitionRequest {
        family: text("logs"),
        container_definitions: vec![container],
        ..Default::default()
    };
    client(controller)
        .register_daemon_task_definition(request)
        .await
        .unwrap()
        .into_inner()
        .daemon_task_definition_arn
}

/// Creates the daemon `logs` on the capacity provider `pool`.
async fn create(controller: &Controller) -> pb::CreateDaemonResponse {
    let mut providers = CapacityProvidersClient::new(controller.signed());
    let group = pb::AutoScalingGroupProvider {
        auto_scaling_group_arn: text(
            "arn:aws:autoscaling:us-east-1:000000000000:autoScalingGroup:x:autoScalingGroupName/x",
        ),
        ..Default::default()
    };
    let request = pb::CreateCapacityProviderRequest {
        name: text("pool"),
        auto_scaling_group_provider: Some(group),
        ..Default::default()
    };
    providers.create_capacity_provider(request).await.unwrap();
    let request = pb::PutClusterCapacityProvidersRequest {
        cluster: text("default"),
        capacity_providers: vec!["pool".into()],
        ..Default::default()
    };
    providers.put_cluster_capacity_providers(request).await.unwrap();
    let request = pb::CreateDaemonRequest {
        daemon_name: text("logs"),
        daemon_task_definition_arn: register(controller).await,
        capacity_provider_arns: vec!["pool".into()],
        ..Default::default()
    };
    client(controller).create_daemon(request).await.unwrap().into_inner()
}

async fn describe(controller: &Controller) -> pb::DaemonDetail {
    let request = pb::DescribeDaemonRequest { daemon_arn: text(DAEMON) };
    client(controller).describe_daemon(request).await.unwrap().into_inner().daemon.unwrap()
}

cases!(
    "ecs",
    (RegisterDaemonTaskDefinition, Succeeded, revisions_count_up, async |controller| {
        register(&controller).await;
        assert!(register(&controller).await.unwrap().ends_with(":daemon-task-definition/logs:2"));
    }),
    (RegisterDaemonTaskDefinition, Rejected, a_definition_needs_a_container, async |controller| {
        let request = pb::RegisterDaemonTaskDefinitionRequest { family: text("logs"), ..Default::default() };
        assert_eq!(
            exception(client(&controller).register_daemon_task_definition(request).await),
            "ClientException"
        );
    }),
    (DescribeDaemonTaskDefinition, Succeeded, a_family_means_its_latest_revision, async |controller| {
        register(&controller).await;
        register(&controller).await;
        let request = pb::DescribeDaemonTaskDefinitionRequest { daemon_task_definition: text("logs") };
        let response = client(&controller).describe_daemon_task_definition(request).await.unwrap();
        let found = response.into_inner().daemon_task_definition.unwrap();
        assert_eq!(
            (found.family(), found.revision(), found.pid_mode()),
            ("logs", 2, pb::DaemonPidMode::None)
        );
    }),
    (DescribeDaemonTaskDefinition, Rejected, an_unknown_family_is_not_described, async |controller| {
        let request = pb::DescribeDaemonTaskDefinitionRequest { daemon_task_definition: text("logs") };
        assert_eq!(
            exception(client(&controller).describe_daemon_task_definition(request).await),
            "ClientException"
        );
    }),
    (DeleteDaemonTaskDefinition, Succeeded, deleting_returns_the_arn, async |controller| {
        let arn = register(&controller).await;
        let request = pb::DeleteDaemonTaskDefinitionRequest { daemon_task_definition: text("logs:1") };
        let response = client(&controller).delete_daemon_task_definition(request).await.unwrap();
        assert_eq!(response.into_inner().daemon_task_definition_arn, arn);
    }),
    (DeleteDaemonTaskDefinition, Rejected, deleting_needs_a_revision, async |controller| {
        let request = pb::DeleteDaemonTaskDefinitionRequest { daemon_task_definition: text("logs") };
        assert_eq!(
            exception(client(&controller).delete_daemon_task_definition(request).await),
            "ClientException"
        );
    }),
    (ListDaemonTaskDefinitions, Succeeded, definitions_are_listed, async |controller| {
        let arn = register(&controller).await;
        let request = pb::ListDaemonTaskDefinitionsRequest::default();
        let response = client(&controller).list_daemon_task_definitions(request).await.unwrap();
        assert_eq!(response.into_inner().daemon_task_definitions[0].arn, arn);
    }),
    (ListDaemonTaskDefinitions, Rejected, a_token_must_be_valid, async |controller| {
        let request =
            pb::ListDaemonTaskDefinitionsRequest { next_token: text("nonsense"), ..Default::default() };
        let response = client(&controller).list_daemon_task_definitions(request).await;
        assert_eq!(exception(response), "InvalidParameterException");
    }),
    (CreateDaemon, Succeeded, a_new_daemon_is_active, async |controller| {
        let created = create(&controller).await;
        assert_eq!((created.daemon_arn(), created.status()), (DAEMON, pb::DaemonStatus::Active));
    }),
    (CreateDaemon, Rejected, a_daemon_needs_a_definition, async |controller| {
        let request = pb::CreateDaemonRequest { daemon_name: text("logs"), ..Default::default() };
        assert_eq!(exception(client(&controller).create_daemon(request).await), "InvalidParameterException");
    }),
    (DescribeDaemon, Succeeded, a_provider_without_hosts_is_shown, async |controller| {
        create(&controller).await;
        let providers = describe(&controller).await.current_revisions.remove(0).capacity_providers;
        assert!(
            providers[0].arn().ends_with(":capacity-provider/pool") && providers[0].running_count == Some(0)
        );
    }),
    (DescribeDaemon, Rejected, an_unknown_daemon_is_not_described, async |controller| {
        let request = pb::DescribeDaemonRequest { daemon_arn: text(DAEMON) };
        assert_eq!(exception(client(&controller).describe_daemon(request).await), "DaemonNotFoundException");
    }),
    (UpdateDaemon, Succeeded, every_update_starts_a_deployment, async |controller| {
        let created = create(&controller).await;
        let request = pb::UpdateDaemonRequest {
            daemon_arn: text(DAEMON),
            daemon_task_definition_arn: text("logs:1"),
            capacity_provider_arns: vec!["pool".into()],
            ..Default::default()
        };
        let updated = client(&controller).update_daemon(request).await.unwrap().into_inner();
        assert_ne!(updated.deployment_arn, created.deployment_arn);
    }),
    (UpdateDaemon, Rejected, an_unknown_daemon_is_not_updated, async |controller| {
        let request = pb::UpdateDaemonRequest { daemon_arn: text(DAEMON), ..Default::default() };
        assert_eq!(exception(client(&controller).update_daemon(request).await), "DaemonNotFoundException");
    }),
    (DeleteDaemon, Succeeded, deletion_is_in_progress, async |controller| {
        let request = pb::DeleteDaemonRequest { daemon_arn: create(&controller).await.daemon_arn };
        let deleted = client(&controller).delete_daemon(request).await.unwrap().into_inner();
        assert_eq!(deleted.status(), pb::DaemonStatus::DeleteInProgress);
    }),
    (DeleteDaemon, Rejected, an_unknown_daemon_is_not_deleted, async |controller| {
        let request = pb::DeleteDaemonRequest { daemon_arn: text(DAEMON) };
        assert_eq!(exception(client(&controller).delete_daemon(request).await), "DaemonNotFoundException");
    }),
    (ListDaemons, Succeeded, daemons_are_listed, async |controller| {
        create(&controller).await;
        let response = client(&controller).list_daemons(pb::ListDaemonsRequest::default()).await.unwrap();
        assert_eq!(response.into_inner().daemon_summaries_list[0].daemon_arn(), DAEMON);
    }),
    (ListDaemons, Rejected, the_cluster_must_exist, async |controller| {
        let request = pb::ListDaemonsRequest { cluster_arn: text("nowhere"), ..Default::default() };
        assert_eq!(exception(client(&controller).list_daemons(request).await), "ClusterNotFoundException");
    }),
    (DescribeDaemonDeployments, Succeeded, an_unknown_deployment_is_a_failure, async |controller| {
        let daemon_deployment_arns = vec![create(&controller).await.deployment_arn.unwrap(), "x".into()];
        let request = pb::DescribeDaemonDeploymentsRequest { daemon_deployment_arns };
        let response = client(&controller).describe_daemon_deployments(request).await.unwrap().into_inner();
        assert_eq!((response.daemon_deployments.len(), response.failures[0].reason()), (1, "MISSING"));
    }),
    (DescribeDaemonDeployments, Rejected, a_deployment_must_be_named, async |controller| {
        let response = client(&controller)
            .describe_daemon_deployments(pb::DescribeDaemonDeploymentsRequest::default())
            .await;
        assert_eq!(exception(response), "InvalidParameterException");
    }),
    (ListDaemonDeployments, Succeeded, the_first_deployment_is_listed, async |controller| {
        let created = create(&controller).await;
        let request = pb::ListDaemonDeploymentsRequest { daemon_arn: text(DAEMON), ..Default::default() };
        let response = client(&controller).list_daemon_deployments(request).await.unwrap().into_inner();
        assert_eq!(response.daemon_deployments[0].daemon_deployment_arn, created.deployment_arn);
    }),
    (ListDaemonDeployments, Rejected, an_unknown_daemon_has_no_deployments, async |controller| {
        let request = pb::ListDaemonDeploymentsRequest { daemon_arn: text(DAEMON), ..Default::default() };
        assert_eq!(
            exception(client(&controller).list_daemon_deployments(request).await),
            "InvalidParameterException"
        );
    }),
    (DescribeDaemonRevisions, Succeeded, a_revision_is_critical_by_default, async |controller| {
        create(&controller).await;
        let daemon_revision_arns = vec![describe(&controller).await.current_revisions[0].arn().to_owned()];
        let request = pb::DescribeDaemonRevisionsRequest { daemon_revision_arns };
        let response = client(&controller).describe_daemon_revisions(request).await.unwrap().into_inner();
        assert_eq!(response.daemon_revisions[0].critical, Some(true));
    }),
    (DescribeDaemonRevisions, Rejected, a_revision_must_be_named, async |controller| {
        let response = client(&controller)
            .describe_daemon_revisions(pb::DescribeDaemonRevisionsRequest::default())
            .await;
        assert_eq!(exception(response), "InvalidParameterException");
    }),
);
