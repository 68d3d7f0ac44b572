//! Validates the requests for managed prefix lists. Earlier versions of a list are not kept.

use std::collections::BTreeMap;

use berth_proto::ec2::v1 as pb;
use berth_state::ec2::view::vpc::Catalog;
use berth_types::core::error::{ApiError, Ec2Error};
use berth_types::ec2::limits::PREFIX_LIST_ENTRIES;
use berth_types::ec2::vpc::{PrefixList, Resource};

use super::{add, dependency_violation, find_by_client_token, limit, new, one_of, put, remove, required};
use crate::{Admission, MaybeAccepted};

/// The maximum length of a name or a description. Source: EC2 API, `CreateManagedPrefixList`.
const TEXT_LENGTH: usize = 255;

type Decision = MaybeAccepted<Resource<PrefixList>>;

/// Validates `CreateManagedPrefixList`.
pub fn create(
    request: &pb::CreateManagedPrefixListRequest,
    catalog: &Catalog<'_>,
    admission: &mut Admission,
) -> Decision {
    let mut list = PrefixList {
        name: request.prefix_list_name().to_owned(),
        is_ipv6: one_of("address family", request.address_family(), &["IPv4", "IPv6"])? == "IPv6",
        max_entries: request.max_entries(),
        version: 1,
        entries: BTreeMap::new(),
    };
    extend(&mut list, &request.entries)?;
    if let Some(known) =
        find_by_client_token(request.client_token(), catalog, |known: &PrefixList| known.name == list.name)?
    {
        return Ok((known, None));
    }
    add(new(list, &request.tag_specifications, catalog, admission)?, request.client_token(), catalog)
}

/// Validates `ModifyManagedPrefixList`.
pub fn modify(
    request: &pb::ModifyManagedPrefixListRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> Decision {
    let mut found = catalog.get::<PrefixList>(required("PrefixListId", request.prefix_list_id())?)?;
    let list = &mut found.spec;
    if request.current_version.is_some_and(|version| version != list.version) {
        return Err(super::error(
            Ec2Error::PrefixListVersionMismatch,
            format!("The prefix list has version {}.", list.version),
        ));
    }
    list.name = request.prefix_list_name.as_ref().unwrap_or(&list.name).clone();
    list.max_entries = request.max_entries.unwrap_or(list.max_entries);
    list.version += i64::from(!request.add_entries.is_empty() || !request.remove_entries.is_empty());
    for entry in &request.remove_entries {
        if list.entries.remove(&block(entry.cidr(), list.is_ipv6)?).is_none() {
            return Err(ApiError::invalid(format!("The prefix list has no entry {}.", entry.cidr())));
        }
    }
    extend(list, &request.add_entries)?;
    put(found.clone(), found, catalog)
}

/// Validates `DeleteManagedPrefixList`.
pub fn delete(
    request: &pb::DeleteManagedPrefixListRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> Decision {
    let found = catalog.get::<PrefixList>(required("PrefixListId", request.prefix_list_id())?)?;
    if let Some(group) = catalog.view.security_groups().find(|group| group.uses_prefix_list(&found.id)) {
        return Err(dependency_violation(&found.id, &group.id));
    }
    let ((), command) = remove(vec![found.id.clone()], catalog)?;
    Ok((found, command))
}

/// Adds entries, and checks the whole list.
fn extend(list: &mut PrefixList, entries: &[pb::PrefixListEntryInput]) -> Result<(), ApiError> {
    for entry in entries {
        list.entries.insert(block(entry.cidr(), list.is_ipv6)?, entry.description().to_owned());
    }
    required("PrefixListName", &list.name)?;
    if list
        .entries
        .values()
        .chain([&list.name])
        .any(|text| text.len() > TEXT_LENGTH || text.contains(char::is_control))
    {
        return Err(ApiError::invalid(format!(
            "A name or a description can have at most {TEXT_LENGTH} printable characters."
        )));
    }
    let most = usize::try_from(list.max_entries).unwrap_or(0).min(PREFIX_LIST_ENTRIES);
    if list.entries.len() > most { Err(limit("entries in this prefix list", most)) } else { Ok(()) }
}

fn block(text: &str, is_ipv6: bool) -> Result<String, ApiError> {
    let block = berth_types::core::cidr::parse(text).filter(|block| block.addr().is_ipv6() == is_ipv6);
    let wrong = || {
        ApiError::invalid(format!("'{text:.64}' is not a CIDR block of the prefix list's address family."))
    };
    Ok(block.ok_or_else(wrong)?.trunc().to_string())
}
