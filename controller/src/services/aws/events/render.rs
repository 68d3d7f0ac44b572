//! Berth's own events in AWS's formats. Sources: the ECS developer guide, "Automate responses to Amazon ECS errors using
//! EventBridge"; the CloudWatch user guide, "Alarm events and EventBridge"; the ECR user guide, "Amazon ECR events".

use berth_state::guardduty::view::finding;
use berth_state::state::State;
use berth_types::core::arn::fnv128;
use berth_types::core::id::Ids;
use berth_types::ecs::service::Rollout;
use berth_types::events::event::Event;
use berth_types::events::inbox::{Entry, EventPayload, Kind, Position};
use prost::Message as _;
use serde_json::{Value, json};

use crate::api::transport::Transport;
use crate::services::aws::ecs::render::container_instance;
use crate::services::aws::ecs::render::container_instance::Include;
use crate::services::aws::ecs::render::{Tags, task};

/// Renders an event as JSON. Its id is deterministic, so every leader assigns the same one.
pub(super) fn event(position: Position, entry: &Entry, view: &State, schema: &dyn Transport) -> String {
    let scope = view.scope();
    let time = entry.at.to_message().to_string();
    let unique = format!("{}/{position:?}/{time}", scope.region);
    let id = Ids::from_seed(fnv128(unique.as_bytes())).number();
    let guardduty = |detail_type: &str, detail: &str| {
        Event { id, source: "aws.guardduty", detail_type, time: entry.at, resources: &[], detail }
            .to_json(scope)
    };
    let compose = |kind: Kind, resources: &[String], detail_type: &str, detail: &str| {
        let (source, fixed) = kind.names();
        Event { id, source, detail_type: fixed.unwrap_or(detail_type), time: entry.at, resources, detail }
            .to_json(scope)
    };
    let own = |kind, resource: Option<String>, mut detail: Value| {
        if let Some(fields) = detail.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }
        compose(kind, resource.as_slice(), "", &detail.to_string())
    };
    match &entry.fact {
        EventPayload::Custom(custom) => custom.text.to_string(),
        EventPayload::Notice { detail_type, resources, detail } => {
            compose(Kind::Notice, resources, detail_type, detail)
        }
        EventPayload::Finding { detector, finding } => {
            guardduty("GuardDuty Finding", &finding::render(finding, detector, view).to_string())
        }
        EventPayload::Coverage { is_healthy, detail } => {
            let status = if *is_healthy { "Healthy" } else { "Unhealthy" };
            guardduty(&format!("GuardDuty Runtime Protection {status}"), detail)
        }
        EventPayload::Task(it) => {
            let message = task::task(it, view, Tags::Hidden);
            let mut detail = schema.json("berth.ecs.v1.Task", &message.encode_to_vec());
            detail["updatedAt"] = time.as_str().into();
            own(Kind::Task, message.task_arn, detail)
        }
        EventPayload::Instance { instance, name } => {
            let message = container_instance::instance(instance, view, Include::default());
            let mut detail = schema.json("berth.ecs.v1.ContainerInstance", &message.encode_to_vec());
            detail["clusterArn"] = scope.cluster(&instance.cluster).into();
            detail["eventName"] = name.as_str().into();
            detail["updatedAt"] = time.as_str().into();
            own(Kind::Instance, message.container_instance_arn, detail)
        }
        EventPayload::Deployment { service, id, rollout, reason } => {
            let (level, name) = match rollout {
                Rollout::InProgress => ("INFO", "SERVICE_DEPLOYMENT_IN_PROGRESS"),
                Rollout::Completed => ("INFO", "SERVICE_DEPLOYMENT_COMPLETED"),
                Rollout::Failed => ("ERROR", "SERVICE_DEPLOYMENT_FAILED"),
            };
            let detail = json!({
                "eventType": level, "eventName": name, "clusterArn": scope.cluster(&service.cluster),
                "deploymentId": id.to_string(), "updatedAt": time, "reason": reason,
            });
            own(Kind::Deployment, Some(scope.service(service)), detail)
        }
        EventPayload::Action { service, name, reason } => {
            let level = match name.as_str() {
                "SERVICE_STEADY_STATE" | "SERVICE_RECOVERED" | "SERVICE_OUTAGE_CLOSED" => "INFO",
                "SERVICE_TASK_START_IMPAIRED" | "SERVICE_DEGRADED" => "WARN",
                _ => "ERROR",
            };
            let detail = json!({
                "eventType": level, "eventName": name, "clusterArn": scope.cluster(&service.cluster),
                "createdAt": time, "reason": reason,
            });
            own(Kind::Action, Some(scope.service(service)), detail)
        }
        EventPayload::Alarm { name, description, previous, state, reason, evidence } => {
            let detail = json!({
                "alarmName": name,
                "state": {"value": state, "reason": reason, "reasonData": evidence, "timestamp": time},
                "previousState": {"value": previous},
                "configuration": {"description": description},
            });
            own(Kind::Alarm, Some(scope.alarm(name)), detail)
        }
        EventPayload::Image { repository, digest, tag, media_type } => {
            let detail = json!({
                "action-type": "PUSH", "result": "SUCCESS", "repository-name": repository,
                "image-digest": digest, "image-tag": tag, "manifest-media-type": media_type,
            });
            own(Kind::Image, None, detail)
        }
    }
}
