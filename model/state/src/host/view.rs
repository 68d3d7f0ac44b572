//! Queries on hosts: which host may act for an instance, whether a join token is usable, and where the state holds
//! encrypted values.

use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::InstanceId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::elbv2::login;
use berth_types::host::{Host, JoinToken, SealedRecord, Tables};
use berth_types::secretsmanager::Secret;
use berth_types::ssm::parameter::Parameter;
use berth_types::{acm, s3};

use crate::state::{Installation, State};

/// An encrypted value.
#[derive(Debug)]
pub struct SealedValue<'a> {
    /// The stored record that holds the encrypted value.
    pub record: SealedRecord,
    /// The associated data (AAD) that the value was encrypted with.
    pub subject: String,
    /// The ciphertext.
    pub sealed: &'a [u8],
}

// === impl Installation ===

impl Installation {
    /// Returns the tables of hosts and join tokens.
    pub fn hosts(&self) -> &Tables {
        &self.hosts
    }

    /// Looks up a container instance in all regions.
    pub fn instance_anywhere(&self, id: InstanceId) -> Option<&ContainerInstance> {
        self.region_of_instance(id)?.instance(id).map(AsRef::as_ref)
    }

    /// Whether the installation was ever restored or recovered. Only then can a host have newer information about a
    /// volume than the replicated state has.
    pub fn was_restored(&self) -> bool {
        self.restored_at.is_some()
    }
}

/// Returns an `AccessDeniedException`.
pub fn denied(message: impl Into<String>) -> ApiError {
    ApiError::new(Exception::AccessDenied, message)
}

/// Returns the host with this id, or an error if it does not exist or is revoked.
pub fn active<'a>(id: &str, view: &'a Installation) -> Result<&'a Host, ApiError> {
    match view.hosts.host(id) {
        Some(host) if host.revoked_at.is_none() => Ok(host),
        Some(_) => Err(denied(format!("Host {id} is revoked. Run `berth join` with a new token."))),
        None => Err(denied(format!("Host {id} is not known. Run `berth join` with a new token."))),
    }
}

/// Checks that a host, or the shared key if `host` is `None`, may act for an instance.
pub fn check_owner(host: Option<&str>, instance: InstanceId, view: &Installation) -> Result<(), ApiError> {
    match (host, view.hosts.owners.get(&instance).map(String::as_str)) {
        (host, owner) if host == owner => Ok(()),
        (Some(host), _) => {
            Err(denied(format!("Container instance {instance} does not belong to host {host}.")))
        }
        (None, _) => Err(denied(format!(
            "Container instance {instance} has its own credential. The shared agent key cannot act for it."
        ))),
    }
}

/// Checks that a host may become the owner of an instance.
pub fn check_binding(host: &Host, instance: InstanceId, view: &Installation) -> Result<(), ApiError> {
    let other = view.hosts.owner(instance).filter(|owner| owner.id != host.id && owner.revoked_at.is_none());
    if let Some(owner) = other {
        let text =
            format!("Container instance {instance} belongs to host {}. Revoke that host first.", owner.id);
        return Err(denied(text));
    }
    let is_registered =
        |id: &InstanceId| view.instance_anywhere(*id).is_some_and(|it| it.status != InstanceStatus::Inactive);
    match host.instance.filter(|id| *id != instance).filter(is_registered) {
        Some(previous) => Err(denied(format!(
            "Host {} already has container instance {previous}. Deregister it before registering another.",
            host.id
        ))),
        None => Ok(()),
    }
}

/// Returns the unrevoked host with this name. Names are unique, because load balancer targets can refer to them.
pub fn named<'a>(name: &str, view: &'a Installation) -> Option<&'a Host> {
    view.hosts.all().map(AsRef::as_ref).find(|host| host.name == name && host.revoked_at.is_none())
}

/// Checks that no host has this name, ignoring revoked hosts.
pub fn check_name_is_free(name: &str, view: &Installation) -> Result<(), ApiError> {
    named(name, view).map_or(Ok(()), |other| {
        let text =
            format!("Host {} is already named {name}. Revoke it, or choose another host name.", other.id);
        Err(ApiError::invalid(text))
    })
}

/// Checks that a join token has not expired and has uses left.
pub fn check_usable(token: &JoinToken, now: Timestamp) -> Result<(), ApiError> {
    if now >= token.expires_at {
        return Err(denied(format!("Join token {} has expired.", token.id)));
    }
    if token.uses >= token.max_uses {
        return Err(denied(format!("Join token {} has no uses left.", token.id)));
    }
    Ok(())
}

/// Returns every encrypted value that a `Reseal` (re-encrypt) command for `region` can replace. For the home region,
/// this includes the installation-wide values. `host::apply` must handle the same kinds of record.
pub fn sealed_values<'a>(
    installation: &'a Installation,
    region: &'a State,
) -> impl Iterator<Item = SealedValue<'a>> {
    let shared = region.region().is_none().then(|| installation_sealed_values(installation));
    shared
        .into_iter()
        .flatten()
        .chain(regional_sealed_values(region))
        .filter(|value| !value.sealed.is_empty())
}

