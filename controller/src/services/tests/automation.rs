//! Tests the calls that programs use in place of several. `tests/api/library.rs` has their permissions, and running watches.

use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::service_setup_client::ServiceSetupClient;
use berth_proto::admin::v1::watches_client::WatchesClient;
use berth_proto::ecs::v1 as ecs;
use berth_proto::ecs::v1::task_definitions_client::TaskDefinitionsClient;
use berth_proto::elb::v2 as elb;
use berth_proto::rpc::client::Transport;
use berth_state::command::Command;
use berth_types::ecs::command::{Taggable, Tagging};
use berth_types::ecs::service::TRANSACTION_LEVEL;
use futures::TryStreamExt as _;

use super::cases;
use super::controller::exception;
use super::fixture::{deployment_of, web_definition};
use super::service::rival_update;

fn expose(port: i32) -> pb::ExposeServiceRequest {
    let ports = vec![pb::ExposedPort { container_port: 8080, port, ..Default::default() }];
    pb::ExposeServiceRequest { service: "web".to_owned(), ports, ..Default::default() }
}

fn create(port: i32, count: i32) -> pb::ExposeServiceRequest {
    let create = ecs::CreateServiceRequest {
        task_definition: Some("web".to_owned()),
        desired_count: Some(count),
        ..Default::default()
    };
    pb::ExposeServiceRequest { create: Some(create), ..expose(port) }
}

fn configure(unset: &str) -> pb::ConfigureServiceRequest {
    let secret_values = vec![pb::SecretValue { name: "KEY".to_owned(), value: "open".to_owned() }];
    let changes =
        pb::ConfigurationChanges { secret_values, unset: vec![unset.to_owned()], ..Default::default() };
    pb::ConfigureServiceRequest { service: "web".to_owned(), changes: Some(changes), ..Default::default() }
}

/// Creates the service `web`, on port 80.
async fn start<T: Transport + Clone>(channel: T) -> ServiceSetupClient<T> {
    let mut definition = web_definition();
    definition.container_definitions[0].port_mappings =
        vec![ecs::PortMapping { container_port: Some(8080), ..Default::default() }];
    TaskDefinitionsClient::new(channel.clone()).register_task_definition(definition).await.unwrap();
    let mut client = ServiceSetupClient::new(channel);
    client.expose_service(create(80, 1)).await.unwrap();
    client
}

