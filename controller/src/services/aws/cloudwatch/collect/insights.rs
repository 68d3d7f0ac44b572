//! The Container Insights metrics of clusters that enable it. The "enhanced" setting adds metrics for individual tasks,
//! containers and instances. Source of names, dimensions and units: CloudWatch user guide, "Amazon ECS Container
//! Insights metrics".

use std::collections::BTreeMap;

use berth_proto::agent::v1::HostSample;
use berth_proto::ecs::v1::{ClusterSetting, ClusterSettingName};
use berth_state::state::State;
use berth_types::cloudwatch::metric::Stats;
use berth_types::core::id::TaskId;
use berth_types::ecs::cluster::Cluster;
use berth_types::ecs::service::Service;
use berth_types::ecs::task::DesiredStatus;

use super::clusters::{cluster_dimensions, service_dimensions};
use super::points::{MetricScope, Points, metric};
use super::usage::{Minute, ShareSelector, THROUGHPUT_METRICS, Tally, total_share, total_throughput};
use crate::store::metrics::key::TASK;

const INSIGHTS: &str = "ECS/ContainerInsights";

/// One entry each for CPU and memory: its spelling in metric names (`CpuReserved`, `ContainerCpuUtilization`), its
/// unit, and the function that selects its usage totals.
const KINDS: [(&str, &str, ShareSelector); 2] =
    [("Cpu", "None", |tally| tally.cpu), ("Memory", "Megabytes", |tally| tally.memory)];

type HostSelector = fn(&HostSample) -> f64;

/// The host utilisation metrics, each with the function that reads it from a sample.
const HOST_METRICS: [(&str, HostSelector); 3] = [
    ("instance_cpu_utilization", |host| host.cpu),
    ("instance_memory_utilization", |host| host.memory),
    ("instance_filesystem_utilization", |host| host.disk),
];

/// The usage totals of tasks or containers, grouped by the value of a metric dimension.
type TalliesByDimension<'a> = BTreeMap<&'a str, Vec<&'a Tally>>;

fn number(count: usize) -> f64 {
    f64::from(u32::try_from(count).unwrap_or(u32::MAX))
}

/// Returns a cluster's `containerInsights` setting, such as "enabled" or "enhanced", or "" if it is unset.
fn setting(cluster: &Cluster) -> &str {
    let is_it = |setting: &&ClusterSetting| setting.name() == ClusterSettingName::ContainerInsights;
    cluster.spec.settings.iter().find(is_it).map_or("", ClusterSetting::value)
}

fn containers<'a>(tasks: &[&'a Tally]) -> TalliesByDimension<'a> {
    let mut by = TalliesByDimension::new();
    for (name, container) in tasks.iter().flat_map(|task| &task.containers) {
        by.entry(name).or_default().push(container);
    }
    by
}

// === impl Points ===

impl Points {
    pub(super) fn insights(&mut self, view: &State, ended: &Minute) {
        for cluster in view.clusters() {
            let is_enhanced = match setting(cluster) {
                "enhanced" => true,
                "enabled" => false,
                _ => continue,
            };
            for service in view.services_in(&cluster.name) {
                let tasks = ended.of_service(&self.region, &service.key);
                self.insights_of_service(view, service, &tasks);
                if is_enhanced {
                    self.add_containers(&service_dimensions(service), &tasks);
                }
            }
            let tasks = ended.of_cluster(&self.region, &cluster.name);
            self.insights_of_cluster(
                view,
                cluster,
                &tasks.iter().map(|(_, tally)| *tally).collect::<Vec<_>>(),
            );
            self.add_hosts(view, cluster, ended, is_enhanced);
            if is_enhanced {
                tasks.into_iter().for_each(|(id, tally)| self.add_task(cluster, id, tally));
            }
        }
    }

    fn insights_of_service(&mut self, view: &State, service: &Service, tasks: &[&Tally]) {
        let dimensions = service_dimensions(service);
        let place = (INSIGHTS, dimensions.as_slice());
        self.consumption(place, "", tasks);
        self.add_task_totals(place, tasks);
        let wanted = view.tasks_of(&service.key).filter(|task| !task.is_stopped());
        let (running, others): (Vec<_>, Vec<_>) = wanted.partition(|task| task.is_running());
        let pending = others.iter().filter(|task| task.desired == DesiredStatus::Running);
        for (name, value) in [
            ("RunningTaskCount", number(running.len())),
            ("PendingTaskCount", number(pending.count())),
            ("DesiredTaskCount", service.desired_count.into()),
            ("DeploymentCount", number(service.deployments.len())),
            ("TaskSetCount", number(service.task_sets.len())),
        ] {
            self.count(place, name, value);
        }
    }

