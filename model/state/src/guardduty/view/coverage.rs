//! Coverage: whether each cluster and host is really being watched. Only a running sensor that sees everything is healthy.

use std::collections::{BTreeMap, BTreeSet};

use berth_types::core::id::{ClusterName, InstanceId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::guardduty::detector::CLUSTER_TAG;
use berth_types::guardduty::limits::{ISSUES, RESTART_GRACE};
use serde_json::{Value, json};

use super::{is_monitored, seconds, without_blanks};
use crate::state::State;

pub const DISCONNECTED: &str = "The agent is not connected.";

/// The coverage of a cluster or a host.
pub struct Resource<'a> {
    pub arn: String,
    pub status: Status,
    issue: String,
    updated_at: Timestamp,
    subject: Subject<'a>,
}

/// The API shows all but the first as UNHEALTHY. A cluster has the highest status of its hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    Healthy,
    /// A gap that normally closes within moments, and is not worth an event yet.
    Starting,
    Gap,
    /// A cluster that is deliberately not monitored.
    Excluded,
}

enum Subject<'a> {
    Host(&'a ContainerInstance),
    Cluster { name: &'a ClusterName, hosts: usize, covered: usize, task_issues: Vec<String> },
}

/// Returns the coverage of all active clusters and their monitored hosts, or nothing if Runtime Monitoring is off.
pub fn resources(view: &State, now: Timestamp) -> Vec<Resource<'_>> {
    let Some(detector) = view.guardduty.monitoring() else { return Vec::new() };
    let (mut clusters, mut hosts) = (Vec::new(), BTreeMap::new());
    for name in view.clusters().map(|it| &it.name).filter(|name| view.active_cluster(name).is_some()) {
        let mut ids: BTreeSet<InstanceId> = view.instances_in(name).map(|it| it.id).collect();
        // Fargate tasks may run on the hosts of other clusters.
        ids.extend(view.tasks_in(name).filter(|task| !task.is_stopped()).map(|task| task.instance));
        ids.retain(|id| view.instance(*id).is_some_and(|it| it.status != InstanceStatus::Inactive));
        let mut cluster = Resource {
            arn: view.scope().cluster(name),
            status: Status::Excluded,
            issue: format!("The cluster is not monitored. Set its tag {CLUSTER_TAG} to true."),
            updated_at: detector.updated_at,
            subject: Subject::Cluster { name, hosts: ids.len(), covered: 0, task_issues: Vec::new() },
        };
        if is_monitored(view, name) {
            for instance in ids.iter().filter_map(|id| view.instance(*id)) {
                hosts.entry(instance.id).or_insert_with(|| host(instance, view, now));
            }
            cluster.summarize(ids.iter().filter_map(|id| hosts.get(id)).collect(), view);
        }
        clusters.push(cluster);
    }
    clusters.extend(hosts.into_values());
    clusters
}

// === impl Resource ===

