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
use crate::store::logs::kept::Writers;

/// The prefix of Fargate's error message for a log stream that cannot be created.
const FAILED: &str = "failed to validate logger args: create stream has been retried 1 times: failed to create \
     Cloudwatch log stream";

/// Where a container's log goes.
struct Destination {
    /// The container's name in the archive.
    writer: String,
    place: Place,
}

enum Place {
    /// The log group of `awslogs`.
    Group { name: String, region: SelectedRegion, is_created: bool },
    /// The log is kept by default, under this id.
    Kept(u64),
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
        let Place::Group { name, region, is_created } = destination.place else { return Ok(()) };
        let shared = self.shared();
        let view = shared.linearized_view(region.0.as_ref()).await?;
        let known = view.log_group(&name).map(|group| group.id);
        let group_id = match known {
            Some(id) => id,
            None if is_created => {
                let mut create = Request::new(logs::CreateLogGroupRequest {
                    log_group_name: Some(name.clone()),
                    ..Default::default()
                });
                *create.extensions_mut() = extensions;
                create.extensions_mut().insert(region.clone());
                match self.create_log_group(create).await {
                    // Another container created the log group first.
                    Err(status) if status.code() == Code::AlreadyExists => {}
                    made => drop(made?),
                }
                let view = shared.linearized_view(region.0.as_ref()).await?;
                view.log_group(&name).map(|group| group.id).ok_or_else(|| failed(&no_group()))?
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
        let (shared, Destination { writer, place }) = (self.shared(), destination);
        let (group_id, stream) = match place {
            Place::Kept(id) => (id, writer.clone()),
            Place::Group { name, region, .. } => match self.group_id(&name, &region).await? {
                Some(id) => (id, request.stream),
                None => return Ok(Some(validate::group_not_found().message)),
            },
        };
        let at_ms = shared.now().unix_ms();
        let event = |event: pb::ContainerLogEvent| {
            let at = Position { timestamp_ms: event.timestamp_ms, order: event.order, origin: event.origin };
            peer::LogEvent { key: Some(at.to_message()), ingested_at_ms: at_ms, message: event.message }
        };
        let events = request.events.into_iter().map(event).collect();
        let store = peer::StoreLogsRequest { group_id, stream, at_ms, events, writer, ..Default::default() };
        shared.archive(store).await?;
        Ok(None)
    }

    async fn group_id(&self, name: &str, region: &SelectedRegion) -> Result<Option<u64>, Status> {
        // The local view usually has the log group. Pay for a linearizable read only if it does not.
        let newest = self.shared().parts.consensus.view().in_region(region.0.as_ref());
        if let Some(group) = newest.log_group(name) {
            return Ok(Some(group.id));
        }
        Ok(self.shared().linearized_view(region.0.as_ref()).await?.log_group(name).map(|group| group.id))
    }

    /// Returns the container's log destination, which its task definition decides.
    async fn destination(
        &self,
        caller: &Caller,
        (container_instance, task): (&str, &str),
        container: &str,
    ) -> Result<Destination, Status> {
        caller.proven.check(container_instance)?;
        let (shared, region) = (self.shared(), caller.region.as_ref());
        let mut view = shared.parts.consensus.view().in_region(region);
        if task_endpoint::find_including_stopped(container_instance, task, &view).is_err() {
            view = shared.linearized_view(region).await?;
        }
        let (found, definition) =
            task_endpoint::find_including_stopped(container_instance, task, &view).map_err(Error::from)?;
        let defined = definition.definition.container_definitions.iter().find(|it| it.name() == container);
        let writers = Writers::of_task(found, &view);
        let place = match defined.map(|it| &it.log_configuration) {
            Some(None) if view.keeps_logs_of(found) => Place::Kept(writers.group_id()),
            Some(Some(log)) if log.log_driver() == ecs::LogDriver::Awslogs => {
                let option = |name: &str| log.options.get(name).map(String::as_str).unwrap_or_default();
                // If this installation does not serve `awslogs-region`, the definition was probably copied from elsewhere.
                // Use the task's region.
                let own = || SelectedRegion(region.cloned());
                Place::Group {
                    name: option("awslogs-group").to_owned(),
                    region: shared.parts.regions.choose(option("awslogs-region")).unwrap_or_else(own),
                    is_created: is_true(option("awslogs-create-group")),
                }
            }
            _ => {
                let text = format!("Container {container} of task {task} does not log to awslogs.");
                return Err(ApiError::new(Exception::ResourceNotFound, text).into_status());
            }
        };
        Ok(Destination { writer: writers.name(container, &found.id.to_string()), place })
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