    fn insights_of_cluster(&mut self, view: &State, cluster: &Cluster, tasks: &[&Tally]) {
        let own = cluster_dimensions(cluster);
        self.consumption((INSIGHTS, &own), "", tasks);
        self.add_task_totals((INSIGHTS, &own), tasks);
        let mut families = TalliesByDimension::new();
        for tally in tasks {
            families.entry(&tally.family).or_default().push(tally);
        }
        for (family, tasks) in families {
            let [cluster] = own.clone();
            let dimensions = [cluster, ("TaskDefinitionFamily", family.to_owned())];
            self.consumption((INSIGHTS, &dimensions), "", &tasks);
            self.add_task_totals((INSIGHTS, &dimensions), &tasks);
        }
        let running = view.tasks_in(&cluster.name).filter(|task| task.is_running()).count();
        for (name, count) in [
            ("TaskCount", running),
            (
                "ServiceCount",
                view.services_in(&cluster.name).filter(|it| it.key.name.daemon().is_none()).count(),
            ),
            ("ContainerInstanceCount", view.instances_in(&cluster.name).count()),
        ] {
            self.count((INSIGHTS, &own), name, number(count));
        }
    }

    /// Adds the total reservation, usage and I/O metrics of tasks or containers. `word` is the prefix of the metric
    /// names.
    fn consumption(&mut self, metric_scope: MetricScope<'_>, word: &str, tallies: &[&Tally]) {
        if tallies.is_empty() {
            return;
        }
        for (kind, unit, share) in &KINDS {
            let all = total_share(tallies, *share);
            self.one(metric_scope, &format!("{word}{kind}Utilized"), unit, all.used);
            self.one(metric_scope, &format!("{word}{kind}Reserved"), unit, all.reserved);
        }
        for (at, name) in THROUGHPUT_METRICS.iter().enumerate() {
            self.one(metric_scope, &format!("{word}{name}"), "Bytes/Second", total_throughput(tallies, at));
        }
    }

    /// Adds the metrics that exist only for whole tasks: restarts and ephemeral storage.
    fn add_task_totals(&mut self, metric_scope: MetricScope<'_>, tasks: &[&Tally]) {
        if !tasks.is_empty() {
            self.count(
                metric_scope,
                "RestartCount",
                tasks.iter().map(|tally| f64::from(tally.restarts)).sum(),
            );
        }
        let disk = total_share(tasks, |tally| tally.disk);
        if disk.reserved > 0.0 {
            let gigabytes = |mib: f64| mib / 1_024.0;
            self.one(metric_scope, "EphemeralStorageReserved", "Gigabytes", gigabytes(disk.reserved));
            self.one(metric_scope, "EphemeralStorageUtilized", "Gigabytes", gigabytes(disk.used));
        }
    }

    /// Adds metrics for each container name of a service, aggregated over all its tasks.
    fn add_containers(&mut self, service: &[(&'static str, String)], tasks: &[&Tally]) {
        for (name, containers) in containers(tasks) {
            let dimensions = [service, &[("ContainerName", name.to_owned())]].concat();
            self.consumption((INSIGHTS, &dimensions), "Container", &containers);
            self.utilization((INSIGHTS, &dimensions), "Container", &containers);
        }
    }

    /// Adds the utilisation metrics of one task and of each of its containers.
    fn add_task(&mut self, cluster: &Cluster, id: TaskId, tally: &Tally) {
        let family = ("TaskDefinitionFamily", tally.family.clone());
        let own = [cluster_dimensions(cluster).as_slice(), &[family, (TASK, id.to_string())]].concat();
        self.utilization((INSIGHTS, &own), "Task", &[tally]);
        for (name, containers) in containers(&[tally]) {
            let dimensions = [own.as_slice(), &[("ContainerName", name.to_owned())]].concat();
            self.utilization((INSIGHTS, &dimensions), "Container", &containers);
        }
    }

    fn utilization(&mut self, metric_scope: MetricScope<'_>, word: &str, tallies: &[&Tally]) {
        for (kind, _, share) in &KINDS {
            if let Some(percent) = total_share(tallies, *share).percent() {
                self.one(metric_scope, &format!("{word}{kind}Utilization"), "Percent", percent);
            }
        }
    }

    /// Adds the aggregate host metrics of a cluster and, if `is_enhanced`, those of each host.
    fn add_hosts(&mut self, view: &State, cluster: &Cluster, ended: &Minute, is_enhanced: bool) {
        let own = cluster_dimensions(cluster);
        let mut all: BTreeMap<&str, (&str, Stats)> = BTreeMap::new();
        for instance in view.instances_in(&cluster.name).filter(|instance| instance.connected) {
            let running = view.tasks_on(instance.id).filter(|task| task.is_running()).count();
            let used = ended
                .of_host(instance.id)
                .into_iter()
                .flat_map(|host| HOST_METRICS.iter().map(|(name, part)| (*name, "Percent", part(host))));
            let ec2 = instance.spec.ec2_instance_id.clone().map(|id| ("InstanceId", id));
            let id = ("ContainerInstanceId", instance.id.to_string());
            let dimensions: Vec<_> = own.iter().cloned().chain([id]).chain(ec2).collect();
            for (name, unit, value) in
                used.chain([("instance_number_of_running_tasks", "Count", number(running))])
            {
                let stats = Stats::of(value, 1.0);
                all.entry(name).and_modify(|(_, all)| *all = all.merge(stats)).or_insert((unit, stats));
                if is_enhanced {
                    self.one((INSIGHTS, &dimensions), name, unit, value);
                }
            }
        }
        for (name, (unit, stats)) in all {
            self.add(metric((INSIGHTS, &own), name), unit, stats);
        }
    }
}
