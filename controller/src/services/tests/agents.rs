//! Tests of the ECS operations that Amazon's container agent calls, and of ExecuteCommand.

use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::commands_client::CommandsClient;
use berth_proto::ecs::v1::state_changes_client::StateChangesClient;
use berth_state::command::Command;
use berth_types::core::id::TaskId;
use berth_types::ecs::task::{ContainerObservation, Observed, TaskStatus};

use super::cases;
use super::controller::{Controller, SignedChannel, exception, exception_and_message};
use super::fixture::{id_of, running_web, small_definition};

fn client(controller: &Controller) -> StateChangesClient<SignedChannel> {
    StateChangesClient::new(controller.signed())
}

/// Starts a task, reports its container `web` as running, and returns the task's id.
async fn running(controller: &Controller) -> String {
    controller.define(small_definition("web")).await;
    controller.join("a").await;
    let id = id_of(&controller.run("web").await);
    report_running(controller, id, "web");
    id.to_string()
}

/// Starts a running task with ECS Exec enabled, and returns its id.
pub(super) async fn task_with_exec(controller: &Controller) -> String {
    controller.define(small_definition("web")).await;
    controller.join("a").await;
    let request = pb::RunTaskRequest {
        task_definition: Some("web".into()),
        enable_execute_command: Some(true),
        ..pb::RunTaskRequest::default()
    };
    let id = id_of(&controller.tasks().run_task(request).await.unwrap().into_inner().tasks[0]);
    report_running(controller, id, "main");
    id.to_string()
}

fn report_running(controller: &Controller, id: TaskId, container: &str) {
    let containers = vec![ContainerObservation { name: container.to_owned(), ..running_web() }];
    controller.report(id, Observed { last_status: TaskStatus::Running, containers, ..Observed::default() });
}

fn of_container(task: &str, status: &str) -> pb::SubmitContainerStateChangeRequest {
    pb::SubmitContainerStateChangeRequest {
        task: Some(task.to_owned()),
        container_name: Some("web".into()),
        status: Some(status.to_owned()),
        ..pb::SubmitContainerStateChangeRequest::default()
    }
}

fn of_task(task: &str, status: &str) -> pb::SubmitTaskStateChangeRequest {
    pb::SubmitTaskStateChangeRequest {
        task: Some(task.to_owned()),
        status: Some(status.to_owned()),
        ..pb::SubmitTaskStateChangeRequest::default()
    }
}

fn command(task: &str, container: Option<&str>) -> pb::ExecuteCommandRequest {
    pb::ExecuteCommandRequest {
        task: Some(task.to_owned()),
        container: container.map(str::to_owned),
        command: Some("sh".into()),
        interactive: Some(true),
        cluster: None,
    }
}

