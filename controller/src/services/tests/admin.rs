//! Tests of the admin API, which the CLI calls, and fakes for its dependencies.

use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::conduit_request::Message;
use berth_proto::agent::v1::conduit_input::Input;
use berth_proto::agent::v1::conduit_target::Target;
use berth_proto::agent::v1::{
    Command as AgentCommand, ConduitInput, ConduitOutput, ConduitTarget, ContainerUsage, ImagePull, LogChunk,
    LogSource as Output_, OpenConduit, OpenLogs, ReadUsage, TaskSample, Usage, UsageSample,
};
use berth_proto::peer::v1 as peer;
use berth_raft::client_connection::ClientConnection;
use berth_raft::unavailable::Unavailable;
use berth_types::core::id::InstanceId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::task::{Observed, TaskStatus};
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::sync::mpsc;
use tonic::{Status, async_trait};

use super::cases;
use super::controller::{exception, exception_and_message};
use super::fixture::{id_of, small_definition};
use crate::api::dependencies::{ProposeError, RemoveError};
use crate::api::{ExecStreamSource, LogSource, Membership, ProxySource, Reconcilers, UsageSource};
use crate::store::logs::LogArchive;

mod events;
mod keys;
mod names;
mod security_groups;
pub(super) use events::COVERED as EVENTS;
pub(super) use keys::COVERED as KEYS;
pub(super) use names::COVERED as NAMES;
pub(super) use security_groups::COVERED as SECURITY_GROUPS;

/// A fake Raft membership of two controllers. Removing `0a` succeeds, and removing `0b` is rejected.
pub(super) struct FakeMembership;

/// A fake that reports the status of one reconciler.
pub(super) struct FakeReconcilers;

/// The size that the fake log archive reports for every log group.
pub(super) const LOG_BYTES: i64 = 77;

/// A fake agent that echoes each request in its response. It also fakes the log archive and the proxies.
pub(super) struct FakeAgent;

#[async_trait]
impl Membership for FakeMembership {
    async fn controllers(&self) -> Result<Vec<pb::Controller>, Unavailable> {
        let controller = |id: &str, leader| pb::Controller {
            controller_id: id.to_owned(),
            leader,
            voter: true,
            ..pb::Controller::default()
        };
        Ok(vec![controller("0a", true), controller("0b", false)])
    }

    async fn reset_time(&self) -> Result<(Timestamp, Timestamp), ProposeError> {
        Ok((Timestamp::from_unix_ms(9_000), Timestamp::from_unix_ms(2_000)))
    }

    async fn remove(&self, controller_id: u64) -> Result<(), RemoveError> {
        match controller_id {
            0x0a => Ok(()),
            0x0b => Err(RemoveError::Rejected("Too few would be left.".into())),
            other => Err(RemoveError::Unknown(other)),
        }
    }
}

#[async_trait]
impl Reconcilers for FakeReconcilers {
    async fn reconcilers(&self) -> Result<Vec<pb::Reconciler>, Unavailable> {
        Ok(vec![pb::Reconciler { name: "service".into(), rounds: 3, ..pb::Reconciler::default() }])
    }
}

/// A stub log archive that stores nothing. Other tests cover the real log archive, on real disks.
#[async_trait]
impl LogArchive for FakeAgent {
    async fn store(&self, _: peer::StoreLogsRequest) -> Result<(), Unavailable> {
        Err(Unavailable("this controller does not store logs".into()))
    }

    async fn read(&self, _: peer::ReadLogEventsRequest) -> Result<peer::ReadLogEventsResponse, Unavailable> {
        Err(Unavailable("this controller does not store logs".into()))
    }

    async fn group_sizes(&self, group_ids: &[u64]) -> Result<Vec<u64>, Unavailable> {
        Ok(vec![LOG_BYTES.unsigned_abs(); group_ids.len()])
    }

    async fn streams(&self, _: u64, _: &str) -> Result<Vec<peer::LogStreamRecord>, Unavailable> {
        Err(Unavailable("this controller does not store logs".into()))
    }
}

