//! The metrics of Auto Scaling groups. Source of names, dimensions and units: EC2 Auto Scaling user guide, "CloudWatch
//! metrics for Amazon EC2 Auto Scaling", and ECS developer guide, "Amazon ECS cluster auto scaling".

use berth_planners::autoscaling as plan;
use berth_state::autoscaling::view;
use berth_state::ecs::view::capacity_provider;
use berth_state::state::State;
use berth_types::autoscaling::scaling::{CPU_METRIC, DIMENSION, MEMORY_METRIC};
use berth_types::autoscaling::{Drivers, Group};
use berth_types::cloudwatch::metric::Stats;
use berth_types::core::time::Timestamp;

use super::points::{Points, metric};
use super::usage::Minute;

// === impl Points ===

impl Points {
    pub(super) fn add_groups(&mut self, view: &State, drivers: &Drivers, ended: &Minute) {
        for group in view.asg().groups() {
            self.add_group_utilization(view, group, ended);
            self.add_group_sizes(view, group);
            self.reservation(view, drivers, group);
        }
    }

    /// Adds a group's utilisation metrics, with one sample for each machine, as EC2 aggregates them.
    fn add_group_utilization(&mut self, view: &State, group: &Group, ended: &Minute) {
        let machines = view.asg().machines_of(&group.name);
        let used: Vec<[f64; 2]> =
            machines.filter_map(|machine| ended.mean_of_host(machine.instance?)).collect();
        let dimensions = [(DIMENSION, group.name.clone())];
        for (at, (namespace, name)) in [CPU_METRIC, MEMORY_METRIC].into_iter().enumerate() {
            if let Some(stats) = used.iter().map(|percents| Stats::of(percents[at], 1.0)).reduce(Stats::merge)
            {
                self.add(metric((namespace, &dimensions), name), "Percent", stats);
            }
        }
    }

    fn add_group_sizes(&mut self, view: &State, group: &Group) {
        let dimensions = [(DIMENSION, group.name.clone())];
        let count = |state: &str| {
            let machines = view.asg().machines_of(&group.name);
            u32::try_from(machines.filter(|machine| machine.lifecycle_state().starts_with(state)).count())
                .unwrap_or(u32::MAX)
        };
        for enabled in &group.spec.enabled_metrics {
            // Berth has no instance weights, standby instances or warm pools, so the metrics for them are plain machine
            // counts or zero.
            let value = match enabled.metric() {
                "GroupMinSize" => group.min,
                "GroupMaxSize" => group.max,
                "GroupDesiredCapacity" | "GroupAndWarmPoolDesiredCapacity" => group.desired,
                "GroupInServiceInstances" | "GroupInServiceCapacity" => count("InService"),
                "GroupPendingInstances" | "GroupPendingCapacity" => count("Pending"),
                "GroupTerminatingInstances" | "GroupTerminatingCapacity" => count("Terminating"),
                "GroupTotalInstances" | "GroupTotalCapacity" | "GroupAndWarmPoolTotalCapacity" => count(""),
                _ => 0,
            };
            self.one(("AWS/AutoScaling", &dimensions), enabled.metric(), "None", value.into());
        }
    }

    fn reservation(&mut self, view: &State, drivers: &Drivers, group: &Group) {
        let provider =
            capacity_provider::of_group(view, &group.name).filter(|_| view::is_managed(view, group));
        let Some(provider) = provider else { return };
        let Some(cluster) = capacity_provider::used_by(view, &provider.name) else { return };
        let end = Timestamp::from_unix_ms((i64::from(self.minute) + 1) * 60_000);
        let dimensions =
            [("CapacityProviderName", provider.name.clone()), ("ClusterName", cluster.to_string())];
        let percent = plan::explain(view, drivers, group, end).reservation;
        self.one(("AWS/ECS/ManagedScaling", &dimensions), "CapacityProviderReservation", "Percent", percent);
    }
}
