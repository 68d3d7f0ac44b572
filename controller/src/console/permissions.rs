//! Checks the logged-in user's permissions, so that pages can hide data that the user cannot read and disable actions
//! that the user cannot perform.
//!
//! The checks are dry runs of the API's own authorisation. They change nothing and are not in the audit trail.

use std::any::Any;
use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use berth_proto::admin::v1 as admin;
use berth_proto::capacity::v1 as capacity;
use berth_proto::cloudwatch::v1 as cloudwatch;
use berth_proto::ec2::v1 as ec2;
use berth_proto::ecr::v1 as ecr;
use berth_proto::ecs::v1 as ecs;
use berth_state::change::Change;
use berth_types::core::id::{Region, ServiceKey};
use berth_types::iam::access_key::Role;
use http::StatusCode;

use super::login::unauthenticated_response;
use super::{Console, REGION, error_response, json_response, origin, text};
use crate::api::auth::Principal;
use crate::api::authorization::Call;
use crate::limits::CONSOLE_PROBE_BYTES;
use crate::protocol::direct::{self, Fault};

/// Checks a list of requests for `/SERVICE/OPERATION`. For each request, the response has `null` if it is allowed, and
/// otherwise the denial.
pub(super) async fn check_permissions(
    State(console): State<Arc<Console>>,
    Path((service, operation)): Path<(String, String)>,
    request: Request,
) -> Response {
    let (request, body) = request.into_parts();
    if let Err(fault) = origin::check_change(&request.headers) {
        return error_response(StatusCode::FORBIDDEN, &fault);
    }
    let principal = match console.current_principal(&request.headers).await {
        Ok(principal) => principal.with_origin(&request.extensions).with_headers(&request.headers),
        Err(fault) => return unauthenticated_response(&fault),
    };
    let denials = async {
        let region = console.region(text(&request.headers, REGION))?;
        let body = console.body_budget.collect(body).await?;
        if body.bytes.len() > CONSOLE_PROBE_BYTES {
            return Err(Fault::malformed(format!("The list is longer than {CONSOLE_PROBE_BYTES} bytes.")));
        }
        let path = format!("/{service}/{operation}");
        let call = Call { principal: &principal, region: region.0.as_ref(), path: &path, granted_by: None };
        let denial = |message: &Vec<u8>| {
            console.authorizer.probe_encoded(call, message).err().map(|it| it.to_string())
        };
        Ok(direct::encode(&path, &body.bytes)?.iter().map(denial).collect::<Vec<_>>())
    };
    match denials.await {
        Ok(denials) => json_response(StatusCode::OK, serde_json::json!(denials).to_string()),
        Err(fault) => error_response(fault.status(), &fault),
    }
}

// === impl Console ===

impl Console {
    /// Returns whether the principal may describe the changed resource. If not, the resource's name must not be
    /// revealed.
    pub(super) fn may_see(&self, principal: &Principal, region: Option<&Region>, change: &Change) -> bool {
        if principal.role == Role::Admin {
            return true;
        }
        let may = |path: &str, request: &dyn Any| {
            self.authorizer.probe(Call { principal, region, path, granted_by: None }, request).is_ok()
        };
        let (one, some) =
            (|id: &dyn ToString| vec![id.to_string()], |id: &dyn ToString| Some(id.to_string()));
        let service = |key: &ServiceKey| {
            let (cluster, services) = (some(&key.cluster), one(&key.name));
            may(
                "/berth.ecs.v1.Services/DescribeServices",
                &ecs::DescribeServicesRequest { cluster, services, ..Default::default() },
            )
        };
        match change {
            Change::Cluster(name) => may(
                "/berth.ecs.v1.Clusters/DescribeClusters",
                &ecs::DescribeClustersRequest { clusters: one(name), ..Default::default() },
            ),
            Change::TaskDefinition(key) => may(
                "/berth.ecs.v1.TaskDefinitions/DescribeTaskDefinition",
                &ecs::DescribeTaskDefinitionRequest { task_definition: some(key), ..Default::default() },
            ),
            Change::Service(key) => service(key),
            Change::Task { id, .. } => self.feed.view().in_region(region).task(*id).is_some_and(|task| {
                let (cluster, tasks) = (some(&task.cluster), one(id));
                may(
                    "/berth.ecs.v1.Tasks/DescribeTasks",
                    &ecs::DescribeTasksRequest { cluster, tasks, ..Default::default() },
                )
            }),
            Change::Instance { id, cluster, .. } => may(
                "/berth.ecs.v1.ContainerInstances/DescribeContainerInstances",
                &ecs::DescribeContainerInstancesRequest {
                    cluster: some(cluster),
                    container_instances: one(id),
                    ..Default::default()
                },
            ),
            Change::AccessKey(_) => {
                may("/berth.admin.v1.Admin/ListAccessKeys", &admin::ListAccessKeysRequest::default())
            }
            Change::GuardDuty => may(
                "/berth.guardduty.v1.GuardDuty/ListFindings",
                &berth_proto::guardduty::v1::ListFindingsRequest::default(),
            ),
            Change::Vpc => may("/berth.ec2.v1.Networks/DescribeVpcs", &ec2::DescribeVpcsRequest::default()),
            Change::SecurityGroup(_) => may(
                "/berth.ec2.v1.Networks/DescribeSecurityGroups",
                &ec2::DescribeSecurityGroupsRequest::default(),
            ),
            Change::Alarm(name) => may(
                "/berth.cloudwatch.v1.Alarms/DescribeAlarms",
                &cloudwatch::DescribeAlarmsRequest { alarm_names: one(name), ..Default::default() },
            ),
            Change::Repository(name) => may(
                "/berth.ecr.v1.Registries/DescribeRepositories",
                &ecr::DescribeRepositoriesRequest { repository_names: one(name), ..Default::default() },
            ),
            Change::Group(name) if name.is_empty() => may(
                "/berth.capacity.v1.Capacity/DescribeMachineDrivers",
                &capacity::DescribeMachineDriversRequest {},
            ),
            Change::Group(name) => may(
                "/berth.capacity.v1.Capacity/DescribeCapacityGroup",
                &capacity::DescribeCapacityGroupRequest { name: name.clone() },
            ),
            Change::Job(key) => may(
                "/berth.jobs.v1.Jobs/DescribeJob",
                &berth_proto::jobs::v1::DescribeJobRequest { name: key.to_string() },
            ),
            // A change to the event history is always visible, because its notification contains no resource name.
            Change::History => true,
            Change::Manifest(_) => false,
        }
    }
}
