//! Validates requests for warm pools. A warm pool only shortens launches, so it is stored and never has machines.

use berth_proto::asg::v1 as pb;
use berth_state::state::State;
use berth_types::autoscaling::Group;
use berth_types::core::error::ApiError;
use berth_types::core::wire::Wire;

use super::{changeable, one_of};
use crate::Accepted;

/// The first is the default. Source: EC2 Auto Scaling API, `PutWarmPool`.
const STATES: [&str; 3] = ["Stopped", "Running", "Hibernated"];
/// The value that removes `MaxGroupPreparedCapacity`.
const CLEAR: i32 = -1;

/// Validates `PutWarmPool`. Omitted settings keep their values.
pub fn put(request: &pb::PutWarmPoolRequest, view: &State) -> Accepted<()> {
    let group = changeable(request.auto_scaling_group_name(), view)?;
    if request.min_size() < 0 || request.max_group_prepared_capacity() < CLEAR {
        return Err(ApiError::invalid(
            "MinSize must be at least 0, and MaxGroupPreparedCapacity at least -1.",
        ));
    }
    let old = group.spec.warm_pool_configuration.clone().unwrap_or_default();
    let state = request.pool_state.as_deref().or(old.pool_state.as_deref()).unwrap_or(STATES[0]);
    one_of("PoolState", state, &STATES)?;
    let capacity = request.max_group_prepared_capacity.or(old.max_group_prepared_capacity);
    let pool = pb::WarmPoolConfiguration {
        max_group_prepared_capacity: capacity.filter(|capacity| *capacity != CLEAR),
        min_size: request.min_size.or(old.min_size).or(Some(0)),
        pool_state: Some(state.to_owned()),
        instance_reuse_policy: request.instance_reuse_policy.or(old.instance_reuse_policy),
    };
    Ok(((), super::put(with_pool(group, Some(pool)))))
}

/// Validates `DeleteWarmPool`.
pub fn delete(request: &pb::DeleteWarmPoolRequest, view: &State) -> Accepted<()> {
    let group = changeable(request.auto_scaling_group_name(), view)?;
    if group.spec.warm_pool_configuration.is_none() {
        // Terraform recognises this text.
        return Err(ApiError::invalid(format!("No warm pool found for Auto Scaling group {}.", group.name)));
    }
    Ok(((), super::put(with_pool(group, None))))
}

fn with_pool(group: &Group, warm_pool_configuration: Option<pb::WarmPoolConfiguration>) -> Group {
    let spec = Wire::new(pb::AutoScalingGroup { warm_pool_configuration, ..group.spec.to_owned_message() });
    Group { spec, ..group.clone() }
}
