//! Makes the commands in a cure act on the right cluster and region, whichever the reader's profile selects.

use berth_state::state::Installation;
use berth_types::condition::{Condition, Resource};

const OF_CLUSTER: [&str; 11] = [
    "backup", "cluster", "compose", "domain", "image", "instance", "logs", "service", "task", "volume",
    "what-if",
];
const OF_REGION: [&str; 9] =
    ["capacity", "compose", "domain", "ingress", "notify", "rule", "schedule", "secret", "stack"];

/// Adds `--cluster` and `--region` to the commands that depend on them, unless there is only one choice.
pub(super) fn add_scope(condition: &mut Condition, whole: &Installation) {
    let region = whole.in_region(condition.region.as_ref());
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other resources belong to no cluster")]
    let cluster = match &condition.resource {
        Resource::Host(cluster, _) | Resource::Task(cluster, _) | Resource::Volume(cluster, _) => {
            Some(cluster)
        }
        Resource::Service(key) => Some(&key.cluster),
        _ => None,
    };
    let mut parts: Vec<String> = condition.cure.split('`').map(str::to_owned).collect();
    for command in parts.iter_mut().skip(1).step_by(2) {
        let noun = command.strip_prefix("berth ").and_then(|it| it.split(' ').next()).unwrap_or_default();
        let cluster = cluster.filter(|_| OF_CLUSTER.contains(&noun));
        let needs_region = !whole.regions.is_empty() && (cluster.is_some() || OF_REGION.contains(&noun));
        let cluster = cluster.filter(|it| it.as_str() != "default" || region.clusters().nth(1).is_some());
        let flags = [
            (" --cluster ", cluster.map(|it| it.as_str())),
            (" --region ", needs_region.then_some(region.scope().region.as_str())),
        ];
        for (flag, value) in flags {
            if let Some(value) = value.filter(|_| !command.contains(flag)) {
                command.extend([flag, value]);
            }
        }
    }
    condition.cure = parts.join("`");
}
