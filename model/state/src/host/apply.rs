//! Applies the commands of hosts, join tokens and key rotation.

use std::sync::Arc;

use berth_types::core::id::InstanceId;
use berth_types::host::limits::{REVOKED_RETENTION, TOKEN_RETENTION};
use berth_types::host::{Command, Component, Host, JoinToken, PublicKey, ResealedValue, SealedRecord};
use berth_types::iam::access_key::AccessKey;

use crate::apply::{APPLIED, Context, UNCHANGED, gone, not_regional};
use crate::change::Change;
use crate::command::Reply;
use crate::host::view::{active, check_binding, check_name_is_free, check_usable};
use crate::state::{Installation, State};

pub(crate) fn apply(context: &mut Context<'_, Installation>, command: &Command) -> Reply {
    match command {
        Command::CreateToken(token) => create_token(context, token),
        Command::DeleteToken(id) => context.state.hosts.tokens.remove(id).map_or(UNCHANGED, |_| APPLIED),
        Command::Join(host) => join(context, host),
        Command::Bind { host, instance } => bind(context.state, host, *instance),
        Command::Renew { host, component, replaces, key } => {
            renew(context, (host, *component), replaces, key)
        }
        Command::Revoke(id) => revoke(context, id),
        Command::DisableSharedKeys(disabled) => {
            context.state.hosts.shared_keys_disabled = *disabled;
            APPLIED
        }
        Command::Activate { generation, keys } => activate(context, *generation, keys),
        Command::Reseal(values) => {
            values.iter().for_each(|value| reseal(context.state, value));
            APPLIED
        }
    }
}

/// Applies a host command to one region. Only `Reseal`, which re-encrypts values, is regional. Other commands are
/// rejected.
pub(crate) fn apply_in_region(context: &mut Context<'_>, command: &Command) -> Reply {
    let Command::Reseal(values) = command else { return Err(not_regional()) };
    values.iter().for_each(|value| reseal_in_region(context.state, value));
    APPLIED
}

fn create_token(context: &mut Context<'_, Installation>, token: &JoinToken) -> Reply {
    let (tables, now) = (&mut context.state.hosts, context.now);
    for old in tables.tokens.clone().values().filter(|old| now.since(old.expires_at) > TOKEN_RETENTION) {
        tables.tokens.remove(&old.id);
    }
    tables.tokens.get_or_insert(&token.id, token.clone());
    APPLIED
}

fn join(context: &mut Context<'_, Installation>, host: &Host) -> Reply {
    if context.state.hosts.hosts.contains_key(&host.id) {
        return UNCHANGED;
    }
    check_name_is_free(&host.name, context.state)?;
    let tables = &mut context.state.hosts;
    let token = tables.tokens.get_mut(&host.token_id).ok_or_else(|| gone("join token", &host.token_id))?;
    check_usable(token, context.now)?;
    token.uses += 1;
    tables.hosts.insert(host.id.clone(), Arc::new(host.clone()));
    APPLIED
}

fn bind(state: &mut Installation, id: &str, instance: InstanceId) -> Reply {
    let host = active(id, state)?.clone();
    check_binding(&host, instance, state)?;
    if let Some(previous) = host.instance {
        state.hosts.owners.remove(&previous);
    }
    // If a revoked host owned the instance, clear that host's reference to it.
    let former = state.hosts.owners.insert(instance, host.id.clone());
    if let Some(former) = former.and_then(|former| state.hosts.hosts.get_mut(&former)) {
        Arc::make_mut(former).instance = None;
    }
    state.hosts.hosts.insert(host.id.clone(), Arc::new(Host { instance: Some(instance), ..host }));
    APPLIED
}

fn renew(
    context: &mut Context<'_, Installation>,
    (id, component): (&str, Component),
    replaces: &[u8],
    key: &[u8],
) -> Reply {
    let mut host = active(id, context.state)?.clone();
    let known = match component {
        Component::Agent => Some(&mut host.agent),
        Component::Proxy => host.proxy.as_mut(),
    };
    let known = known.filter(|known| known.current == replaces).ok_or_else(|| gone("key of host", id))?;
    *known = PublicKey { current: key.to_vec(), previous: Some(replaces.to_vec()), renewed_at: context.now };
    context.state.hosts.hosts.insert(host.id.clone(), Arc::new(host));
    APPLIED
}

fn revoke(context: &mut Context<'_, Installation>, id: &str) -> Reply {
    let (state, now) = (&mut *context.state, context.now);
    let host = state.hosts.hosts.get_mut(id).ok_or_else(|| gone("host", id))?;
    Arc::make_mut(host).revoked_at.get_or_insert(now);
    for old in state.hosts.hosts.clone().values() {
        let is_old = old.revoked_at.is_some_and(|at| now.since(at) > REVOKED_RETENTION);
        if is_old && old.instance.is_none_or(|instance| state.instance_anywhere(instance).is_none()) {
            state.hosts.hosts.remove(&old.id);
            old.instance.and_then(|instance| state.hosts.owners.remove(&instance));
        }
    }
    APPLIED
}

fn activate(context: &mut Context<'_, Installation>, generation: u32, keys: &[AccessKey]) -> Reply {
    if generation <= context.state.hosts.key_generation {
        return UNCHANGED;
    }
    context.state.hosts.key_generation = generation;
    context.state.hosts.rotated_at = Some(context.now);
    for key in keys {
        context.state.keys.insert(key.id.clone(), key.clone());
        context.changed(Change::AccessKey(key.id.clone()));
    }
    APPLIED
}

