//! The `OpenConduit` handler: finds the container, connects the caller to its agent, and writes an audit record.

use std::sync::Arc;
use std::time::Duration;

use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::conduit_request::Message;
use berth_proto::agent::v1::conduit_target::Target;
use berth_proto::agent::v1::{ConduitOutput, OpenConduit};
use berth_state::command::Command;
use berth_types::core::error::ApiError;
use berth_types::core::id::{Region, TaskId};
use berth_types::ecs::command::TaskNote;
use berth_validation::ecs::execute_command::{self as validate, OptIn};
use futures::StreamExt;
use futures::future::ready;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::{Request, Status, Streaming};

use super::Stream;
use crate::api::auth::Principal;
use crate::api::error::{Error, IntoStatus, Unauthenticated};
use crate::api::handlers::Shared;
use crate::api::{Parts, ProposeError};
use crate::config::region::SelectedRegion;
use crate::limits::{EXEC_CHUNKS_IN_FLIGHT, TERMINAL_IDLE_TIMEOUT};
use crate::relay::exec_stream;

mod audit;
mod transcript;

use audit::Record;
use transcript::Transcript;

/// Opens the exec, copy or port-forwarding stream that the first message describes.
pub(super) async fn open(
    shared: &Arc<Shared>,
    request: Request<Streaming<pb::ConduitRequest>>,
) -> Result<Stream<ConduitOutput>, Status> {
    let principal = request.extensions().get::<Principal>().cloned();
    let principal = principal.ok_or(Error::Unauthenticated(Unauthenticated::NoPrincipal))?;
    let region = SelectedRegion::of(request.extensions()).cloned();
    let from = request.remote_addr().map(|address| address.ip().to_string()).unwrap_or_default();
    let mut requests = request.into_inner();
    let first = requests.message().await?.and_then(|first| first.message);
    let Some(Message::Start(start)) = first else {
        return Err(
            ApiError::invalid("The first message must specify the task and the action.").into_status()
        );
    };
    let slot = shared.load.open_stream()?;
    let (place, open, group) = resolve(shared, &principal, region.as_ref(), start.clone()).await?;
    let idle_max = has_terminal(&open).then_some(TERMINAL_IDLE_TIMEOUT);
    let record = Record::new(&principal, from, &start, &place, &open, shared.parts.clock.clone());
    // Record the action in the task's history first, so that no action runs without an audit record.
    if let Some(line) = record.line() {
        add_history_entry(&shared.parts, region.as_ref(), place.task, line).await.map_err(Error::from)?;
    }
    let session = open.request_id.clone();
    let (sender, input) = mpsc::channel(EXEC_CHUNKS_IN_FLIGHT);
    let outputs = shared.parts.exec_streams.open(place.instance, open, input).await.map_err(Error::from)?;
    let inputs = requests.take_while(|request| ready(request.is_ok())).filter_map(|request| async {
        match request.ok()?.message {
            Some(Message::Input(input)) => Some(input),
            Some(Message::Start(_)) | None => None,
        }
    });
    let mut outputs = exec_stream::relay(inputs, sender, outputs, idle_max);
    let mut transcript = group.map(|group| Transcript::begin(shared, group, &session));
    let (mut record, parts) = (record.begin(), Arc::clone(shared));
    let recorded = async_stream::stream! {
        // Hold the permit that counts towards the limit on open streams until the client disconnects, which drops the
        // stream.
        let _slot = slot;
        while let Some(output) = outputs.next().await {
            record.record_outcome(&output);
            if let (Some(transcript), Ok(output)) = (&mut transcript, &output) {
                transcript.append(output);
            }
            if exec_stream::is_last(&output)
                && let Some(line) = record.line()
            {
                let noted = add_history_entry(&parts.parts, region.as_ref(), place.task, line);
                // Ignore a failure to write the history entry, because the controller's log records the session's
                // outcome anyway.
                let _ = timeout(HISTORY_WRITE_TIMEOUT, noted).await;
            }
            yield output;
        }
    };
    Ok(recorded.boxed())
}

