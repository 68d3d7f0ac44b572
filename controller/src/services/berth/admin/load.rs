//! The `DescribeLoad` handler: the running tasks of a cluster and their resource usage.

use std::collections::BTreeMap;

use berth_proto::admin::v1 as pb;
use berth_state::ecs::view::name;
use berth_types::core::id::Region;
use tonic::Status;

use crate::api::error::{Error, IntoStatus};
use crate::api::handlers::{ScopedRequest as _, Shared, note_cluster};
use crate::relay::samples::used;

/// Returns a cluster's capacity, and the reserved and used resources of each running task.
pub(super) async fn describe(
    shared: &Shared,
    region: Option<&Region>,
    request: &pb::DescribeLoadRequest,
) -> Result<pb::DescribeLoadResponse, Status> {
    note_cluster(request.cluster());
    let view = shared.linearized_view(region).await?;
    let cluster = name::active_cluster(Some(&request.cluster), &view).map_err(IntoStatus::into_status)?;
    let samples = shared.parts.usage.all().await.map_err(Error::from)?;
    let uses: BTreeMap<&str, _> =
        samples.iter().map(|sample| (sample.task_id.as_str(), used(sample))).collect();
    let running = view.tasks_in(&cluster.name).filter(|task| task.is_running());
    let tasks = running.map(|task| {
        let task_id = task.id.to_string();
        let used = uses.get(task_id.as_str());
        pb::TaskLoad {
            service: task.service().map(|key| key.name.to_string()).unwrap_or_default(),
            container_instance_id: task.instance.to_string(),
            reserved_cpu_units: task.held.cpu_units,
            reserved_memory_mib: task.held.memory_mib,
            used_cpu_units: used.map(|used| used.cpu_units),
            used_memory_mib: used.map(|used| used.memory_mib),
            task_id,
        }
    });
    let mut load = pb::DescribeLoadResponse { tasks: tasks.collect(), ..Default::default() };
    for instance in view.instances_in(&cluster.name) {
        load.container_instances += 1;
        load.cpu_units += u64::from(instance.capacity.cpu_units);
        load.memory_mib += u64::from(instance.capacity.memory_mib);
    }
    Ok(load)
}
