//! The client side of exec streams into containers, for `berth exec`, `berth cp` and `berth port-forward`.

use berth_process::entropy::Entropy;
use berth_proto::admin::v1::{ConduitRequest, ConduitStart, conduit_request};
use berth_proto::agent::v1::conduit_input::Input;
use berth_proto::agent::v1::conduit_target::Target;
use berth_proto::agent::v1::{ConduitInput, ConduitOutput, ConduitTarget};
use berth_proto::convention::phrase;
use clap::Args;
use tokio::sync::mpsc;

use crate::context::{Context, Session};
use crate::failure::{Failure, from_status, is_connection_loss};
use crate::subject::{Access, complete_names};
use crate::{api, service_tasks};

/// The maximum size of one read from a terminal, a file or a connection.
pub(crate) const CHUNK_BYTES: usize = 32 << 10;

/// The options that select a container, and bypass the `enableExecuteCommand` check.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct ContainerArgs {
    /// Container name; optional if the task has only one
    #[arg(short, long, value_name = "NAME")]
    pub(crate) container: Option<String>,
    /// Allow tasks started without enableExecuteCommand
    #[arg(long)]
    pub(crate) force: bool,
}

/// The sending half of an exec stream into a container.
#[derive(Clone)]
pub(crate) struct InputSender(mpsc::Sender<ConduitRequest>);

/// The receiving half of an exec stream from a container.
pub(crate) struct OutputReceiver(tonic::Streaming<ConduitOutput>);

// === impl ContainerArgs ===

impl ContainerArgs {
    /// Resolves a task ID, ID prefix or ARN to the full task reference, and a service to one of its running tasks.
    pub(crate) async fn resolve_task(
        context: &Context,
        session: &Session,
        given: &str,
    ) -> Result<String, Failure> {
        let mut names = [given.to_owned()];
        Box::pin(complete_names(context, session, &mut names, Access::Change)).await?;
        let [given] = &names;
        if let Some(service) = service_tasks::service_named(session, given).await? {
            return Ok(service_tasks::running(session, &service, 1).await?.task_arn().to_owned());
        }
        let ids = api::expand_task_ids(session, &names).await?;
        Ok(ids.into_iter().next().unwrap_or_default())
    }

    /// Opens an exec stream to `target` (a command, a file operation or a port) in a container of `task`.
    pub(crate) async fn open(
        &self,
        session: &Session,
        task: String,
        target: Target,
    ) -> Result<(InputSender, OutputReceiver), Failure> {
        let start = ConduitStart {
            cluster: session.cluster.clone(),
            task,
            container: self.container.clone().unwrap_or_default(),
            target: Some(ConduitTarget { target: Some(target) }),
            force: self.force,
            session_id: format!("{:032x}", Entropy::system().u128()),
        };
        let (sender, outputs) = session.client.open_exec_stream(start).await.map_err(with_exec_hint)?;
        Ok((InputSender(sender), OutputReceiver(outputs)))
    }
}

// === impl InputSender ===

impl InputSender {
    /// Sends input to the container, waiting if the stream's buffer is full. Returns false if the stream is closed.
    pub(crate) async fn send(&self, input: Input) -> bool {
        let message = conduit_request::Message::Input(ConduitInput { input: Some(input) });
        self.0.send(ConduitRequest { message: Some(message) }).await.is_ok()
    }
}

// === impl OutputReceiver ===

impl OutputReceiver {
    /// Returns the next output of the container. A broken stream and an error reported by the remote side are failures.
    pub(crate) async fn next(&mut self) -> Result<ConduitOutput, Failure> {
        let output = self.0.message().await.map_err(|status| {
            let lost = || Failure::unreachable("the connection to the controller was lost");
            if is_connection_loss(&status) { lost() } else { from_status(&status) }
        })?;
        match output {
            None => Err(Failure::unreachable("the connection closed before the operation finished")),
            Some(output) if !output.error.is_empty() => Err(Failure::rejected(output.error)),
            Some(output) => Ok(output),
        }
    }
}

fn with_exec_hint(failure: Failure) -> Failure {
    if !failure.message.contains(phrase::EXEC_NOT_ENABLED) {
        return failure;
    }
    failure.hint("run it with enableExecuteCommand, wait until its container is running, or use --force")
}
