//! Validates requests for IAM instance profiles.

use berth_proto::iam::v1 as pb;
use berth_state::state::Installation;
use berth_types::core::error::ApiError;
use berth_types::iam::command::Command;
use berth_types::iam::entity::InstanceProfile;
use berth_types::iam::limits::INSTANCE_PROFILES;

use super::{
    LONG_NAME_LENGTH, check_quota, check_unused, checked_name, command, conflict, missing, new_header,
};
use crate::{Accepted, Admission};

/// Validates a `CreateInstanceProfile` request.
pub fn create(
    request: &pb::CreateInstanceProfileRequest,
    view: &Installation,
    admission: &mut Admission,
) -> Accepted<InstanceProfile> {
    let name = checked_name("instanceProfileName", request.instance_profile_name(), LONG_NAME_LENGTH)?;
    check_unused("Instance Profile", name, view.instance_profiles().map(|profile| &profile.header.name))?;
    check_quota("InstanceProfilesPerAccount", view.instance_profiles().count() + 1, INSTANCE_PROFILES)?;
    let header = new_header("AIPA", name, request.path.as_deref(), &request.tags, admission)?;
    let profile = InstanceProfile { header, role: None };
    Ok((profile.clone(), command(Command::PutInstanceProfile(profile))))
}

/// Returns the instance profile with this name, or a `NoSuchEntity` error.
pub fn find<'a>(name: &str, view: &'a Installation) -> Result<&'a InstanceProfile, ApiError> {
    view.instance_profile(name).ok_or_else(|| missing(format!("Instance Profile {name} cannot be found.")))
}

/// Validates a `DeleteInstanceProfile` request.
pub fn delete(request: &pb::DeleteInstanceProfileRequest, view: &Installation) -> Accepted<()> {
    let profile = find(request.instance_profile_name(), view)?;
    if profile.role.as_ref().is_some_and(|role| view.role(role).is_some()) {
        return Err(conflict("Cannot delete entity, must remove roles from instance profile first."));
    }
    Ok(((), command(Command::DeleteInstanceProfile(profile.header.clone()))))
}

/// Validates an `AddRoleToInstanceProfile` request.
pub fn add_role(request: &pb::AddRoleToInstanceProfileRequest, view: &Installation) -> Accepted<()> {
    let mut profile = find(request.instance_profile_name(), view)?.clone();
    let role = super::role(request.role_name.as_deref(), view)?;
    let earlier = profile.role.replace(role.name.clone()).and_then(|name| view.role(&name));
    check_quota("InstanceSessionsPerInstanceProfile", 1 + usize::from(earlier.is_some()), 1)?;
    put_next(profile)
}

/// Validates a `RemoveRoleFromInstanceProfile` request.
pub fn remove_role(request: &pb::RemoveRoleFromInstanceProfileRequest, view: &Installation) -> Accepted<()> {
    let (name, role) = (request.instance_profile_name(), request.role_name());
    let mut profile = find(name, view)?.clone();
    if profile.role.take().as_deref() != Some(role) {
        return Err(missing(format!("Role {role} in Instance Profile {name} cannot be found.")));
    }
    put_next(profile)
}

/// Adds and removes tags.
pub fn retag(name: &str, put: &[pb::Tag], remove: &[String], view: &Installation) -> Accepted<()> {
    let mut profile = find(name, view)?.clone();
    super::retag(&mut profile.header.tags, put, remove)?;
    put_next(profile)
}

fn put_next(mut profile: InstanceProfile) -> Accepted<()> {
    profile.header.generation += 1;
    Ok(((), command(Command::PutInstanceProfile(profile))))
}