fn installation_sealed_values(view: &Installation) -> impl Iterator<Item = SealedValue<'_>> {
    let keys = view.keys.values().map(|key| SealedValue {
        record: SealedRecord::AccessKey(key.id.clone()),
        subject: key.id.clone(),
        sealed: &key.sealed_secret,
    });
    let signing_keys = view.iam.federation.iter().flat_map(|it| it.current.iter().chain(&it.next));
    let keys = keys.chain(signing_keys.map(|key| SealedValue {
        record: SealedRecord::Federation,
        subject: berth_types::iam::federation::SEAL_CONTEXT.to_owned(),
        sealed: &key.sealed,
    }));
    let keys = keys.chain(view.logins.sealed().map(|(subject, sealed)| SealedValue {
        record: SealedRecord::Login(subject.to_owned()),
        subject: subject.to_owned(),
        sealed,
    }));
    let keys = keys.chain(view.conditions.heartbeat.iter().map(|heartbeat| SealedValue {
        record: SealedRecord::Heartbeat,
        subject: berth_types::condition::SEAL_CONTEXT.to_owned(),
        sealed: &heartbeat.sealed_url,
    }));
    let backups = view.backups.plan.iter().map(|plan| SealedValue {
        record: SealedRecord::BackupPlan,
        subject: berth_types::backup::SEAL_CONTEXT.to_owned(),
        sealed: &plan.sealed,
    });
    let acme = view.acme.iter().flat_map(|it| [&it.sealed_eab_key, &it.sealed_tsig_secret]).map(|sealed| {
        SealedValue {
            record: SealedRecord::AcmeSettings,
            subject: acm::settings::SEAL_CONTEXT.to_owned(),
            sealed,
        }
    });
    keys.chain(backups).chain(acme).chain(data_keys(view)).chain(view.private_ca.iter().map(|ca| {
        SealedValue {
            record: SealedRecord::PrivateCa,
            subject: acm::CA_SEAL_CONTEXT.to_owned(),
            sealed: &ca.sealed_key,
        }
    }))
}

fn regional_sealed_values(view: &State) -> impl Iterator<Item = SealedValue<'_>> {
    let secrets = view.secrets.values().flat_map(|secret| {
        secret.versions.iter().map(|version| SealedValue {
            record: SealedRecord::Secret(secret.name.clone()),
            subject: Secret::associated_data(&secret.name),
            sealed: &version.sealed_value,
        })
    });
    let parameters = view.parameters.values().flat_map(|parameter| {
        parameter.versions.iter().map(|version| SealedValue {
            record: SealedRecord::Parameter(parameter.name.clone()),
            subject: Parameter::associated_data(&parameter.name),
            sealed: &version.sealed_value,
        })
    });
    let stacks = view.stacks.stacks().map(|stack| SealedValue {
        record: SealedRecord::Stack(stack.name.clone()),
        subject: berth_types::cloudformation::Stack::associated_data(&stack.name),
        sealed: &stack.sealed_key,
    });
    let certificates = view.certificates.values().flat_map(|certificate| {
        let account =
            certificate.request.iter().map(|it| (acm::ACCOUNT_SEAL_CONTEXT.to_owned(), &it.sealed_account));
        account.chain([(acm::seal_context(&certificate.id), &certificate.sealed_key)]).map(
            |(subject, sealed)| SealedValue {
                record: SealedRecord::Certificate(certificate.id.clone()),
                subject,
                sealed,
            },
        )
    });
    let destinations = view.events.destinations.values().map(|destination| SealedValue {
        record: SealedRecord::ApiDestination(destination.name.clone()),
        subject: destination.associated_data(),
        sealed: &destination.sealed_endpoint,
    });
    let urls = destinations.chain(view.cloudwatch.alarms.values().map(|alarm| SealedValue {
        record: SealedRecord::Alarm(alarm.name.clone()),
        subject: alarm.associated_data(),
        sealed: &alarm.sealed_urls,
    }));
    let connections = view.events.connections.values().map(|connection| SealedValue {
        record: SealedRecord::Connection(connection.name.clone()),
        subject: berth_types::events::Connection::associated_data(&connection.name),
        sealed: &connection.sealed,
    });
    let all = connections
        .chain(urls)
        .chain(secrets)
        .chain(parameters)
        .chain(certificates)
        .chain(stacks)
        .chain(view.projects.iter().map(|(key, project)| SealedValue {
            record: SealedRecord::Project(key.clone()),
            subject: key.associated_data(),
            sealed: &project.sealed_key,
        }))
        .chain(login_values(view))
        .chain([SealedValue {
            record: SealedRecord::IngressToken,
            subject: berth_types::ingress::SEAL_CONTEXT.to_owned(),
            sealed: &view.ingress.settings.sealed_token,
        }]);
    all.chain(view.sns.subscriptions.values().map(|subscription| SealedValue {
        record: SealedRecord::Subscription(subscription.arn.clone()),
        subject: subscription.arn.clone(),
        sealed: &subscription.sealed,
    }))
}

/// Returns the encrypted data keys of S3 objects and multipart uploads.
fn data_keys(view: &Installation) -> impl Iterator<Item = SealedValue<'_>> {
    view.s3.buckets().flat_map(|(name, bucket)| {
        let objects = bucket.objects.iter().map(move |(key, object)| SealedValue {
            record: SealedRecord::Object(name.to_owned(), key.clone()),
            subject: s3::associated_data(name, key),
            sealed: &object.sealed_key,
        });
        objects.chain(bucket.uploads.iter().map(move |(id, upload)| SealedValue {
            record: SealedRecord::Upload(name.to_owned(), id.clone()),
            subject: s3::associated_data(name, &upload.request.key),
            sealed: &upload.sealed_key,
        }))
    })
}

fn login_values(view: &State) -> impl Iterator<Item = SealedValue<'_>> {
    let secrets = view.elb.balancers().flat_map(|balancer| {
        balancer.logins().map(move |(_, sealed)| SealedValue {
            record: SealedRecord::Balancer(balancer.name.clone()),
            subject: login::SECRET_SUBJECT.to_owned(),
            sealed,
        })
    });
    let (subject, sealed) = (login::KEY_SUBJECT.to_owned(), view.elb.sealed_login_key());
    secrets.chain([SealedValue { record: SealedRecord::LoginKey, subject, sealed }])
}
