//! The IAM permissions that each operation of the jobs API requires. A job belongs to the clusters in which it runs
//! tasks.

use berth_proto::jobs::v1 as pb;
use berth_state::ecs::view::name;
use berth_state::schedules::view;
use berth_types::schedules::JobKey;

use crate::api::authorization::{Needs, Operations, Resource, declare, resources};

pub(super) fn declare(operations: &mut Operations) {
    declare!(operations, ListJobsRequest, |request, needs| {
        if !request.cluster.is_empty() {
            needs.in_cluster(&request.cluster);
            needs.on(resources::cluster(&request.cluster, needs.view));
        }
    });
    declare!(
        operations,
        DescribeJobRequest | UpdateJobRequest | RunJobRequest | DeleteJobRequest,
        |request, needs| {
            let key = view::key_of(&request.name, needs.view);
            if needs.operation() == "RunJob" {
                needs.start_job(&key);
            }
            if !on_existing(&key, needs) {
                needs.on(Resource::new(key.arn(needs.view.scope())));
            }
        }
    );
    declare!(operations, PutJobRequest, |request, needs| put(request, needs));
}

/// Declares the permissions for PutJob. Berth runs the job's task without a role, so the caller needs every permission
/// that RunTask would need.
fn put(request: &pb::PutJobRequest, needs: &mut Needs<'_>) {
    let (state, task) = (needs.view, request.task.clone().unwrap_or_default());
    let (group, schedule) = view::schedule_name(&request.name, state);
    let key = JobKey::Schedule(group.to_owned(), schedule.to_owned());
    on_existing(&key, needs);
    let in_cluster = |resource: Resource| match name::cluster(Some(&task.cluster), state) {
        // Set the `ecs:cluster` condition key per resource. If it were set for the whole request, it would also apply
        // to the existing schedule that is being replaced.
        Ok(cluster) => resource.key("ecs:cluster", state.scope().cluster(&cluster)),
        Err(_) => resource,
    };
    needs.on(in_cluster(Resource::new(key.arn(state.scope()))));
    needs.also("ecs:RunTask", in_cluster(resources::definition(&task.task_definition, state)));
    needs.key("ecs:enable-execute-command", false);
    needs.key("ecs:enable-ebs-volumes", false);
    if !task.capacity_provider.is_empty() {
        let provider = task.capacity_provider.rsplit('/').next().unwrap_or_default();
        needs.key("ecs:capacity-provider", state.scope().capacity_provider(provider));
    } else if task.launch_type.is_empty() {
        needs.default_provider_key(&task.cluster, &task.task_definition);
    }
    if !task.subnets.is_empty() {
        needs.keys("ecs:subnet", &task.subnets);
        needs.key("ecs:auto-assign-public-ip", task.assign_public_ip);
    }
    needs.run_definition(&task.task_definition, None);
}

/// Requires the operation's action on an existing job, once for each of its targets. Returns whether the job has any
/// targets.
fn on_existing(key: &JobKey, needs: &mut Needs<'_>) -> bool {
    let state = needs.view;
    let Some(job) = view::job(key, state) else { return false };
    needs.on_each(&job.targets, |(_, target)| match view::cluster_of(target) {
        Some(cluster) => resources::in_cluster(job.arn.clone(), &cluster, state),
        None => Resource::new(&job.arn),
    });
    !job.targets.is_empty()
}
