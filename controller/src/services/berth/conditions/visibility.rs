//! Decides who sees a condition: whoever may make the call that describes its resource.

use std::any::Any;

use berth_proto::admin::v1 as admin;
use berth_proto::ecs::v1 as ecs;
use berth_proto::{acm, backup, capacity, cloudformation, cloudwatch, events, host, jobs, volume};
use berth_state::state::State;
use berth_types::condition::Resource;

use crate::api::authorization::probe::Probe;

pub(crate) fn allows(probe: &Probe, region: &State, resource: &Resource) -> bool {
    let may =
        |path: &str, request: &dyn Any| probe.allows_in(region.region(), &format!("/berth.{path}"), request);
    let (one, some) = (|id: &dyn ToString| vec![id.to_string()], |id: &dyn ToString| Some(id.to_string()));
    match resource {
        Resource::Installation => may(
            "admin.v1.Conditions/DescribeNotificationSettings",
            &admin::DescribeNotificationSettingsRequest {},
        ),
        Resource::Controllers => may("admin.v1.Admin/ListControllers", &admin::ListControllersRequest {}),
        Resource::Certificates => {
            may("acm.v1.Certificates/ListCertificates", &acm::v1::ListCertificatesRequest::default())
        }
        Resource::Backups => may("backup.v1.Backups/DescribeBackups", &backup::v1::DescribeBackupsRequest {}),
        Resource::Ingress => may("admin.v1.Ingress/DescribeIngress", &admin::DescribeIngressRequest {}),
        Resource::Reboots => {
            may("admin.v1.Reboots/DescribeReboots", &admin::DescribeRebootsRequest::default())
        }
        Resource::Host(cluster, id) => {
            let request = ecs::DescribeContainerInstancesRequest {
                cluster: some(cluster),
                container_instances: one(id),
                ..Default::default()
            };
            may("ecs.v1.ContainerInstances/DescribeContainerInstances", &request)
                || may("host.v1.Hosts/ListHostStatus", &host::v1::ListHostStatusRequest::default())
        }
        Resource::Service(key) => may(
            "ecs.v1.Services/DescribeServices",
            &ecs::DescribeServicesRequest {
                cluster: some(&key.cluster),
                services: one(&key.name),
                ..Default::default()
            },
        ),
        Resource::Task(cluster, id) => may(
            "ecs.v1.Tasks/DescribeTasks",
            &ecs::DescribeTasksRequest { cluster: some(cluster), tasks: one(id), ..Default::default() },
        ),
        Resource::Volume(cluster, _) => may(
            "volume.v1.Volumes/DescribeVolumes",
            &volume::v1::DescribeVolumesRequest { cluster: cluster.to_string(), ..Default::default() },
        ),
        Resource::Stack(name) => may(
            "cloudformation.v1.Stacks/DescribeStacks",
            &cloudformation::v1::DescribeStacksRequest { stack_name: some(name), ..Default::default() },
        ),
        Resource::Schedule(name) => {
            may("jobs.v1.Jobs/DescribeJob", &jobs::v1::DescribeJobRequest { name: name.clone() })
        }
        Resource::Rule(key) => may(
            "events.v1.EventBridge/DescribeRule",
            &events::v1::DescribeRuleRequest { name: some(&key.name), event_bus_name: some(&key.bus) },
        ),
        Resource::Alarm(name) => may(
            "cloudwatch.v1.Alarms/DescribeAlarms",
            &cloudwatch::v1::DescribeAlarmsRequest { alarm_names: one(name), ..Default::default() },
        ),
        Resource::Group(name) => may(
            "capacity.v1.Capacity/DescribeCapacityGroup",
            &capacity::v1::DescribeCapacityGroupRequest { name: name.clone() },
        ),
    }
}
