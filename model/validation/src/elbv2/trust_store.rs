//! Validates the requests for trust stores. The controller reads and parses their files first.

use berth_proto::elb::v2 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::error::{ApiError, ElbError};
use berth_types::elbv2::limits::{REVOCATION_BYTES, REVOCATION_LISTS, TRUST_STORES};
use berth_types::elbv2::trust_store::{PemFile, TrustStore};
use berth_types::elbv2::{self, Settings};

use super::{NAME_LENGTH, check_choice, paged, tag, too_many};
use crate::{Accepted, Admission, ListResult};

/// Validates CreateTrustStore.
pub fn create(
    request: &pb::CreateTrustStoreRequest,
    bundle: &PemFile,
    view: &State,
    admission: &mut Admission,
) -> Accepted<pb::TrustStore> {
    let (name, stores) = (request.name(), &view.elb().trust_stores);
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if name.len() > NAME_LENGTH || !name.split('-').all(is_word) {
        return Err(ApiError::invalid(format!(
            "A trust store name must have 1 to {NAME_LENGTH} characters: letters and digits, separated by single hyphens"
        )));
    }
    if stores.contains_key(name) {
        let text = format!("A trust store with the name '{name}' already exists");
        return Err(ApiError::new(ElbError::DuplicateTrustStoreName.into(), text));
    }
    if stores.len() >= TRUST_STORES {
        return Err(too_many(ElbError::TooManyTrustStores.into(), "trust stores", TRUST_STORES));
    }
    let store = TrustStore {
        name: name.to_owned(),
        id: admission.ids.short(),
        bundle: bundle.clone(),
        settings: Settings::tagged(tag::parse(&request.tags)?),
        ..TrustStore::default()
    };
    Ok((to_api(&store, view), put(store)))
}

/// Validates ModifyTrustStore, which replaces the bundle and keeps the revocation lists.
pub fn modify(arn: &str, bundle: &PemFile, view: &State) -> Accepted<pb::TrustStore> {
    let store = TrustStore { bundle: bundle.clone(), ..find(arn, view)?.clone() };
    Ok((to_api(&store, view), put(store)))
}

/// Validates DeleteTrustStore.
pub fn delete(request: &pb::DeleteTrustStoreRequest, view: &State) -> Accepted<()> {
    let arn = request.trust_store_arn();
    find(arn, view)?;
    view.elb().check_trust_store_unused(arn, view.scope())?;
    Ok(((), Command::Elb(elbv2::Command::DeleteTrustStore(arn.to_owned()))))
}

/// Returns the result of DescribeTrustStores.
pub fn describe(request: &pb::DescribeTrustStoresRequest, view: &State) -> ListResult<pb::TrustStore> {
    let (arns, names, stores) = (&request.trust_store_arns, &request.names, &view.elb().trust_stores);
    if !arns.is_empty() && !names.is_empty() {
        return Err(ApiError::invalid("Trust store names and ARNs cannot be specified at the same time"));
    }
    arns.iter().try_for_each(|arn| find(arn, view).map(drop))?;
    if !names.iter().all(|name| stores.contains_key(name)) {
        return Err(not_found());
    }
    let allows = |wanted: &[String], own: &str| wanted.is_empty() || wanted.iter().any(|it| it == own);
    let all = stores.values().map(|store| to_api(store, view));
    let found = all.filter(|it| allows(arns, it.trust_store_arn()) && allows(names, it.name()));
    paged(found.collect(), (request.marker.as_deref(), request.page_size), |it| it.name().to_owned())
}

/// Returns the result of DescribeTrustStoreAssociations: the ARNs of listeners.
pub fn associations(request: &pb::DescribeTrustStoreAssociationsRequest, view: &State) -> ListResult<String> {
    find(request.trust_store_arn(), view)?;
    let listeners = view.elb().listeners_trusting(request.trust_store_arn(), view.scope());
    paged(listeners, (request.marker.as_deref(), request.page_size), String::clone)
}

/// Returns the error of DeleteSharedTrustStoreAssociation, which only applies to the listeners of other accounts.
pub fn shared_association_error(
    request: &pb::DeleteSharedTrustStoreAssociationRequest,
    view: &State,
) -> ApiError {
    let arn = request.trust_store_arn();
    if let Err(error) = find(arn, view) {
        error
    } else if view.elb().listeners_trusting(arn, view.scope()).iter().any(|it| it == request.resource_arn()) {
        let text = "The listener is in the same account as the trust store: use ModifyListener";
        ApiError::new(ElbError::DeleteAssociationSameAccount.into(), text)
    } else {
        ApiError::new(ElbError::AssociationNotFound.into(), "The resource does not use this trust store")
    }
}

