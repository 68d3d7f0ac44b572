//! Validates network ACL requests. Berth does not filter traffic by ACLs, so every entry must allow all traffic.

use berth_proto::ec2::v1 as pb;
use berth_state::ec2::view::vpc::Catalog;
use berth_types::core::error::{ApiError, Ec2Error};
use berth_types::ec2::limits::ENTRIES_PER_ACL;
use berth_types::ec2::vpc::{Acl, AclEntry, Association, Resource, Subnet, Vpc};

use super::{add, check_same_vpc, error, find_by_client_token, limit, new, new_id, put, remove, required};
use crate::{Admission, MaybeAccepted};

/// The rule number of the last entry of every ACL, which denies all remaining traffic.
pub const LAST_RULE: i32 = 32_767;

/// Validates `CreateNetworkAcl`.
pub fn create(
    request: &pb::CreateNetworkAclRequest,
    catalog: &Catalog<'_>,
    admission: &mut Admission,
) -> MaybeAccepted<Resource<Acl>> {
    let vpc_id = catalog.get::<Vpc>(required("VpcId", request.vpc_id())?)?.id;
    if let Some(acl) = find_by_client_token(request.client_token(), catalog, |it: &Acl| it.vpc_id == vpc_id)?
    {
        return Ok((acl, None));
    }
    let acl = new(Acl { vpc_id, entries: Vec::new() }, &request.tag_specifications, catalog, admission)?;
    add(acl, request.client_token(), catalog)
}

/// Validates `DeleteNetworkAcl`.
pub fn delete(
    request: &pb::DeleteNetworkAclRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<()> {
    remove(vec![acl(request.network_acl_id(), catalog)?.id], catalog)
}

/// Validates `CreateNetworkAclEntry`.
pub fn create_entry(
    request: &pb::CreateNetworkAclEntryRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<()> {
    let (mut acl, entry) = (acl(request.network_acl_id(), catalog)?, entry(request)?);
    if position(&acl, entry.is_egress, entry.number).is_ok() {
        let text = format!("The network acl entry identified by {} already exists.", entry.number);
        return Err(error(Ec2Error::AclEntryExists, text));
    }
    if acl.spec.entries.len() >= ENTRIES_PER_ACL {
        return Err(limit("entries in a network ACL", ENTRIES_PER_ACL));
    }
    acl.spec.entries.push(entry);
    acl.spec.entries.sort_unstable();
    put((), acl, catalog)
}

/// Validates `ReplaceNetworkAclEntry`.
pub fn replace_entry(
    request: &pb::CreateNetworkAclEntryRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<()> {
    let (mut acl, entry) = (acl(request.network_acl_id(), catalog)?, entry(request)?);
    let at = position(&acl, entry.is_egress, entry.number)?;
    acl.spec.entries[at] = entry;
    put((), acl, catalog)
}

/// Validates `DeleteNetworkAclEntry`.
pub fn delete_entry(
    request: &pb::DeleteNetworkAclEntryRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<()> {
    let mut acl = acl(request.network_acl_id(), catalog)?;
    let at = position(&acl, request.egress(), request.rule_number())?;
    acl.spec.entries.remove(at);
    put((), acl, catalog)
}

/// Validates `ReplaceNetworkAclAssociation`, and returns the new association id.
pub fn replace_association(
    request: &pb::ReplaceNetworkAclAssociationRequest,
    catalog: &Catalog<'_>,
    admission: &mut Admission,
) -> MaybeAccepted<String> {
    let old = required("AssociationId", request.association_id())?;
    let acl = acl(request.network_acl_id(), catalog)?;
    let found = catalog.all::<Subnet>().into_iter().find(|subnet| subnet.spec.acl.id == old);
    let mut subnet = found.ok_or_else(|| {
        error(Ec2Error::AssociationNotFound, format!("The association ID '{old:.64}' does not exist"))
    })?;
    check_same_vpc((&acl.id, &acl.spec.vpc_id), (&subnet.id, &subnet.spec.vpc_id))?;
    let id = new_id("aclassoc", admission);
    subnet.spec.acl = Association { id: id.clone(), target: acl.id };
    put(id, subnet, catalog)
}

fn acl(id: &str, catalog: &Catalog<'_>) -> Result<Resource<Acl>, ApiError> {
    catalog.get(required("NetworkAclId", id)?)
}

/// Parses an ACL entry. As on AWS, `port_range` and `icmp_type_code` are ignored when the entry is for all protocols.
fn entry(request: &pb::CreateNetworkAclEntryRequest) -> Result<AclEntry, ApiError> {
    if !(1..LAST_RULE).contains(&request.rule_number()) {
        return Err(ApiError::invalid(format!("RuleNumber must be between 1 and {}.", LAST_RULE - 1)));
    }
    let range = (request.cidr_block(), request.ipv6_cidr_block());
    let allows_all = request.rule_action().eq_ignore_ascii_case("allow")
        && matches!(request.protocol(), "-1" | "all")
        && matches!(range, ("0.0.0.0/0", "") | ("", "::/0"));
    if !allows_all {
        return Err(ApiError::invalid(
            "Berth does not filter by network ACLs, so an entry must allow all protocols for 0.0.0.0/0 or ::/0. \
             Use security groups to restrict traffic.",
        ));
    }
    Ok(AclEntry { is_egress: request.egress(), number: request.rule_number(), is_ipv6: range.0.is_empty() })
}

fn position(acl: &Resource<Acl>, is_egress: bool, number: i32) -> Result<usize, ApiError> {
    let found = acl.spec.entries.iter().position(|it| (it.is_egress, it.number) == (is_egress, number));
    found.ok_or_else(|| error(Ec2Error::AclEntryNotFound, format!("{} has no entry {number}.", acl.id)))
}
