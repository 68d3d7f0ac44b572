//! Renders diagnoses, and decides who sees the output of containers.

use berth_planners::ecs::diagnosis;
use berth_proto::admin::v1::ReadLogsRequest;
use berth_proto::ecs::v1 as pb;
use berth_proto::operation::StreamOperation as _;
use berth_state::state::State;
use berth_types::core::id::ClusterName;
use berth_types::ecs::diagnosis::Cause;
use berth_types::ecs::service::Service;
use tonic::Request;

use crate::api::authorization::probe::Probe;

/// The caller of a request whose response may quote a container.
pub(crate) struct Reader(Option<Probe>);

// === impl Reader ===

impl Reader {
    pub(crate) fn of<Q>(request: &Request<Q>) -> Self {
        Self(request.extensions().get::<Probe>().cloned())
    }

    /// Returns whether the caller may read the logs of a task's container, or of all its containers for an empty name.
    pub(crate) fn may_read(&self, cluster: &ClusterName, task: &str, container: &str) -> bool {
        let request = ReadLogsRequest {
            cluster: cluster.to_string(),
            task: task.to_owned(),
            container: container.to_owned(),
            ..ReadLogsRequest::default()
        };
        self.0.as_ref().is_some_and(|probe| probe.allows(ReadLogsRequest::PATH, &request))
    }
}

pub(crate) fn render(service: &Service, view: &State, reader: &Reader) -> Option<pb::Diagnosis> {
    let (found, verdict) = (diagnosis::of_service(view, service)?, service.verdict());
    let task = found.task.map(|id| id.to_string()).unwrap_or_default();
    let output = Some(diagnosis::output(view, &found))
        .filter(|lines| !lines.is_empty() && reader.may_read(&service.key.cluster, &task, &found.container));
    let mut message = pb::Diagnosis {
        cause: found.cause.name().to_owned(),
        message: verdict.map_or_else(|| found.summary(), |verdict| verdict.message()),
        cure: verdict.map_or_else(|| found.cure(), |verdict| verdict.cure()),
        deployment: found.deployment.to_string(),
        output: output.unwrap_or_default().to_vec(),
        outcome: verdict.map_or("", |verdict| verdict.outcome.name()).to_owned(),
        container: found.container,
        task,
        ..pb::Diagnosis::default()
    };
    match found.cause {
        Cause::Exited { code } => message.exit_code = Some(code),
        Cause::HealthCheckCannotRun { exit_code } | Cause::HealthCheckFails { exit_code, .. } => {
            message.exit_code = exit_code;
        }
        Cause::OutOfMemory { limit_mib } => message.memory_limit_mib = limit_mib.map(u32::cast_signed),
        Cause::LoopbackAddress { address } => {
            message.port = Some(address.port().into());
            message.listening = vec![address.to_string()];
        }
        Cause::OtherPort { port, listeners } => {
            message.port = Some(port.into());
            message.listening = listeners.iter().map(ToString::to_string).collect();
        }
        Cause::NotListening { port } => message.port = Some(port.into()),
        Cause::LoadBalancerCheckFails { port, status, .. } => {
            message.port = Some(port.into());
            message.http_status = status.map(u32::cast_signed);
        }
        Cause::FailedToStart { .. } | Cause::WrongArchitecture { .. } | Cause::ServerErrors { .. } => {}
    }
    Some(message)
}
