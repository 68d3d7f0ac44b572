//! Receives container logs from agents and writes them to the log archive.

use berth_proto::agent::v1 as pb;
use berth_proto::ecs::v1 as ecs;
use berth_proto::logs::v1 as logs;
use berth_proto::logs::v1::logs_server::Logs as _;
use berth_proto::peer::v1 as peer;
use berth_types::core::error::{ApiError, Exception};
use berth_types::logs::Position;
use berth_types::logs::limits::{LOG_BYTES_PER_PUT, LOG_EVENT_OVERHEAD, LOG_EVENTS_PER_PUT};
use berth_validation::ecs::task_endpoint;
use berth_validation::logs as validate;
use tonic::{Code, Request, Status};

use super::Caller;
use crate::api::error::{Error, IntoStatus, aws_exception_of};
use crate::api::handlers::Handlers;
use crate::config::region::SelectedRegion;

/// The prefix of Fargate's error message for a log stream that cannot be created.
const FAILED: &str = "failed to validate logger args: create stream has been retried 1 times: failed to create \
     Cloudwatch log stream";

/// The log group that receives a container's logs.
struct Destination {
    group: String,
    region: SelectedRegion,
    creates_group: bool,
}

// === impl Handlers ===

impl Handlers {
    /// Ensures that a container's log group exists, creating it if the task definition allows, and creates the log
    /// stream.
    pub(super) async fn open_log(&self, request: Request<pb::OpenContainerLogRequest>) -> Result<(), Status> {
        let caller = Caller::of(&request);
        let (_, extensions, request) = request.into_parts();
        let requested = (&*request.container_instance_id, &*request.task_id);
        let destination = self.destination(&caller, requested, &request.container).await?;
        let shared = self.shared();
        let view = shared.linearized_view(destination.region.0.as_ref()).await?;
        let known = view.log_group(&destination.group).map(|group| group.id);
        let group_id = match known {
            Some(id) => id,
            None if destination.creates_group => {
                let mut create = Request::new(logs::CreateLogGroupRequest {
                    log_group_name: Some(destination.group.clone()),
                    ..Default::default()
                });
                *create.extensions_mut() = extensions;
                create.extensions_mut().insert(destination.region.clone());
                match self.create_log_group(create).await {
                    // Another container created the log group first.
                    Err(status) if status.code() == Code::AlreadyExists => {}
                    made => drop(made?),
                }
                let view = shared.linearized_view(destination.region.0.as_ref()).await?;
                view.log_group(&destination.group).map(|group| group.id).ok_or_else(|| failed(&no_group()))?
            }
            None => return Err(failed(&no_group())),
        };
        if request.stream.is_empty() {
            return Ok(());
        }
        validate::event::check_stream(&request.stream).map_err(|error| failed(&error.into_status()))?;
        let (stream, at_ms) = (request.stream, shared.now().unix_ms());
        shared.archive(peer::StoreLogsRequest { group_id, stream, at_ms, ..Default::default() }).await
    }

    /// Stores a batch of container log events. Returns `Ok(Some(reason))` if the batch is rejected permanently and must
    /// not be retried.
    pub(super) async fn put_log(
        &self,
        request: Request<pb::PutContainerLogRequest>,
    ) -> Result<Option<String>, Status> {
        let caller = Caller::of(&request);
        let request = request.into_inner();
        let bytes: usize = request.events.iter().map(|event| event.message.len() + LOG_EVENT_OVERHEAD).sum();
        if bytes > LOG_BYTES_PER_PUT || request.events.len() > LOG_EVENTS_PER_PUT {
            return Ok(Some(format!(
                "the batch is too large: {bytes} bytes in {} events",
                request.events.len()
            )));
        }
        let requested = (&*request.container_instance_id, &*request.task_id);
        let destination = match self.destination(&caller, requested, &request.container).await {
            Ok(destination) => destination,
            Err(status) if is_final(&status) => return Ok(Some(status.message().to_owned())),
            Err(status) => return Err(status),
        };
        if let Err(error) = validate::event::check_stream(&request.stream) {
            return Ok(Some(error.message));
        }
        let shared = self.shared();
        // The local view usually has the log group. Pay for a linearizable read only if it does not.
        let newest = shared.parts.consensus.view().in_region(destination.region.0.as_ref());
        let known = newest.log_group(&destination.group).map(|group| group.id);
        let known = match known {
            Some(id) => Some(id),
            None => {
                let view = shared.linearized_view(destination.region.0.as_ref()).await?;
                view.log_group(&destination.group).map(|group| group.id)
            }
        };
        let Some(group_id) = known else { return Ok(Some(validate::group_not_found().message)) };
        let at_ms = shared.now().unix_ms();
        let event = |event: pb::ContainerLogEvent| {
            let at = Position { timestamp_ms: event.timestamp_ms, order: event.order, origin: event.origin };
            peer::LogEvent { key: Some(at.to_message()), ingested_at_ms: at_ms, message: event.message }
        };
        let events = request.events.into_iter().map(event).collect();
        let stream = request.stream;
        shared
            .archive(peer::StoreLogsRequest { group_id, stream, at_ms, events, ..Default::default() })
            .await?;
        Ok(None)
    }

    /// Returns the container's log destination, from the `awslogs` options in its task definition.
    async fn destination(
        &self,
        caller: &Caller,
        (container_instance, task): (&str, &str),
        container: &str,
    ) -> Result<Destination, Status> {
        caller.proven.check(container_instance)?;
        let (shared, region) = (self.shared(), caller.region.as_ref());
        let newest = shared.parts.consensus.view().in_region(region);
        let definition = match task_endpoint::find_including_stopped(container_instance, task, &newest) {
            Ok((_, definition)) => definition.clone(),
            Err(_) => {
                let view = shared.linearized_view(region).await?;
                let found = task_endpoint::find_including_stopped(container_instance, task, &view);
                found.map_err(Error::from)?.1.clone()
            }
        };
        let mut containers = definition.definition.container_definitions.iter();
        let log =
            containers.find(|known| known.name() == container).and_then(|it| it.log_configuration.as_ref());
        let log = log.filter(|log| log.log_driver() == ecs::LogDriver::Awslogs).ok_or_else(|| {
            let text = format!("Container {container} of task {task} does not log to awslogs.");
            ApiError::new(Exception::ResourceNotFound, text).into_status()
        })?;
        let option = |name: &str| log.options.get(name).map(String::as_str).unwrap_or_default();
        // If this installation does not serve `awslogs-region`, the definition was probably copied from elsewhere. Use
        // the task's region.
        let own = || SelectedRegion(region.cloned());
        Ok(Destination {
            group: option("awslogs-group").to_owned(),
            region: shared.parts.regions.choose(option("awslogs-region")).unwrap_or_else(own),
            creates_group: is_true(option("awslogs-create-group")),
        })
    }
}

/// Parses a boolean log option as Docker's log drivers do, with the syntax of Go's `strconv.ParseBool`.
fn is_true(option: &str) -> bool {
    matches!(option, "1" | "t" | "T" | "true" | "True" | "TRUE")
}

fn is_final(status: &Status) -> bool {
    matches!(status.code(), Code::NotFound | Code::InvalidArgument)
}

fn no_group() -> Status {
    validate::group_not_found().into_status()
}

fn failed(status: &Status) -> Status {
    let refused = aws_exception_of(status);
    Status::new(Code::FailedPrecondition, format!("{FAILED}: {}: {}", refused.name, refused.message))
}
