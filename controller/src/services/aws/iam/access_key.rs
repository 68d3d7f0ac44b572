//! The handlers for the credentials of IAM users. Access keys are the only supported kind.

use berth_process::identity;
use berth_proto::iam::v1 as pb;
use berth_proto::iam::v1::access_keys_server::AccessKeys;
use berth_proto::iam::v1::other_credentials_server::OtherCredentials;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::time::Timestamp;
use berth_validation::iam::access_key::{self as validate, GeneratedKey};
use berth_validation::iam::user;
use tonic::Request;

use super::macros::{changes, paged, reads};
use super::render;
use crate::api::handlers::{Handlers, RpcResult};

impl AccessKeys for Handlers {
    async fn create_access_key(
        &self,
        request: Request<pb::CreateAccessKeyRequest>,
    ) -> RpcResult<pb::CreateAccessKeyResponse> {
        let (authenticator, entropy) = (&self.shared().authenticator, &self.shared().parts.entropy);
        let pair = identity::AccessKey::generate(identity::Role::Admin, entropy);
        let sealed_secret = authenticator.seal(&pair.access_key_id, &pair.secret_access_key, entropy);
        let wanted = GeneratedKey { id: pair.access_key_id.clone(), sealed_secret };
        let created = self.change(
            request,
            |request, view, admission| validate::create_for_user(request, &wanted, view, admission),
            |key, _| {
                let pb::AccessKeyMetadata { user_name, access_key_id, status, create_date } =
                    render::key(&key);
                let secret_access_key = Some(pair.secret_access_key.clone());
                let key = pb::AccessKey { user_name, access_key_id, status, secret_access_key, create_date };
                Ok(pb::CreateAccessKeyResponse { access_key: Some(key) })
            },
        );
        created.await
    }

    changes! {
        update_access_key(UpdateAccessKeyRequest) -> UpdateAccessKeyResponse =
            |request, view, admission| validate::update_for_user(request, view, admission);
        delete_access_key(DeleteAccessKeyRequest) -> DeleteAccessKeyResponse =
            |request, view, admission| validate::delete_for_user(request, view, admission);
    }

    reads! {
        list_access_keys(ListAccessKeysRequest) -> ListAccessKeysResponse = |request, view, admission| {
            let user = user::named_or_caller(request.user_name.as_deref(), &admission.principal, view)?;
            let items = view.keys_of(&user.header.name);
            paged!(ListAccessKeysResponse.access_key_metadata, request, items, |key| key.id.clone(), render::key)
        };
        get_access_key_last_used(GetAccessKeyLastUsedRequest) -> GetAccessKeyLastUsedResponse = |request, view| {
            let key = validate::find_for_any_user(request.access_key_id(), view)?;
            // Berth does not record the service and the region in which a key was last used.
            let (service_name, region) = (Some("N/A".to_owned()), Some("N/A".to_owned()));
            let last_used_date = key.last_used_at.map(Timestamp::to_message);
            let access_key_last_used = Some(pb::AccessKeyLastUsed { last_used_date, service_name, region });
            pb::GetAccessKeyLastUsedResponse { user_name: key.user.clone(), access_key_last_used }
        };
    }
}

impl OtherCredentials for Handlers {
    reads! {
        get_login_profile(GetLoginProfileRequest) -> GetLoginProfileResponse =
            |request, _view| no_login_profile(request.user_name())?;
        delete_login_profile(DeleteLoginProfileRequest) -> DeleteLoginProfileResponse =
            |request, _view| no_login_profile(request.user_name())?;
        list_mfa_devices(ListMfaDevicesRequest) -> ListMfaDevicesResponse = |request, view| {
            request.user_name.as_deref().map(|name| user::find(name, view)).transpose()?;
            pb::ListMfaDevicesResponse { is_truncated: Some(false), ..Default::default() }
        };
        list_ssh_public_keys(ListSshPublicKeysRequest) -> ListSshPublicKeysResponse = |request, view| {
            request.user_name.as_deref().map(|name| user::find(name, view)).transpose()?;
            pb::ListSshPublicKeysResponse { is_truncated: Some(false), ..Default::default() }
        };
        list_service_specific_credentials(ListServiceSpecificCredentialsRequest) -> ListServiceSpecificCredentialsResponse =
        |request, view| {
            request.user_name.as_deref().map(|name| user::find(name, view)).transpose()?;
            pb::ListServiceSpecificCredentialsResponse { is_truncated: Some(false), ..Default::default() }
        };
        list_signing_certificates(ListSigningCertificatesRequest) -> ListSigningCertificatesResponse =
        |request, view| {
            request.user_name.as_deref().map(|name| user::find(name, view)).transpose()?;
            pb::ListSigningCertificatesResponse { is_truncated: Some(false), ..Default::default() }
        };
        list_virtual_mfa_devices(ListVirtualMfaDevicesRequest) -> ListVirtualMfaDevicesResponse = |_request, _view|
            pb::ListVirtualMfaDevicesResponse { is_truncated: Some(false), ..Default::default() };
    }
}

fn no_login_profile<T>(user: &str) -> Result<T, ApiError> {
    Err(ApiError::new(Exception::NoSuchEntity, format!("Login Profile for User {user} cannot be found.")))
}
