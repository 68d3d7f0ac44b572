//! The Secrets Manager handlers. Values are encrypted before they are proposed, and decrypted only when a request needs
//! them.

use std::collections::BTreeMap;

use berth_proto::secretsmanager::v1 as pb;
use berth_proto::secretsmanager::v1::secrets_server::Secrets;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::time::Timestamp;
use berth_types::secretsmanager::{Secret, SecretVersion};
use berth_validation::secretsmanager::{self as validate, SealedValue};
use http::Extensions;
use tonic::{Request, Status};

use crate::api::error::{Error, IntoStatus};
use crate::api::handlers::{Handlers, Reply, RpcResult, Shared};
use crate::config::region::SelectedRegion;

pub(crate) mod definition;
mod permissions;

const DELETED_ERROR: Error = Error::DeletedConcurrently("the secret");

impl Secrets for Handlers {
    async fn create_secret(
        &self,
        request: Request<pb::CreateSecretRequest>,
    ) -> RpcResult<pb::CreateSecretResponse> {
        let message = request.get_ref();
        let sealed = self.sealed(message.name(), &message.secret_string, &message.secret_binary);
        self.decide(
            request,
            |request, view, admission| {
                sealed.with(|sealed| validate::create(request, sealed, view, admission))
            },
            |done| {
                let (name, version_id) = done.subject;
                let secret = done.view.secret(&name).ok_or(DELETED_ERROR)?;
                Ok(pb::CreateSecretResponse {
                    arn: Some(validate::arn(secret, done.view.scope())),
                    name: Some(name),
                    version_id,
                })
            },
        )
        .await
    }

