//! Validates DescribeAccessMode and UpdateAccessMode requests.

use berth_proto::admin::v1 as pb;
use berth_state::command::Command;
use berth_state::state::Installation;
use berth_types::access::grace::Grace;
use berth_types::access::{self, Mode, role_name};
use berth_types::core::error::{ApiError, Exception};

use crate::Accepted;

/// Returns the access mode without the lists of role names.
pub fn summary(view: &Installation) -> pb::AccessMode {
    let audited_role_count = u32::try_from(view.audited_roles().len()).unwrap_or(u32::MAX);
    let grace_period = matches!(view.grace(), Grace::Since(_));
    pb::AccessMode {
        strict: view.is_strict(),
        audited_role_count,
        grace_period,
        ignores_hardening: view.ignores_hardening(),
        ..pb::AccessMode::default()
    }
}

/// Returns the access mode, including the lists of role names.
pub fn describe(view: &Installation) -> pb::AccessMode {
    let unrestricted =
        view.role_names().into_iter().filter(|name| view.enforced_mode(name) == Mode::Unrestricted);
    pb::AccessMode {
        audited_roles: view.audited_roles().into_iter().map(str::to_owned).collect(),
        unrestricted_roles: unrestricted.map(str::to_owned).collect(),
        policy_warnings: [view.policy_warnings(), berth_state::iam::view::owner::warnings(view)].concat(),
        upgrade_warnings: view
            .every_region()
            .flat_map(berth_state::elbv2::view::admission::warnings)
            .collect(),
        ..summary(view)
    }
}

/// Validates an UpdateAccessMode request.
pub fn update(request: &pb::UpdateAccessModeRequest, view: &Installation) -> Accepted<()> {
    let change = match (request.change(), request.roles.is_empty()) {
        (pb::AccessModeChange::Enforce, true) => access::Command::EnforceAll,
        (pb::AccessModeChange::Enforce, false) => access::Command::Enforce(known(&request.roles, view)?),
        (pb::AccessModeChange::Audit, false) => access::Command::Audit(known(&request.roles, view)?),
        (pb::AccessModeChange::Audit, true) => {
            return Err(ApiError::invalid("Name the roles to put into audit mode."));
        }
        (pb::AccessModeChange::Strict, true) => access::Command::SetStrict(true),
        (pb::AccessModeChange::NotStrict, true) => access::Command::SetStrict(false),
        (pb::AccessModeChange::Strict | pb::AccessModeChange::NotStrict, false) => {
            return Err(ApiError::invalid("Strict mode applies to all roles. Do not name any."));
        }
        (pb::AccessModeChange::IgnoreHardening, _) => access::Command::IgnoreHardening(true),
        (pb::AccessModeChange::RejectHardening, _) => access::Command::IgnoreHardening(false),
        (pb::AccessModeChange::Unspecified, _) => return Err(ApiError::invalid("change is required.")),
    };
    Ok(((), Command::Access(change)))
}

fn known(references: &[String], view: &Installation) -> Result<Vec<String>, ApiError> {
    let mut all = view.role_names();
    all.extend(view.audited_roles());
    let mut names: Vec<&str> = references.iter().map(|reference| role_name(reference)).collect();
    names.sort_unstable();
    names.dedup();
    if let Some(name) = names.iter().find(|name| !all.contains(*name)) {
        let text = format!("The role {name} is not in IAM, and no task definition refers to it.");
        return Err(ApiError::new(Exception::ResourceNotFound, text));
    }
    Ok(names.into_iter().map(str::to_owned).collect())
}