/// Replaces a ciphertext in an installation-wide record. The record's generation and timestamps stay unchanged, because
/// the plaintext is the same.
fn reseal(state: &mut Installation, value: &ResealedValue) {
    let replace = |sealed: &mut Vec<u8>| replace(sealed, value);
    match &value.record {
        SealedRecord::Login(subject) => state.logins.sealed_mut(subject).into_iter().for_each(replace),
        SealedRecord::AccessKey(id) => {
            state.keys.get_mut(id).into_iter().for_each(|key| replace(&mut key.sealed_secret));
        }
        SealedRecord::PrivateCa => state.private_ca.iter_mut().for_each(|ca| replace(&mut ca.sealed_key)),
        SealedRecord::Heartbeat => {
            state.conditions.heartbeat.iter_mut().for_each(|it| replace(&mut it.sealed_url))
        }
        SealedRecord::AcmeSettings => {
            if let Some(settings) = state.acme.as_mut().map(Arc::make_mut) {
                replace(&mut settings.sealed_eab_key);
                replace(&mut settings.sealed_tsig_secret);
            }
        }
        SealedRecord::BackupPlan => {
            state.backups.plan.iter_mut().for_each(|plan| replace(&mut Arc::make_mut(plan).sealed))
        }
        SealedRecord::Federation => {
            if let Some(issuer) = state.iam.federation.as_mut().map(Arc::make_mut) {
                issuer.current.iter_mut().chain(&mut issuer.next).for_each(|key| replace(&mut key.sealed));
            }
        }
        SealedRecord::Object(bucket, key) => {
            let object = state.s3.bucket_mut(bucket).and_then(|bucket| bucket.objects.get_mut(key));
            object.into_iter().for_each(|object| replace(&mut Arc::make_mut(object).sealed_key));
        }
        SealedRecord::Upload(bucket, id) => {
            let upload = state.s3.bucket_mut(bucket).and_then(|bucket| bucket.uploads.get_mut(id));
            upload.into_iter().for_each(|upload| replace(&mut Arc::make_mut(upload).sealed_key));
        }
        SealedRecord::Secret(_)
        | SealedRecord::Parameter(_)
        | SealedRecord::Certificate(_)
        | SealedRecord::Stack(_)
        | SealedRecord::Project(_)
        | SealedRecord::Balancer(_)
        | SealedRecord::LoginKey
        | SealedRecord::IngressToken
        | SealedRecord::Subscription(_)
        | SealedRecord::ApiDestination(_)
        | SealedRecord::Alarm(_)
        | SealedRecord::Connection(_) => reseal_in_region(state, value),
    }
}

/// Replaces a stored ciphertext with its re-encrypted version, in a record that belongs to a region. `reseal` handles
/// installation-wide records.
fn reseal_in_region(state: &mut State, value: &ResealedValue) {
    let replace = |sealed: &mut Vec<u8>| replace(sealed, value);
    match &value.record {
        SealedRecord::Secret(name) => {
            let versions =
                state.secrets.get_mut(name).into_iter().flat_map(|it| &mut Arc::make_mut(it).versions);
            versions.for_each(|version| replace(&mut version.sealed_value));
        }
        SealedRecord::Parameter(name) => {
            let versions =
                state.parameters.get_mut(name).into_iter().flat_map(|it| &mut Arc::make_mut(it).versions);
            versions.for_each(|version| replace(&mut Arc::make_mut(version).sealed_value));
        }
        SealedRecord::Certificate(id) => {
            let Some(certificate) = state.certificates.get_mut(id).map(Arc::make_mut) else { return };
            replace(&mut certificate.sealed_key);
            certificate.request.iter_mut().for_each(|request| replace(&mut request.sealed_account));
        }
        SealedRecord::Balancer(name) => state.elb.client_secrets_mut(name).into_iter().for_each(replace),
        SealedRecord::IngressToken => replace(&mut Arc::make_mut(&mut state.ingress.settings).sealed_token),
        SealedRecord::LoginKey => replace(&mut state.elb.sealed_login_key),
        SealedRecord::Project(key) => {
            state
                .projects
                .get_mut(key)
                .into_iter()
                .for_each(|project| replace(&mut Arc::make_mut(project).sealed_key));
        }
        SealedRecord::Stack(name) => {
            let stack = state.stacks.stacks.get_mut(name);
            stack.into_iter().for_each(|stack| replace(&mut Arc::make_mut(stack).sealed_key));
        }
        SealedRecord::Subscription(arn) => {
            let subscription = state.sns.subscriptions.get_mut(arn);
            subscription.into_iter().for_each(|it| replace(&mut Arc::make_mut(it).sealed));
        }
        SealedRecord::ApiDestination(name) => {
            let destination = state.events.destinations.get_mut(name);
            destination.into_iter().for_each(|it| replace(&mut Arc::make_mut(it).sealed_endpoint));
        }
        SealedRecord::Alarm(name) => {
            let alarm = state.cloudwatch.alarms.get_mut(name);
            alarm.into_iter().for_each(|it| replace(&mut Arc::make_mut(it).sealed_urls));
        }
        SealedRecord::Connection(name) => {
            let connection = state.events.connections.get_mut(name);
            connection.into_iter().for_each(|connection| replace(&mut Arc::make_mut(connection).sealed));
        }
        SealedRecord::AccessKey(_)
        | SealedRecord::Login(_)
        | SealedRecord::PrivateCa
        | SealedRecord::AcmeSettings
        | SealedRecord::Heartbeat
        | SealedRecord::BackupPlan
        | SealedRecord::Federation
        | SealedRecord::Object(..)
        | SealedRecord::Upload(..) => {}
    }
}

fn replace(sealed: &mut Vec<u8>, value: &ResealedValue) {
    if !value.old_prefix.is_empty() && sealed.starts_with(&value.old_prefix) {
        sealed.clone_from(&value.sealed);
    }
}