/// How long the final message of an exec stream waits for the task's history entry to be written.
const HISTORY_WRITE_TIMEOUT: Duration = Duration::from_secs(2);

async fn add_history_entry(
    parts: &Parts,
    region: Option<&Region>,
    task: TaskId,
    message: String,
) -> Result<(), ProposeError> {
    let command = Command::NoteTask(TaskNote { task, message }).in_region(region);
    parts.consensus.propose(command).await.map(drop)
}

/// Returns the target container, the request for its agent, and the log group for the transcript, if any.
async fn resolve(
    shared: &Shared,
    principal: &Principal,
    region: Option<&Region>,
    start: pb::ConduitStart,
) -> Result<(validate::ExecTarget, OpenConduit, Option<u64>), Status> {
    check(&start).map_err(IntoStatus::into_status)?;
    let view = shared.linearized_view(region).await?;
    let consent = if start.force { OptIn::Bypassed } else { OptIn::Required };
    let place =
        validate::find_target(Some(&start.cluster), &start.task, Some(&start.container), consent, &view);
    let place = place.map_err(IntoStatus::into_status)?;
    let chosen = || format!("{:032x}", shared.parts.entropy.u128());
    let open = OpenConduit {
        request_id: if start.session_id.is_empty() { chosen() } else { start.session_id },
        task_id: place.task.to_string(),
        container: place.container.clone(),
        target: start.target,
        principal: principal.arn(view.scope()),
    };
    let group = transcript::group(shared, &place, &open, &view).map_err(IntoStatus::into_status)?;
    Ok((place, open, group))
}

/// The maximum length of a session id that the caller chooses.
const SESSION_ID_LENGTH: usize = 96;

fn check(start: &pb::ConduitStart) -> Result<(), ApiError> {
    if start.session_id.len() > SESSION_ID_LENGTH {
        return Err(ApiError::invalid(format!(
            "sessionId must have at most {SESSION_ID_LENGTH} characters."
        )));
    }
    match start.target.as_ref().and_then(|target| target.target.as_ref()) {
        Some(Target::Command(command)) if command.arguments.is_empty() => {
            Err(ApiError::invalid("Command can not be blank."))
        }
        Some(Target::ExtendedCommand(wanted)) => {
            let is_blank = wanted.command.as_ref().is_none_or(|command| command.arguments.is_empty());
            let is_plain = wanted.user.is_empty()
                && wanted.working_directory.is_empty()
                && wanted.environment.is_empty();
            match (wanted.attach, is_blank, is_plain) {
                (true, true, true) | (false, false, _) => Ok(()),
                (true, ..) => {
                    Err(ApiError::invalid("attach cannot be combined with a command or its settings."))
                }
                (false, true, _) => Err(ApiError::invalid("Command can not be blank.")),
            }
        }
        Some(Target::ReadFiles(files)) if files.path.is_empty() => {
            Err(ApiError::invalid("The path to read can not be blank."))
        }
        Some(Target::StatFile(file)) if file.path.is_empty() => {
            Err(ApiError::invalid("The path to inspect can not be blank."))
        }
        Some(Target::WriteFiles(files)) if files.path.is_empty() => {
            Err(ApiError::invalid("The path to write can not be blank."))
        }
        Some(Target::Dial(dial)) if !(1..=65_535).contains(&dial.port) => {
            Err(ApiError::invalid("The port must be between 1 and 65535."))
        }
        Some(Target::Volume(_)) => {
            Err(ApiError::invalid("Volumes are accessed through the Volumes service."))
        }
        Some(Target::ImageCheck(_) | Target::LoginCheck(_)) => {
            Err(ApiError::invalid("Only controllers can request this check."))
        }
        Some(_) => Ok(()),
        None => Err(ApiError::invalid("The first message must specify the task and the action.")),
    }
}

fn has_terminal(open: &OpenConduit) -> bool {
    let target = open.target.as_ref().and_then(|target| target.target.as_ref());
    matches!(target, Some(Target::Command(command)) if command.tty)
        || matches!(target, Some(Target::ExtendedCommand(it)) if it.command.as_ref().is_some_and(|it| it.tty))
}