#[async_trait]
impl LogSource for FakeAgent {
    async fn open(
        &self,
        instance: InstanceId,
        request: OpenLogs,
    ) -> Result<BoxStream<'static, Result<LogChunk, Status>>, Unavailable> {
        let chunk = move |text: String| {
            Ok(LogChunk {
                request_id: request.request_id.clone(),
                task_id: request.task_id.clone(),
                container: request.container.clone(),
                source: Output_::Stdout.into(),
                bytes: text.into_bytes(),
                ..LogChunk::default()
            })
        };
        let said = [format!("on {instance}"), format!("tail {:?} since {:?}", request.tail, request.since)];
        Ok(futures::stream::iter(said.map(chunk)).boxed())
    }
}

/// Fakes a command that echoes its input, and exits with 3 at the end of the input.
#[async_trait]
impl ExecStreamSource for FakeAgent {
    async fn open(
        &self,
        _: InstanceId,
        _: OpenConduit,
        input: mpsc::Receiver<ConduitInput>,
    ) -> Result<BoxStream<'static, Result<ConduitOutput, Status>>, Unavailable> {
        let outputs = futures::stream::unfold(Some(input), |input| async {
            let mut input = input?;
            match input.recv().await?.input {
                Some(Input::Bytes(bytes)) => {
                    Some((Ok(ConduitOutput { bytes, ..ConduitOutput::default() }), Some(input)))
                }
                _ => Some((Ok(ConduitOutput { exit_code: Some(3), ..ConduitOutput::default() }), None)),
            }
        });
        Ok(outputs.boxed())
    }

    async fn terminate(&self, request_id: &str) -> bool {
        request_id == "ecs-execute-command-open"
    }

    async fn has_channel(&self, session_id: &str) -> bool {
        session_id == "ecs-execute-command-elsewhere"
    }

    async fn resume_channel(&self, session_id: &str, _: ClientConnection) -> bool {
        self.has_channel(session_id).await
    }
}

fn start(task: &str, container: &str, command: &[&str]) -> pb::ConduitRequest {
    let arguments = command.iter().map(|word| (*word).to_owned()).collect();
    let command = Target::Command(AgentCommand { arguments, ..AgentCommand::default() });
    let start = pb::ConduitStart {
        task: task.to_owned(),
        container: container.to_owned(),
        target: Some(ConduitTarget { target: Some(command) }),
        force: true,
        ..pb::ConduitStart::default()
    };
    pb::ConduitRequest { message: Some(Message::Start(start)) }
}

fn without_force(mut request: pb::ConduitRequest) -> pb::ConduitRequest {
    if let Some(Message::Start(start)) = &mut request.message {
        start.force = false;
    }
    request
}

fn input_request(input: Input) -> pb::ConduitRequest {
    let input = ConduitInput { input: Some(input) };
    pb::ConduitRequest { message: Some(Message::Input(input)) }
}

#[async_trait]
impl ProxySource for FakeAgent {
    async fn reports(&self, _: &str) -> Vec<berth_proto::traffic::v1::Report> {
        Vec::new()
    }
}

#[async_trait]
impl UsageSource for FakeAgent {
    async fn read(&self, instance: InstanceId, question: ReadUsage) -> Result<Usage, Unavailable> {
        let sample = UsageSample { cpu_us: question.since_seconds.unwrap_or(0).into(), ..Default::default() };
        let container = ContainerUsage { name: format!("on {instance}"), samples: vec![sample] };
        let pull = ImagePull { image: question.task_id, ..Default::default() };
        Ok(Usage { containers: vec![container], pulls: vec![pull], ..Default::default() })
    }

    async fn all(&self) -> Result<Vec<TaskSample>, Unavailable> {
        Ok(Vec::new())
    }

    async fn hosts(&self) -> Result<Vec<berth_proto::agent::v1::HostSample>, Unavailable> {
        Ok(Vec::new())
    }
}

fn remove(id: &str) -> pb::RemoveControllerRequest {
    pb::RemoveControllerRequest { controller_id: id.to_owned() }
}