cases!(
    "ecs",
    (DiscoverPollEndpoint, Succeeded, agents_are_sent_to_a_controller, async |controller| {
        let request = pb::DiscoverPollEndpointRequest::default();
        let answer = client(&controller).discover_poll_endpoint(request).await.unwrap().into_inner();
        assert!(answer.endpoint().starts_with("https://"), "{answer:?}");
    }),
    (DiscoverPollEndpoint, Rejected, rejects_an_unknown_instance, async |controller| {
        let request = pb::DiscoverPollEndpointRequest {
            container_instance: Some("0".repeat(32)),
            ..pb::DiscoverPollEndpointRequest::default()
        };
        assert_eq!(exception(client(&controller).discover_poll_endpoint(request).await), "ClientException");
    }),
    (SubmitTaskStateChange, Succeeded, an_unchanged_task_status_is_acknowledged, async |controller| {
        let task = running(&controller).await;
        let answer = client(&controller).submit_task_state_change(of_task(&task, "RUNNING")).await;
        assert_eq!(answer.unwrap().into_inner().acknowledgment(), "ACCEPT");
    }),
    (SubmitTaskStateChange, Rejected, a_new_task_status_is_rejected_outside_a_session, async |controller| {
        let task = running(&controller).await;
        let answer = client(&controller).submit_task_state_change(of_task(&task, "STOPPED")).await;
        assert_eq!(exception(answer), "UnsupportedFeatureException");
    }),
    (
        SubmitContainerStateChange,
        Succeeded,
        an_unchanged_container_status_is_acknowledged,
        async |controller| {
            let task = running(&controller).await;
            let answer =
                client(&controller).submit_container_state_change(of_container(&task, "RUNNING")).await;
            assert_eq!(answer.unwrap().into_inner().acknowledgment(), "ACCEPT");
        }
    ),
    (SubmitContainerStateChange, Rejected, rejects_an_unknown_task, async |controller| {
        let answer =
            client(&controller).submit_container_state_change(of_container(&"0".repeat(32), "X")).await;
        assert_eq!(exception_and_message(answer).1, "The referenced task was not found.");
    }),
    (SubmitAttachmentStateChanges, Rejected, nothing_has_attachments_yet, async |controller| {
        let attachments = vec![pb::AttachmentStateChange::default()];
        let request = pb::SubmitAttachmentStateChangesRequest { attachments, cluster: None };
        let answer = client(&controller).submit_attachment_state_changes(request).await;
        assert_eq!(exception(answer), "UnsupportedFeatureException");
    }),
    (ExecuteCommand, Rejected, a_task_without_exec_gets_the_ecs_error_message, async |controller| {
        let task = running(&controller).await;
        let mut client = CommandsClient::new(controller.signed());
        let (name, text) = exception_and_message(client.execute_command(command(&task, None)).await);
        assert_eq!(name, "InvalidParameterException");
        assert!(
            text.starts_with("The execute command failed because execute command was not enabled"),
            "{text}"
        );
        let (_, text) = exception_and_message(client.execute_command(command(&task, Some("none"))).await);
        assert!(text.starts_with("The container name that you specified doesn't match"), "{text}");
    }),
    (ExecuteCommand, Succeeded, a_session_token_is_valid_for_a_minute, async |controller| {
        let task = task_with_exec(&controller).await;
        let described = pb::DescribeTasksRequest { tasks: vec![task.clone()], ..Default::default() };
        let described = controller.tasks().describe_tasks(described).await.unwrap().into_inner();
        let agent = &described.tasks[0].containers[0].managed_agents[0];
        assert_eq!(
            (agent.name(), agent.last_status()),
            (pb::ManagedAgentName::ExecuteCommandAgent, "RUNNING")
        );
        let mut client = CommandsClient::new(controller.signed());
        let command =
            pb::ExecuteCommandRequest { command: Some("sh -c 'a b'".into()), ..command(&task, None) };
        let answer = client.execute_command(command).await.unwrap().into_inner();
        assert_eq!((answer.container_name(), answer.interactive()), ("main", true));
        assert_eq!(answer.container_arn, described.tasks[0].containers[0].container_arn);
        let session = answer.session.unwrap();
        assert!(session.session_id().starts_with("ecs-execute-command-"), "{session:?}");
        assert!(session.stream_url().contains(session.session_id()), "{session:?}");
        let granted = |later_ms| {
            controller
                .api
                .authenticator()
                .verify_grant(session.token_value(), controller.clock.unix_ms() + later_ms)
        };
        let (granted_now, principal) = granted(0).unwrap();
        assert_eq!(*principal.access_key_id, *controller.identity.admin_key.access_key_id);
        assert_eq!(granted_now.session_id, session.session_id());
        assert_eq!(granted_now.command.unwrap().arguments, ["sh", "-c", "a b"]);
        assert!(granted(59_999).is_some() && granted(60_000).is_none());
        let other = session.token_value().replace(&session.token_value()[20..24], "AAAA");
        assert!(controller.api.authenticator().verify_grant(&other, controller.clock.unix_ms()).is_none());
    }),
    (ExecuteCommand, Rejected, a_disconnected_agent_gives_target_not_connected, async |controller| {
        let task = task_with_exec(&controller).await;
        let instance = controller.view().task(task.parse().unwrap()).unwrap().instance;
        let away = Command::SetInstanceConnected { id: instance, connected: false };
        controller.consensus.apply(away).unwrap();
        let mut client = CommandsClient::new(controller.signed());
        let (name, _) = exception_and_message(client.execute_command(command(&task, None)).await);
        assert_eq!(name, "TargetNotConnectedException");
        let described = pb::DescribeTasksRequest { tasks: vec![task], ..Default::default() };
        let described = controller.tasks().describe_tasks(described).await.unwrap().into_inner();
        assert_eq!(described.tasks[0].containers[0].managed_agents[0].last_status(), "STOPPED");
    }),
    (UpdateContainerAgent, Rejected, no_agent_update_is_ever_available, async |controller| {
        let instance = controller.join("a").await.to_string();
        let request = pb::UpdateContainerAgentRequest { container_instance: Some(instance), cluster: None };
        let answer = controller.instances().update_container_agent(request).await;
        assert_eq!(exception(answer), "NoUpdateAvailableException");
    }),
    (ListServicesByNamespace, Succeeded, services_are_listed_by_namespace, async |controller| {
        let defaults = pb::ClusterServiceConnectDefaultsRequest { namespace: Some("shop".into()) };
        let request = pb::UpdateClusterRequest {
            cluster: Some("default".into()),
            service_connect_defaults: Some(defaults),
            ..pb::UpdateClusterRequest::default()
        };
        controller.clusters().update_cluster(request).await.unwrap();
        controller.define(small_definition("web")).await;
        for (name, enabled) in [("in", true), ("out", false)] {
            let connected = pb::ServiceConnectConfiguration {
                enabled: Some(enabled),
                ..pb::ServiceConnectConfiguration::default()
            };
            let request = pb::CreateServiceRequest {
                service_name: Some(name.into()),
                task_definition: Some("web".into()),
                desired_count: Some(0),
                service_connect_configuration: Some(connected),
                ..pb::CreateServiceRequest::default()
            };
            controller.services().create_service(request).await.unwrap();
        }
        let request = pb::ListServicesByNamespaceRequest {
            namespace: Some("shop".into()),
            ..pb::ListServicesByNamespaceRequest::default()
        };
        let found = controller.services().list_services_by_namespace(request).await.unwrap().into_inner();
        let [arn] = found.service_arns.as_slice() else { panic!("{found:?}") };
        assert!(arn.ends_with(":service/default/in"), "{arn}");
    }),
    (ListServicesByNamespace, Rejected, rejects_an_unknown_namespace, async |controller| {
        let request = pb::ListServicesByNamespaceRequest {
            namespace: Some("shop".into()),
            ..pb::ListServicesByNamespaceRequest::default()
        };
        let answer = controller.services().list_services_by_namespace(request).await;
        assert_eq!(exception(answer), "NamespaceNotFoundException");
    }),
);
