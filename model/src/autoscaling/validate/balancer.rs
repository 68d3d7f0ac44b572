//! The load balancers and target groups of a group. They have no effect: ECS services register their own targets.

use super::{changeable, put};
use crate::autoscaling::Group;
use crate::core::error::{ApiError, Exception};
use crate::core::wire::Wire;
use crate::state::State;
use crate::validate::Accepted;

/// Of each kind. Source: quotas of EC2 Auto Scaling.
const ATTACHED: usize = 50;
/// Source: EC2 Auto Scaling API, `TargetGroupARNs`.
const LENGTH: usize = 511;

/// Which of a group's lists is meant.
#[derive(Clone, Copy, Debug)]
pub enum List {
    /// `LoadBalancerNames`.
    Classic,
    /// `TargetGroupARNs`.
    TargetGroups,
}

/// The four operations that attach and detach.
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
    if attached.len() > ATTACHED {
        let text =
            format!("A group can have at most {ATTACHED} load balancers and {ATTACHED} target groups.");
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    group.spec = Wire::new(spec);
    Ok(())
}