    fn get_secret_value(
        &self,
        request: Request<pb::GetSecretValueRequest>,
    ) -> Reply<'_, pb::GetSecretValueResponse> {
        let shared = self.shared();
        self.read(request, |request, view| shared.secret(request, view))
    }

    fn batch_get_secret_value(
        &self,
        request: Request<pb::BatchGetSecretValueRequest>,
    ) -> Reply<'_, pb::BatchGetSecretValueResponse> {
        let shared = self.shared();
        self.read(request, |request, view| {
            let page = validate::batch(request, view)?;
            let mut response =
                pb::BatchGetSecretValueResponse { next_token: page.next_token, ..Default::default() };
            for secret_id in page.items {
                let secret_id = Some(secret_id);
                let one = pb::GetSecretValueRequest { secret_id: secret_id.clone(), ..Default::default() };
                match shared.secret(&one, view) {
                    Ok(found) => response.secret_values.push(found),
                    Err(ApiError { exception, message, .. }) => response.errors.push(pb::SecretError {
                        secret_id,
                        error_code: Some(exception.name().to_owned()),
                        message: Some(message),
                    }),
                }
            }
            Ok(response)
        })
    }

    async fn put_secret_value(
        &self,
        request: Request<pb::PutSecretValueRequest>,
    ) -> RpcResult<pb::PutSecretValueResponse> {
        let message = request.get_ref();
        let name = self.name(request.extensions(), message.secret_id()).await?;
        let sealed = self.sealed(&name, &message.secret_string, &message.secret_binary);
        self.decide(
            request,
            |request, view, admission| sealed.with(|sealed| validate::put(request, sealed, view, admission)),
            |done| {
                let (name, id) = done.subject;
                let secret = done.view.secret(&name).ok_or(DELETED_ERROR)?;
                let version = secret.version(Some(&id), None);
                Ok(pb::PutSecretValueResponse {
                    arn: Some(validate::arn(secret, done.view.scope())),
                    name: Some(name),
                    version_stages: version.map(|version| version.stages.clone()).unwrap_or_default(),
                    version_id: Some(id),
                })
            },
        )
        .await
    }

    async fn update_secret(
        &self,
        request: Request<pb::UpdateSecretRequest>,
    ) -> RpcResult<pb::UpdateSecretResponse> {
        let message = request.get_ref();
        let name = self.name(request.extensions(), message.secret_id()).await?;
        let sealed = self.sealed(&name, &message.secret_string, &message.secret_binary);
        self.change(
            request,
            |request, view, admission| {
                sealed.with(|sealed| validate::update(request, sealed, view, admission))
            },
            |(name, version_id), view| {
                let secret = view.secret(&name).ok_or(DELETED_ERROR)?;
                Ok(pb::UpdateSecretResponse {
                    arn: Some(validate::arn(secret, view.scope())),
                    name: Some(name),
                    version_id,
                })
            },
        )
        .await
    }

    fn describe_secret(
        &self,
        request: Request<pb::DescribeSecretRequest>,
    ) -> Reply<'_, pb::DescribeSecretResponse> {
        self.read(request, |request, view| {
            let secret = validate::find(request.secret_id(), view)?;
            Ok(pb::DescribeSecretResponse {
                arn: Some(validate::arn(secret, view.scope())),
                name: Some(secret.name.clone()),
                description: non_empty(&secret.description),
                kms_key_id: non_empty(&secret.key_id),
                last_changed_date: Some(secret.changed_at.to_message()),
                deleted_date: secret.delete_at.map(Timestamp::to_message),
                created_date: Some(secret.created_at.to_message()),
                version_ids_to_stages: stages(secret),
                tags: validate::tags::render(&secret.tags),
            })
        })
    }

    fn list_secrets(&self, request: Request<pb::ListSecretsRequest>) -> Reply<'_, pb::ListSecretsResponse> {
        self.read(request, |request, view| {
            let page = validate::list(request, view)?;
            let secret_list = page.items.iter().map(|secret| entry(secret, view)).collect();
            Ok(pb::ListSecretsResponse { secret_list, next_token: page.next_token })
        })
    }

    fn list_secret_version_ids(
        &self,
        request: Request<pb::ListSecretVersionIdsRequest>,
    ) -> Reply<'_, pb::ListSecretVersionIdsResponse> {
        self.read(request, |request, view| {
            let secret = validate::find(request.secret_id(), view)?;
            let is_shown =
                |version: &&SecretVersion| request.include_deprecated() || !version.stages.is_empty();
            let versions =
                secret.versions.iter().filter(is_shown).map(|version| pb::SecretVersionsListEntry {
                    version_id: Some(version.id.clone()),
                    version_stages: version.stages.clone(),
                    created_date: Some(version.created_at.to_message()),
                });
            Ok(pb::ListSecretVersionIdsResponse {
                versions: versions.collect(),
                next_token: None,
                arn: Some(validate::arn(secret, view.scope())),
                name: Some(secret.name.clone()),
            })
        })
    }

    fn update_secret_version_stage(
        &self,
        request: Request<pb::UpdateSecretVersionStageRequest>,
    ) -> Reply<'_, pb::UpdateSecretVersionStageResponse> {
        self.decide(
            request,
            |request, view, _| validate::stage::change(request, view),
            |done| {
                let secret = done.view.secret(&done.subject).ok_or(DELETED_ERROR)?;
                let arn = Some(validate::arn(secret, done.view.scope()));
                Ok(pb::UpdateSecretVersionStageResponse { arn, name: Some(done.subject) })
            },
        )
    }

    fn delete_secret(
        &self,
        request: Request<pb::DeleteSecretRequest>,
    ) -> Reply<'_, pb::DeleteSecretResponse> {
        self.decide(
            request,
            |request, view, admission| validate::delete(request, view, admission),
            |done| {
                let (arn, name, at) = done.subject;
                let deletion_date = Some(at.to_message());
                Ok(pb::DeleteSecretResponse { arn: Some(arn), name: Some(name), deletion_date })
            },
        )
    }

    fn restore_secret(
        &self,
        request: Request<pb::RestoreSecretRequest>,
    ) -> Reply<'_, pb::RestoreSecretResponse> {
        self.change(
            request,
            |request, view, _| validate::restore(request, view),
            |name, view| {
                let secret = view.secret(&name).ok_or(DELETED_ERROR)?;
                let arn = Some(validate::arn(secret, view.scope()));
                Ok(pb::RestoreSecretResponse { arn, name: Some(name) })
            },
        )
    }

    fn tag_resource(&self, request: Request<pb::TagResourceRequest>) -> Reply<'_, pb::TagResourceResponse> {
        let validate = |request: &_, view: &State, _: &mut _| validate::tags::add(request, view);
        self.change(request, validate, |(), _| Ok(pb::TagResourceResponse {}))
    }

    fn untag_resource(
        &self,
        request: Request<pb::UntagResourceRequest>,
    ) -> Reply<'_, pb::UntagResourceResponse> {
        let validate = |request: &_, view: &State, _: &mut _| validate::tags::remove(request, view);
        self.change(request, validate, |(), _| Ok(pb::UntagResourceResponse {}))
    }

    fn get_resource_policy(
        &self,
        request: Request<pb::GetResourcePolicyRequest>,
    ) -> Reply<'_, pb::GetResourcePolicyResponse> {
        self.read(request, |request, view| validate::policy::get(request, view))
    }

    fn put_resource_policy(
        &self,
        request: Request<pb::PutResourcePolicyRequest>,
    ) -> Reply<'_, pb::PutResourcePolicyResponse> {
        self.change(
            request,
            |request, view, _| validate::policy::put(request, view),
            |(arn, name), _| Ok(pb::PutResourcePolicyResponse { arn: Some(arn), name: Some(name) }),
        )
    }

    fn delete_resource_policy(
        &self,
        request: Request<pb::DeleteResourcePolicyRequest>,
    ) -> Reply<'_, pb::DeleteResourcePolicyResponse> {
        self.change(
            request,
            |request, view, _| validate::policy::delete(request, view),
            |(arn, name), _| Ok(pb::DeleteResourcePolicyResponse { arn: Some(arn), name: Some(name) }),
        )
    }

    fn validate_resource_policy(
        &self,
        request: Request<pb::ValidateResourcePolicyRequest>,
    ) -> Reply<'_, pb::ValidateResourcePolicyResponse> {
        self.read(request, |request, view| validate::policy::check(request, view))
    }

    async fn get_random_password(
        &self,
        request: Request<pb::GetRandomPasswordRequest>,
    ) -> RpcResult<pb::GetRandomPasswordResponse> {
        let entropy = &self.shared().parts.entropy;
        self.read(request, |request, _| {
            let recipe = validate::password::parse_spec(request)?;
            let below = |bound: usize| usize::try_from(entropy.below(bound as u64)).unwrap_or_default();
            Ok(pb::GetRandomPasswordResponse { random_password: Some(recipe.generate(below)) })
        })
        .await
    }
}