/// Checks what can be checked of AddTrustStoreRevocations before its files are read.
pub fn check_contents(contents: &[pb::RevocationContent]) -> Result<(), ApiError> {
    if !(1..=REVOCATION_LISTS).contains(&contents.len()) {
        return Err(ApiError::invalid(format!(
            "Between 1 and {REVOCATION_LISTS} revocation contents must be specified"
        )));
    }
    contents.iter().try_for_each(|it| check_choice("revocation type", it.revocation_type(), &["CRL"], &[]))
}

/// Rejects revocation lists that are together too many or too large for one trust store.
pub fn check_size<'a>(lists: impl ExactSizeIterator<Item = &'a PemFile>) -> Result<(), ApiError> {
    if lists.len() <= REVOCATION_LISTS && lists.map(|list| list.text.len()).sum::<usize>() <= REVOCATION_BYTES
    {
        return Ok(());
    }
    let text = format!(
        "A trust store can have at most {REVOCATION_LISTS} revocation lists, of {REVOCATION_BYTES} bytes in total"
    );
    Err(ApiError::new(ElbError::TooManyTrustStoreRevocationEntries.into(), text))
}

/// Validates AddTrustStoreRevocations.
pub fn add_revocations(
    arn: &str,
    lists: &[PemFile],
    view: &State,
) -> Accepted<Vec<pb::TrustStoreRevocation>> {
    let (mut store, mut added) = (find(arn, view)?.clone(), Vec::new());
    for list in lists {
        store.last_revocation_id += 1;
        store.revocations.insert(store.last_revocation_id, list.clone());
        added.push(revocation_to_api(arn, store.last_revocation_id, list));
    }
    check_size(store.revocations.values())?;
    Ok((added, put(store)))
}

/// Validates RemoveTrustStoreRevocations.
pub fn remove_revocations(request: &pb::RemoveTrustStoreRevocationsRequest, view: &State) -> Accepted<()> {
    let (mut store, ids) = (find(request.trust_store_arn(), view)?.clone(), &request.revocation_ids);
    if ids.is_empty() {
        return Err(ApiError::invalid("At least one revocation id must be specified"));
    }
    ids.iter().try_for_each(|id| revocation(&store, *id).map(drop))?;
    store.revocations.retain(|id, _| !ids.contains(id));
    Ok(((), put(store)))
}

/// Returns the result of DescribeTrustStoreRevocations.
pub fn revocations(
    request: &pb::DescribeTrustStoreRevocationsRequest,
    view: &State,
) -> ListResult<pb::TrustStoreRevocation> {
    let (arn, ids) = (request.trust_store_arn(), &request.revocation_ids);
    let store = find(arn, view)?;
    ids.iter().try_for_each(|id| revocation(store, *id).map(drop))?;
    let wanted = store.revocations.iter().filter(|(id, _)| ids.is_empty() || ids.contains(id));
    let found = wanted.map(|(id, list)| revocation_to_api(arn, *id, list)).collect();
    paged(found, (request.marker.as_deref(), request.page_size), |it| format!("{:020}", it.revocation_id()))
}

/// Returns a revocation list of a trust store or, without an id, its bundle.
pub fn file<'a>(arn: &str, revocation_id: Option<i64>, view: &'a State) -> Result<&'a PemFile, ApiError> {
    let store = find(arn, view)?;
    revocation_id.map_or(Ok(&store.bundle), |id| revocation(store, id))
}

pub(super) fn find<'a>(arn: &str, view: &'a State) -> Result<&'a TrustStore, ApiError> {
    view.elb().trust_store(arn, view.scope()).ok_or_else(not_found)
}

/// Returns the command that stores the next generation of a trust store.
pub(super) fn put(store: TrustStore) -> Command {
    let next = TrustStore { generation: store.generation + 1, ..store };
    Command::Elb(elbv2::Command::PutTrustStore(Box::new(next)))
}

fn not_found() -> ApiError {
    ApiError::new(ElbError::TrustStoreNotFound.into(), "One or more trust stores not found")
}

fn revocation(store: &TrustStore, id: i64) -> Result<&PemFile, ApiError> {
    let missing =
        || ApiError::new(ElbError::RevocationIdNotFound.into(), format!("Revocation id {id} not found"));
    store.revocations.get(&id).ok_or_else(missing)
}

fn to_api(store: &TrustStore, view: &State) -> pb::TrustStore {
    pb::TrustStore {
        name: Some(store.name.clone()),
        trust_store_arn: Some(store.arn(view.scope())),
        status: Some("ACTIVE".to_owned()),
        number_of_ca_certificates: i32::try_from(store.bundle.entries).ok(),
        total_revoked_entries: Some(store.revocations.values().map(|list| i64::from(list.entries)).sum()),
    }
}

fn revocation_to_api(arn: &str, id: i64, list: &PemFile) -> pb::TrustStoreRevocation {
    pb::TrustStoreRevocation {
        trust_store_arn: Some(arn.to_owned()),
        revocation_id: Some(id),
        revocation_type: Some("CRL".to_owned()),
        number_of_revoked_entries: Some(list.entries.into()),
    }
}