impl Resource<'_> {
    /// Renders GuardDuty's `CoverageResource`.
    pub fn render(&self, detector: &str, view: &State) -> Value {
        without_blanks(json!({
            "resourceId": self.arn.rsplit('/').next(), "detectorId": detector, "accountId": view.scope().account,
            "coverageStatus": status_name(self.status == Status::Healthy), "issue": self.issue,
            "updatedAt": seconds(self.updated_at), "resourceDetails": self.details(view),
        }))
    }

    /// Renders the `detail` of the event for a change to this status.
    pub fn event(&self, view: &State, now: Timestamp) -> Value {
        let is_healthy = self.status == Status::Healthy;
        json!({
            "schemaVersion": "1.0", "resourceAccountId": view.scope().account,
            "currentStatus": status_name(is_healthy), "previousStatus": status_name(!is_healthy),
            "resourceDetails": without_blanks(self.details(view)), "issue": self.issue, "lastUpdatedAt": now.unix_ms(),
        })
    }

    fn details(&self, view: &State) -> Value {
        let management = if self.status == Status::Excluded { "DISABLED" } else { "AUTO_MANAGED" };
        match &self.subject {
            Subject::Host(instance) => json!({"resourceType": "EC2", "ec2InstanceDetails": {
                "instanceId": instance.spec.ec2_instance_id(), "instanceType": instance.attribute("ecs.instance-type"),
                "clusterArn": view.scope().cluster(&instance.cluster), "managementType": management,
                "agentDetails": {"version": instance.spec.version_info.as_ref().map(|it| it.agent_version())},
            }}),
            Subject::Cluster { name, hosts, covered, task_issues } => {
                json!({"resourceType": "ECS", "ecsClusterDetails": {
                    "clusterName": name.as_str(),
                    "fargateDetails": {"issues": task_issues, "managementType": management},
                    "containerInstanceDetails": {"coveredContainerInstances": covered, "compatibleContainerInstances": hosts},
                }})
            }
        }
    }

    /// Derives a monitored cluster's coverage from that of its hosts.
    fn summarize(&mut self, mut hosts: Vec<&Resource<'_>>, view: &State) {
        let Subject::Cluster { name, covered, task_issues, .. } = &mut self.subject else { return };
        hosts.sort_by_key(|host| std::cmp::Reverse(host.status));
        let (mut issues, mut sandboxed) = (Vec::new(), Vec::new());
        for host in &hosts {
            let Subject::Host(instance) = &host.subject else { continue };
            if host.status != Status::Healthy {
                issues.push(format!("Host {}: {}", instance.spec.ec2_instance_id(), host.issue));
            }
            let ids = view.guardduty.sensor_status(instance.id).into_iter().flat_map(|it| &it.sandboxed);
            let tasks = ids.filter_map(|id| view.task(*id));
            let tasks =
                tasks.filter(|it| it.instance == instance.id && it.cluster == **name && !it.is_stopped());
            sandboxed
                .extend(tasks.map(|it| {
                    format!("Task {} runs in a sandbox, which the sensor cannot see into.", it.id)
                }));
            self.updated_at = self.updated_at.max(host.updated_at);
        }
        *covered = hosts.len() - issues.len();
        let worst = hosts.first().map_or(Status::Healthy, |host| host.status);
        self.status = if sandboxed.is_empty() { worst } else { Status::Gap };
        *task_issues = shortened(sandboxed, "sandboxed tasks");
        self.issue = [shortened(issues, "hosts with issues"), task_issues.clone()].concat().join(" ");
    }
}

fn host<'a>(instance: &'a ContainerInstance, view: &State, now: Timestamp) -> Resource<'a> {
    let is_restarting = instance.agent_ended_at.is_some_and(|at| now.since(at) < RESTART_GRACE);
    let (status, issue) = match view.guardduty.sensor_status(instance.id) {
        _ if !instance.has_agent() => {
            (if is_restarting { Status::Starting } else { Status::Gap }, DISCONNECTED.to_owned())
        }
        None => (Status::Starting, "The sensor has not started yet.".to_owned()),
        Some(sensor) => match (&sensor.failure, sensor.lost_events) {
            (Some(failure), _) => (Status::Gap, failure.clone()),
            (None, 0) => (Status::Healthy, String::new()),
            (None, lost) => (Status::Gap, format!("The sensor lost {lost} events.")),
        },
    };
    let changed_at = view.guardduty.sensors.get(&instance.id).map(|sensor| sensor.changed_at);
    Resource {
        arn: view.scope().container_instance(&instance.cluster, instance.id),
        status,
        issue,
        updated_at: changed_at.max(instance.agent_ended_at).unwrap_or_default().max(instance.connected_at),
        subject: Subject::Host(instance),
    }
}

fn shortened(mut issues: Vec<String>, what: &str) -> Vec<String> {
    let count = issues.len();
    if count > ISSUES {
        issues.truncate(ISSUES);
        issues.push(format!("There are {count} {what} in all."));
    }
    issues
}

fn status_name(is_healthy: bool) -> &'static str {
    if is_healthy { "HEALTHY" } else { "UNHEALTHY" }
}