/// A secret value from a request, in plain and in encrypted form.
struct RequestValue<'a> {
    shared: &'a Shared,
    /// The identifier of the secret, to which the encrypted value is bound.
    subject: String,
    value: Option<String>,
    is_binary: bool,
    sealed: Option<Vec<u8>>,
}

// === impl RequestValue ===

impl RequestValue<'_> {
    fn with<T>(&self, validate: impl FnOnce(&SealedValue<'_>) -> T) -> T {
        let is_in = |version: &SecretVersion| {
            let known = self.shared.unseal(&self.subject, &version.sealed_value).ok();
            version.is_binary == self.is_binary && known.is_some() && known == self.value
        };
        validate(&SealedValue {
            value: self.sealed.as_deref(),
            is_binary: self.is_binary,
            matches_version: &is_in,
        })
    }
}

// === impl Shared ===

impl Shared {
    /// Returns the decrypted secret value that `request` selects. The request must already be authorised.
    pub(crate) fn secret(
        &self,
        request: &pb::GetSecretValueRequest,
        view: &State,
    ) -> Result<pb::GetSecretValueResponse, ApiError> {
        let (secret, version) = validate::value(request, view)?;
        let value = self.unseal(&Secret::associated_data(&secret.name), &version.sealed_value)?;
        let (secret_string, secret_binary) =
            if version.is_binary { (None, Some(value)) } else { (Some(value), None) };
        Ok(pb::GetSecretValueResponse {
            arn: Some(validate::arn(secret, view.scope())),
            name: Some(secret.name.clone()),
            version_id: Some(version.id.clone()),
            secret_binary,
            secret_string,
            version_stages: version.stages.clone(),
            created_date: Some(version.created_at.to_message()),
        })
    }
}

// === impl Handlers ===

impl Handlers {
    /// Resolves a secret's name or ARN to its name. Encrypted values are bound to the name, even if the request uses
    /// the ARN.
    async fn name(&self, extensions: &Extensions, reference: &str) -> Result<String, Status> {
        let view =
            self.shared().linearized_view(SelectedRegion::of(extensions)).await.map_err(Status::from)?;
        validate::name(reference, &view).map_err(|error: ApiError| error.into_status())
    }

    fn sealed(&self, name: &str, string: &Option<String>, binary: &Option<String>) -> RequestValue<'_> {
        let (shared, subject) = (self.shared(), Secret::associated_data(name));
        let value = string.as_ref().or(binary.as_ref()).cloned();
        let sealed = value.as_ref().map(|value| shared.seal(&subject, value));
        RequestValue { shared, subject, value, is_binary: string.is_none() && binary.is_some(), sealed }
    }
}

fn entry(secret: &Secret, view: &State) -> pb::SecretListEntry {
    pb::SecretListEntry {
        arn: Some(validate::arn(secret, view.scope())),
        name: Some(secret.name.clone()),
        description: non_empty(&secret.description),
        kms_key_id: non_empty(&secret.key_id),
        last_changed_date: Some(secret.changed_at.to_message()),
        deleted_date: secret.delete_at.map(Timestamp::to_message),
        created_date: Some(secret.created_at.to_message()),
        secret_versions_to_stages: stages(secret),
        tags: validate::tags::render(&secret.tags),
    }
}

fn stages(secret: &Secret) -> BTreeMap<String, pb::StageList> {
    let staged = secret.versions.iter().filter(|version| !version.stages.is_empty());
    staged.map(|version| (version.id.clone(), pb::StageList { stages: version.stages.clone() })).collect()
}

fn non_empty(text: &str) -> Option<String> {
    Some(text.to_owned()).filter(|text| !text.is_empty())
}
