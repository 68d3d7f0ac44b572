//! Notes the volumes whose data stays in the source, and keeps their services from starting on empty storage.

use std::path::Path;

use serde_json::{Value, json};

use super::draft::{logical_id, stack_of};
use super::properties::is_blank;
use super::{Draft, items, text};

/// The paths that each host fills itself.
const OF_THE_HOST: [&str; 9] = [
    "/cgroup",
    "/dev",
    "/etc/localtime",
    "/proc",
    "/run",
    "/sys",
    "/var/lib/docker/containers",
    "/var/log",
    "/var/run",
];
/// Holds back a daemon, which has no desired count.
const DAEMON_ATTRIBUTE: &str = "imported-data";

pub(super) fn note(draft: &mut Draft, service: &Value, definition: &Value) {
    let service_name = text(&service["serviceName"]);
    for volume in items(&definition["volumes"]) {
        let name = text(&volume["name"]);
        let remedy = if let Some(id) = volume["efsVolumeConfiguration"]["fileSystemId"].as_str() {
            format!("; map {id} with the agents' --file-system")
        } else if has_data(service, volume) {
            String::new()
        } else {
            continue;
        };
        draft.note(
            &format!("service {service_name}"),
            format!("the data of the volume {name} is not copied{remedy}"),
        );
        draft.with_data.insert(service_name.to_owned());
    }
}

/// Gives the services with data no tasks, also against their auto scaling.
pub(super) fn hold_back(draft: &mut Draft) {
    for name in std::mem::take(&mut draft.with_data) {
        let Some((_, service)) = draft.resources.get_mut(&logical_id("Service", &name)) else { continue };
        let own = &mut service["Properties"];
        let mut steps = Vec::new();
        if own["SchedulingStrategy"] == "DAEMON" {
            let constraint =
                json!({"Type": "memberOf", "Expression": format!("attribute:{DAEMON_ATTRIBUTE} exists")});
            own["PlacementConstraints"] =
                items(&own["PlacementConstraints"]).cloned().chain([constraint]).collect();
            steps.push(format!("remove the constraint on {DAEMON_ATTRIBUTE}"));
        } else {
            steps.push(format!(
                "set DesiredCount to {}",
                std::mem::replace(&mut own["DesiredCount"], 0.into())
            ));
        }
        if let Some((_, target)) = draft.resources.get_mut(&logical_id("Scaling", &name)) {
            let own = &mut target["Properties"];
            let minimum = std::mem::replace(&mut own["MinCapacity"], 0.into());
            own["SuspendedState"] = json!({"DynamicScalingInSuspended": true, "DynamicScalingOutSuspended": true, "ScheduledScalingSuspended": true});
            steps.push(format!("MinCapacity to {minimum} and the entries of SuspendedState to false"));
        }
        let (steps, file) = (steps.join(", "), stack_of(&name));
        draft.note(&format!("service {name}"), format!("starts no tasks; once its data is in place, {steps} in {file}.json, or import with --keep-counts"));
    }
}

fn has_data(service: &Value, volume: &Value) -> bool {
    let path = text(&volume["host"]["sourcePath"]);
    let docker = &volume["dockerVolumeConfiguration"];
    let is_of_the_host =
        matches!(path, "" | "/") || OF_THE_HOST.iter().any(|own| Path::new(path).starts_with(own));
    !is_of_the_host
        || docker["scope"] == "shared"
        || !is_blank(&docker["driverOpts"])
        || items(&service["volumeConfigurations"]).any(|one| one["name"] == volume["name"])
}