cases!(
    "admin",
    (ListControllers, Succeeded, controllers_are_listed, async |controller| {
        let answer = controller.admin().list_controllers(pb::ListControllersRequest {}).await.unwrap();
        let answer = answer.into_inner();
        assert_eq!(answer.controllers.len(), 2);
        assert_eq!((answer.aws_address.as_str(), answer.aws_tls), ("127.0.0.1:7402", false));
    }),
    (RemoveController, Succeeded, a_controller_is_removed_by_its_id, async |controller| {
        controller.admin().remove_controller(remove("0a")).await.unwrap();
    }),
    (RemoveController, Rejected, rejects_removing_a_needed_or_unknown_controller, async |controller| {
        let mut client = controller.admin();
        let message = "Too few would be left.";
        let answer = client.remove_controller(remove("0b")).await;
        assert_eq!(exception_and_message(answer), ("ClientException".into(), message.into()));
        for unknown in ["0c", "no number"] {
            let answer = client.remove_controller(remove(unknown)).await;
            assert_eq!(exception(answer), "InvalidParameterException", "{unknown}");
        }
    }),
    (ListLostContent, Succeeded, a_new_cluster_has_lost_nothing, async |controller| {
        let lost = controller.admin().list_lost_content(pb::ListLostContentRequest {}).await.unwrap();
        assert!(lost.into_inner().names.is_empty());
    }),
    (ResetClusterTime, Succeeded, a_reset_returns_both_times, async |controller| {
        let reset = controller.admin().reset_cluster_time(pb::ResetClusterTimeRequest {}).await.unwrap();
        let reset = reset.into_inner();
        assert_eq!((reset.previous_time.unwrap().seconds, reset.time.unwrap().seconds), (9, 2));
    }),
    (ListReconcilers, Succeeded, reconcilers_report_their_rounds, async |controller| {
        let answer = controller.admin().list_reconcilers(pb::ListReconcilersRequest {}).await.unwrap();
        assert_eq!(answer.into_inner().reconcilers[0].rounds, 3);
    }),
    (OpenConduit, Succeeded, exec_forwards_input_output_and_the_exit_code, async |controller| {
        controller.define(small_definition("small")).await;
        controller.join("a").await;
        let task = controller.run("small").await.task_arn.unwrap();
        let typed = [
            start(&task, "", &["cat"]),
            input_request(Input::Bytes(b"hello".to_vec())),
            input_request(Input::End(true)),
        ];
        let outputs =
            controller.admin().open_conduit(futures::stream::iter(typed)).await.unwrap().into_inner();
        let outputs: Vec<ConduitOutput> = outputs.map(Result::unwrap).collect().await;
        assert_eq!((outputs[0].bytes.as_slice(), outputs[1].exit_code), (b"hello".as_slice(), Some(3)));
        assert_eq!(outputs.len(), 2);
    }),
    (OpenConduit, Rejected, exec_rejects_unknown_targets_and_tasks_without_exec, async |controller| {
        controller.define(small_definition("small")).await;
        controller.join("a").await;
        let task = controller.run("small").await.task_arn.unwrap();
        let rows = [
            (start(&task, "nobody", &["sh"]), "The container name that you specified doesn't match"),
            (start(&"0".repeat(32), "", &["sh"]), "The referenced task was not found."),
            (start(&task, "", &[]), "Command can not be blank."),
            (input_request(Input::End(true)), "The first message must specify the task and the action."),
            (without_force(start(&task, "", &["sh"])), "The execute command failed because execute command"),
        ];
        for (request, expected) in rows {
            let answer = controller.admin().open_conduit(futures::stream::iter([request])).await;
            let text = exception_and_message(answer).1;
            assert!(text.starts_with(expected), "{text}");
        }
    }),
    (ReadLogs, Succeeded, logs_are_read_from_the_tasks_agent, async |controller| {
        controller.define(small_definition("small")).await;
        let instance = controller.join("a").await;
        let task = controller.run("small").await;
        let request = pb::ReadLogsRequest {
            task: task.task_arn.clone().unwrap(),
            container: "main".into(),
            tail: Some(5),
            since_seconds: Some(60),
            ..pb::ReadLogsRequest::default()
        };
        let stream = controller.admin().read_logs(request).await.unwrap().into_inner();
        let chunks: Vec<LogChunk> = stream.map(Result::unwrap).collect().await;
        let said: Vec<_> =
            chunks.iter().map(|chunk| String::from_utf8_lossy(&chunk.bytes).into_owned()).collect();
        assert_eq!(said[0], format!("on {instance}"));
        assert!(
            said[1].starts_with("tail Some(5) since Some(Timestamp { seconds: 1699999940"),
            "{}",
            said[1]
        );
        assert_eq!((&chunks[0].task_id, chunks[0].container.as_str()), (&id_of(&task).to_string(), "main"));
    }),
    (SaveBackup, Succeeded, a_backup_contains_the_state, async |controller| {
        controller.define(small_definition("small")).await;
        let stream =
            controller.admin().save_backup(pb::SaveBackupRequest::default()).await.unwrap().into_inner();
        let parts: Vec<Vec<u8>> = stream.map(|part| part.unwrap().data).collect().await;
        let bytes = parts.concat();
        let (header, state) = berth_process::backup::read(&bytes).unwrap();
        assert_eq!(header.cluster_id, controller.identity.cluster_id);
        let state = berth_state::state::Installation::decode_snapshot(state).unwrap();
        assert_eq!(state.task_definitions().count(), 1);
    }),
    (ReadUsage, Succeeded, usage_is_read_from_the_tasks_agent, async |controller| {
        controller.define(small_definition("small")).await;
        let instance = controller.join("a").await;
        let task = controller.run("small").await;
        let request = pb::ReadUsageRequest {
            task: task.task_arn.clone().unwrap(),
            since_seconds: Some(60),
            ..pb::ReadUsageRequest::default()
        };
        let told = controller.admin().read_usage(request).await.unwrap().into_inner();
        assert_eq!(told.containers[0].name, format!("on {instance}"));
        assert_eq!(
            (told.containers[0].samples[0].cpu_us, &told.pulls[0].image),
            (60, &id_of(&task).to_string())
        );
    }),
    (ReadUsage, Rejected, usage_of_an_unknown_task_is_an_error, async |controller| {
        let mut client = controller.admin();
        let unknown = pb::ReadUsageRequest { task: "0".repeat(32), ..Default::default() };
        assert_eq!(
            exception_and_message(client.read_usage(unknown).await).1,
            "The referenced task was not found."
        );
        let cluster = pb::ReadUsageRequest { cluster: "nowhere".into(), ..Default::default() };
        assert_eq!(exception(client.read_usage(cluster).await), "ClusterNotFoundException");
    }),
    (DescribeLoad, Succeeded, load_lists_running_tasks_with_their_reservations, async |controller| {
        controller.define(small_definition("small")).await;
        controller.join("a").await;
        let id = id_of(&controller.run("small").await);
        let mut client = controller.admin();
        let told = client.describe_load(pb::DescribeLoadRequest::default()).await.unwrap().into_inner();
        assert_eq!((told.container_instances, told.tasks.len()), (1, 0), "it does not run yet");
        controller.report(id, Observed { last_status: TaskStatus::Running, ..Observed::default() });
        let told = client.describe_load(pb::DescribeLoadRequest::default()).await.unwrap().into_inner();
        assert_eq!(
            (told.tasks[0].task_id.as_str(), told.tasks[0].used_cpu_units),
            (id.to_string().as_str(), None)
        );
        assert!(told.tasks[0].reserved_memory_mib > 0 && told.memory_mib > 0, "{told:?}");
    }),
    (DescribeLoad, Rejected, load_of_an_unknown_cluster_is_an_error, async |controller| {
        let cluster = pb::DescribeLoadRequest { cluster: "nowhere".into() };
        let answer = controller.admin().describe_load(cluster).await;
        assert_eq!(exception(answer), "ClusterNotFoundException");
    }),
    (ReadLogs, Rejected, logs_of_an_unknown_task_or_container_are_an_error, async |controller| {
        controller.define(small_definition("small")).await;
        controller.join("a").await;
        let task = controller.run("small").await.task_arn.unwrap();
        let mut client = controller.admin();
        let unknown = pb::ReadLogsRequest { task: "0".repeat(32), ..Default::default() };
        assert_eq!(
            exception_and_message(client.read_logs(unknown).await).1,
            "The referenced task was not found."
        );
        let container = pb::ReadLogsRequest { task, container: "nobody".into(), ..Default::default() };
        assert_eq!(
            exception_and_message(client.read_logs(container).await).1,
            "The task has no container \"nobody\"."
        );
        let cluster = pb::ReadLogsRequest { cluster: "nowhere".into(), ..Default::default() };
        assert_eq!(exception(client.read_logs(cluster).await), "ClusterNotFoundException");
    }),
);
