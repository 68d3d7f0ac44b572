//! Validates attaching load balancers and target groups to an Auto Scaling group. The attachments are stored but have
//! no effect, because ECS services register their own targets.

use berth_state::state::State;
use berth_types::autoscaling::Group;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::wire::Wire;

use super::{changeable, put};
use crate::Accepted;

/// The maximum number of load balancers, and of target groups, attached to a group. Source: EC2 Auto Scaling quotas.
const MAX_ATTACHED: usize = 50;
/// The maximum length of a load balancer name or target group ARN. Source: EC2 Auto Scaling API, `TargetGroupARNs`.
const LENGTH: usize = 511;

/// Selects a group's list of classic load balancers or its list of target groups.
#[derive(Clone, Copy, Debug)]
pub enum List {
    /// The classic load balancers (`LoadBalancerNames`).
    Classic,
    /// The target groups (`TargetGroupARNs`).
    TargetGroups,
}

/// Validates the four operations that attach or detach classic load balancers and target groups.
pub fn change(name: &str, list: List, (add, remove): (&[String], &[String]), view: &State) -> Accepted<()> {
    let mut group = changeable(name, view)?.clone();
    edit(&mut group, list, add, remove)?;
    Ok(((), put(group)))
}

pub(super) fn edit(group: &mut Group, list: List, add: &[String], remove: &[String]) -> Result<(), ApiError> {
    let mut spec = group.spec.to_owned_message();
    let attached = match list {
        List::Classic => &mut spec.load_balancer_names,
        List::TargetGroups => &mut spec.target_group_arns,
    };
    if add
        .iter()
        .any(|one| one.is_empty() || one.len() > LENGTH || !one.bytes().all(|byte| byte.is_ascii_graphic()))
    {
        return Err(ApiError::invalid("A load balancer name or a target group ARN is not valid."));
    }
    attached.retain(|one| !remove.contains(one));
    attached.extend_from_slice(add);
    attached.sort();
    attached.dedup();
    if attached.len() > MAX_ATTACHED {
        let text = format!(
            "A group can have at most {MAX_ATTACHED} load balancers and {MAX_ATTACHED} target groups."
        );
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    group.spec = Wire::new(spec);
    Ok(())
}