cases!(
    "admin",
    (ExposeService, Succeeded, ports_are_added_once_and_removed_only_by_prune, async |controller| {
        let mut client = Box::pin(start(controller.signed())).await;
        for (port, prune, opened, attached) in
            [(80, false, 0, 1), (81, false, 1, 2), (80, false, 0, 2), (81, true, 0, 1)]
        {
            let response = client
                .expose_service(pb::ExposeServiceRequest { prune, ..expose(port) })
                .await
                .unwrap()
                .into_inner();
            assert_eq!(
                (response.opened.len(), response.service.unwrap().load_balancers.len()),
                (opened, attached),
                "{port}"
            );
        }
    }),
    (ExposeService, Succeeded, prune_keeps_a_load_balancer_with_a_chosen_name, async |controller| {
        let (mut client, mut named) = (Box::pin(start(controller.signed())).await, expose(81));
        named.ports[0].name = "shared".to_owned();
        client.expose_service(named).await.unwrap();
        client
            .expose_service(pb::ExposeServiceRequest { prune: true, ports: Vec::new(), ..expose(0) })
            .await
            .unwrap();
        let mut balancers = elb::load_balancers_client::LoadBalancersClient::new(controller.signed());
        let left = balancers
            .describe_load_balancers(elb::DescribeLoadBalancersRequest::default())
            .await
            .unwrap()
            .into_inner();
        assert_eq!(Vec::from_iter(left.load_balancers.iter().map(|it| it.load_balancer_name())), ["shared"]);
    }),
    (ExposeService, Rejected, a_rejected_last_step_or_a_taken_name_changes_nothing, async |controller| {
        let mut client = Box::pin(start(controller.signed())).await;
        let (before, mut taken) = (controller.view().revision(), create(81, 1));
        taken.ports[0].name = "web-80".to_owned();
        for request in [create(81, -1), taken, expose(81)] {
            let request = pb::ExposeServiceRequest { service: "other".to_owned(), ..request };
            assert_eq!(exception(client.expose_service(request).await), "InvalidParameterException");
        }
        assert_eq!(controller.view().revision(), before);
    }),
    (DescribeExposedPorts, Succeeded, other_ports_are_not_current, async |controller| {
        let mut client = Box::pin(start(controller.signed())).await;
        for port in [80, 81] {
            let pb::ExposeServiceRequest { cluster, service, ports, .. } = expose(port);
            let found = client
                .describe_exposed_ports(pb::DescribeExposedPortsRequest { cluster, service, ports })
                .await
                .unwrap()
                .into_inner();
            assert!(found.is_current == (port == 80) && found.addresses[0].ends_with(":80"), "{found:?}");
        }
    }),
    (DescribeExposedPorts, Rejected, a_protocol_must_be_known, async |controller| {
        let pb::ExposeServiceRequest { cluster, service, mut ports, .. } = expose(80);
        ports[0].protocol = "tcp".to_owned();
        let request = pb::DescribeExposedPortsRequest { cluster, service, ports };
        assert_eq!(
            exception(ServiceSetupClient::new(controller.signed()).describe_exposed_ports(request).await),
            "InvalidParameterException"
        );
    }),
    (ConfigureService, Succeeded, a_repeated_change_makes_one_revision, async |controller| {
        let mut client = Box::pin(start(controller.signed())).await;
        for _ in 0..2 {
            let response = client.configure_service(configure("OLD")).await.unwrap().into_inner();
            assert!(response.service.unwrap().task_definition().ends_with("web:2"));
            assert!(response.container.unwrap().secrets[0].value_from().contains(":secret:default/web/KEY"));
        }
    }),
    (
        ConfigureService,
        Succeeded,
        a_change_is_one_entry_and_begins_again_after_a_conflict,
        async |controller| {
            let mut client = Box::pin(start(controller.signed())).await;
            for (level, revision) in [(TRANSACTION_LEVEL - 1, "web:2"), (TRANSACTION_LEVEL, "web:3")] {
                controller.consensus.apply(Command::RaiseLevel(level)).unwrap();
                controller.consensus.limit_level(level);
                let (before, generation) =
                    (controller.view().revision(), controller.service_named("web").generation);
                controller.consensus.inject_races([vec![rival_update(&controller, "web", generation)]]);
                let mut request = configure("OLD");
                request.changes.as_mut().unwrap().secret_values[0].value = level.to_string();
                let service = client.configure_service(request).await.unwrap().into_inner().service.unwrap();
                assert_eq!(
                    controller.view().revision(),
                    before + 3,
                    "the rival, the conflict and the change"
                );
                assert!(service.task_definition().ends_with(revision) && service.desired_count() == 9);
                assert_eq!(deployment_of(&service), controller.service_named("web").deployments[0].id);
            }
        }
    ),
    (
        ExposeService,
        Succeeded,
        a_tag_conflicts_even_with_steps_that_only_read_the_service,
        async |controller| {
            let mut client = Box::pin(start(controller.signed())).await;
            controller.consensus.apply(Command::RaiseLevel(TRANSACTION_LEVEL)).unwrap();
            let (before, resource) = (
                controller.view().revision(),
                Taggable::Service(controller.service_named("web").key.clone()),
            );
            let tagging = Tagging { resource, put: Vec::new(), remove: vec!["team".to_owned()] };
            controller.consensus.inject_races([vec![Command::TagResource(tagging)]]);
            client
                .expose_service(pb::ExposeServiceRequest { prepare_only: true, ..expose(81) })
                .await
                .unwrap();
            assert_eq!(controller.view().revision(), before + 3);
        }
    ),
    (ConfigureService, Rejected, a_rejected_change_stores_no_secret, async |controller| {
        let mut client = Box::pin(start(controller.signed())).await;
        let (before, mut missing) = (controller.view().revision(), configure("OLD"));
        missing.changes.as_mut().unwrap().secrets =
            vec![ecs::Secret { name: Some("LAST".to_owned()), value_from: Some("missing".to_owned()) }];
        assert_eq!(exception(client.configure_service(missing).await), "ResourceNotFoundException");
        assert_eq!(exception(client.configure_service(configure("KEY")).await), "InvalidSettingsException");
        assert_eq!(controller.view().revision(), before);
    }),
    (WatchResources, Succeeded, a_list_ends_with_its_revision, async |controller| {
        Box::pin(start(controller.signed())).await;
        let request = pb::WatchResourcesRequest {
            kinds: vec![pb::ResourceKind::Service.into()],
            list_only: true,
            ..Default::default()
        };
        let parts =
            WatchesClient::new(controller.signed()).watch_resources(request).await.unwrap().into_inner();
        let [first, last] = &parts.try_collect::<Vec<_>>().await.unwrap()[..] else {
            panic!("expected two responses")
        };
        assert!(first.events[0].id.ends_with("service/default/web") && first.cursor.is_none());
        assert_eq!(last.cursor.unwrap().revision, controller.view().revision());
    }),
    (WatchResources, Rejected, a_cursor_of_another_history_has_expired, async |controller| {
        let revision = controller.view().revision();
        for cursor in
            [pb::WatchCursor { revision, epoch: 1 }, pb::WatchCursor { revision: revision + 1, epoch: 0 }]
        {
            let request = pb::WatchResourcesRequest { cursor: Some(cursor), ..Default::default() };
            assert_eq!(
                exception(WatchesClient::new(controller.signed()).watch_resources(request).await),
                "CursorExpiredException"
            );
        }
    }),
);
