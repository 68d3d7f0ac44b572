//! Validates requests about hosts and join tokens. `view` is always the state of the whole installation.

use std::time::Duration;

use berth_proto::host::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::name;
use berth_state::host::view::{active, check_binding, check_name_is_free, check_usable, denied, named};
use berth_state::state::Installation;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::{ClusterName, InstanceId, Region};
use berth_types::core::time::Timestamp;
use berth_types::host::limits::{DEFAULT_TOKEN_TTL, HOSTS, PUBLIC_KEY_BYTES, TEXT_BYTES, TOKEN_TTL, TOKENS};
use berth_types::host::{self, Component, Host, JoinToken, PublicKey};

use crate::{Accepted, MaybeAccepted};

pub mod identity;

/// The stored form of a join token: its id and hash.
#[derive(Clone, Debug)]
pub struct HashedToken {
    /// The public part of the token.
    pub id: String,
    /// The hash of the join token. See [`JoinToken::hash`].
    pub hash: String,
}

/// Validates a `CreateJoinToken` request.
pub fn create_token(
    request: &pb::CreateJoinTokenRequest,
    (token, region): (&HashedToken, Option<&Region>),
    view: &Installation,
    now: Timestamp,
) -> Accepted<JoinToken> {
    let home = view.every_region().find(|state| state.region() == region);
    let cluster =
        name::active_cluster(Some(&request.cluster), home.ok_or_else(ApiError::cluster_not_found)?)?;
    let ttl = Some(Duration::from_secs(request.ttl_seconds.into())).filter(|ttl| !ttl.is_zero());
    if ttl > Some(TOKEN_TTL) {
        return Err(ApiError::invalid("A join token can be valid for at most 366 days."));
    }
    if request.max_uses > HOSTS {
        return Err(ApiError::invalid(format!("A join token can have at most {HOSTS} uses.")));
    }
    check_text("description", &request.description)?;
    if view.hosts().tokens().filter(|token| token.expires_at > now).count() >= TOKENS {
        let text = format!("At most {TOKENS} join tokens are allowed. Delete one first.");
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    let token = JoinToken {
        id: token.id.clone(),
        hash: token.hash.clone(),
        region: region.cloned(),
        cluster: cluster.name.clone(),
        allows_proxy: !request.no_proxy,
        uses: 0,
        max_uses: request.max_uses.max(1),
        description: request.description.clone(),
        created_at: now,
        expires_at: now.plus(ttl.unwrap_or(DEFAULT_TOKEN_TTL)),
    };
    Ok((token.clone(), command(host::Command::CreateToken(token))))
}

/// Validates a `DeleteJoinToken` request.
pub fn delete_token(id: &str, view: &Installation) -> Accepted<()> {
    // The error does not echo `id`, because the caller may have passed a whole token, including its secret.
    let missing = || ApiError::new(Exception::ResourceNotFound, "There is no join token with this id.");
    view.hosts().token(id).ok_or_else(missing)?;
    Ok(((), command(host::Command::DeleteToken(id.to_owned()))))
}

/// Validates a `JoinHost` request. `id` is derived from the request's agent key. If the host already exists, returns
/// `None` without checking the token.
pub fn join(
    request: &pb::JoinHostRequest,
    (id, token): (&str, &HashedToken),
    view: &Installation,
    now: Timestamp,
) -> Result<Option<Command>, ApiError> {
    if !request.cluster_id.is_empty() && request.cluster_id != view.cluster_id() {
        return Err(ApiError::invalid(
            "This host is configured for another installation. Remove its identity files and data first.",
        ));
    }
    check_key(&request.agent_public_key)?;
    if view.hosts().host(id).is_some() {
        return Ok(None);
    }
    let token = view.hosts().token(&token.id).filter(|known| known.hash == token.hash);
    let token = token.ok_or_else(|| denied("The join token is not valid."))?;
    check_usable(token, now)?;
    if !request.cluster.is_empty() && request.cluster != token.cluster.as_str() {
        return Err(ApiError::invalid(format!(
            "This host's agent is configured for cluster {:.255}, but the join token is for cluster {}.",
            request.cluster, token.cluster
        )));
    }
    check_text("host name", &request.host_name)?;
    if request.host_name.is_empty() {
        return Err(ApiError::invalid("The host name cannot be empty."));
    }
    check_name_is_free(&request.host_name, view)?;
    if view.hosts().hosts.len() >= HOSTS as usize {
        return Err(ApiError::new(Exception::LimitExceeded, format!("At most {HOSTS} hosts are allowed.")));
    }
    let key = |key: &[u8]| {
        check_key(key).map(|()| PublicKey { current: key.to_vec(), previous: None, renewed_at: now })
    };
    let has_proxy = token.allows_proxy && !request.proxy_public_key.is_empty();
    Ok(Some(command(host::Command::Join(Host {
        id: id.to_owned(),
        name: request.host_name.clone(),
        region: token.region.clone(),
        cluster: token.cluster.clone(),
        token_id: token.id.clone(),
        agent: key(&request.agent_public_key)?,
        proxy: has_proxy.then(|| key(&request.proxy_public_key)).transpose()?,
        instance: None,
        joined_at: now,
        revoked_at: None,
    }))))
}

/// Checks that a host's agent may open a session for `instance` in `cluster`. Returns the command that makes the host
/// the instance's owner, or `None` if it already is.
pub fn bind(
    id: &str,
    instance: InstanceId,
    cluster: &str,
    view: &Installation,
) -> Result<Option<Command>, ApiError> {
    let host = active(id, view)?;
    let home = view.every_region().find(|state| state.region() == host.region.as_ref());
    let cluster: ClusterName = name::cluster(Some(cluster), home.ok_or_else(ApiError::cluster_not_found)?)?;
    if cluster != host.cluster {
        return Err(denied(format!("Host {id} joined cluster {}, not {cluster}.", host.cluster)));
    }
    if view.hosts().owner(instance).is_some_and(|owner| owner.id == id) {
        return Ok(None);
    }
    check_binding(host, instance, view)?;
    Ok(Some(command(host::Command::Bind { host: id.to_owned(), instance })))
}

/// Validates the renewal of a host's key. `is_signed_by` returns whether a given public key signed the request.
pub fn renew(
    (id, component): (&str, Component),
    key: &[u8],
    is_signed_by: impl Fn(&[u8]) -> bool,
    (view, now, renewal): (&Installation, Timestamp, std::time::Duration),
) -> Result<Option<Command>, ApiError> {
    check_key(key)?;
    let known = active(id, view)?.key(component).ok_or_else(|| denied("This host has no proxy key."))?;
    if known.current == key {
        return Ok(None);
    }
    if !is_signed_by(&known.current) {
        return Err(denied("Only the host's current key can renew itself."));
    }
    if known.renewed_at > now.minus(renewal) {
        return Err(ApiError::invalid("The host's key is not due for renewal."));
    }
    // A proxy cannot renew its key while a copy of the host runs. The copy's proxy has this key too, and by renewing it
    // would lock out the original's.
    let instance =
        active(id, view)?.instance.and_then(|id| view.every_region().find_map(|it| it.instance(id)));
    if component == Component::Proxy
        && instance.is_some_and(|it| it.identity.copies.values().any(|copy| copy.is_running(now)))
    {
        return Err(ApiError::invalid(
            "The key of the host's proxy is not renewed while a copy of the host runs.",
        ));
    }
    let (replaces, key) = (known.current.clone(), key.to_vec());
    Ok(Some(command(host::Command::Renew { host: id.to_owned(), component, replaces, key })))
}

/// Validates a `RevokeHost` request. `reference` is a host id, an instance id or a host name. Returns the host's id.
pub fn revoke(reference: &str, view: &Installation) -> MaybeAccepted<String> {
    let hosts = view.hosts();
    let by_id = hosts.host(reference).or_else(|| hosts.owner(reference.parse().ok()?)).map(AsRef::as_ref);
    let revoked = || hosts.all().find(|host| host.name == reference).map(AsRef::as_ref);
    let host = by_id.or_else(|| named(reference, view)).or_else(revoked).ok_or_else(|| {
        let text = format!("There is no host {reference:.255}. Only hosts that have joined can be revoked.");
        ApiError::new(Exception::ResourceNotFound, text)
    })?;
    let revoke = host.revoked_at.is_none().then(|| command(host::Command::Revoke(host.id.clone())));
    Ok((host.id.clone(), revoke))
}

/// Wraps a host command in a Raft log command.
pub fn command(command: host::Command) -> Command {
    Command::Host(Box::new(command))
}

fn check_key(key: &[u8]) -> Result<(), ApiError> {
    if key.len() == PUBLIC_KEY_BYTES {
        return Ok(());
    }
    Err(ApiError::invalid(format!("A public key has {PUBLIC_KEY_BYTES} bytes.")))
}

fn check_text(what: &str, text: &str) -> Result<(), ApiError> {
    if text.len() <= TEXT_BYTES && !text.contains(char::is_control) {
        return Ok(());
    }
    Err(ApiError::invalid(format!(
        "The {what} can have at most {TEXT_BYTES} bytes and no control characters."
    )))
}

#[cfg(test)]
mod tests;
