//! Checks the subnets and security groups named in the requests of other services.

use std::collections::BTreeSet;

use berth_state::ec2::view::subnet::zone_name;
use berth_state::ec2::view::vpc::subnet;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::ec2::subnet::is_created;

/// Checks that the subnets and security groups are in one VPC, and returns that VPC's id, or `None` for the default
/// VPC.
///
/// Ids that Berth did not issue are ignored. Groups of the default VPC are allowed with any subnet, because Berth's own
/// tools create them there.
pub fn check<'a>(
    subnets: impl IntoIterator<Item = &'a str>,
    groups: &[String],
    view: &State,
) -> Result<Option<String>, ApiError> {
    let mut found = Vec::new();
    for id in subnets {
        match subnet(view, id) {
            Some(subnet) => found.push(subnet),
            None if is_created(id) => {
                return Err(ApiError::invalid(format!("The subnet ID '{id:.64}' does not exist")));
            }
            None => {}
        }
    }
    if let Some([one, other]) = found.windows(2).find(|pair| pair[0].vpc_id != pair[1].vpc_id) {
        return Err(ApiError::invalid(format!(
            "The subnets {} and {} are in different VPCs.",
            one.id, other.id
        )));
    }
    let Some(first) = found.into_iter().next() else { return Ok(None) };
    for group in groups.iter().filter_map(|id| view.security_group(id)) {
        if group.vpc_id.as_ref().is_some_and(|vpc| *vpc != first.vpc_id) {
            let text =
                format!("The security group {} and the subnet {} are in different VPCs.", group.id, first.id);
            return Err(ApiError::invalid(text));
        }
    }
    Ok((!first.is_default_vpc).then_some(first.vpc_id))
}

/// Checks that the subnets are in one VPC, and returns their zones. Returns `None` if Berth did not issue one of the
/// ids.
pub fn zones(subnets: &[&str], view: &State) -> Result<Option<BTreeSet<String>>, ApiError> {
    check(subnets.iter().copied(), &[], view)?;
    Ok(subnets.iter().map(|id| zone_name(view, id)).collect())
}
