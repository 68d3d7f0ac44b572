//! The handlers of the placeholders for KMS keys.

use berth_proto::kms::v1 as pb;
use berth_proto::kms::v1::keys_server::Keys;
use berth_validation::placeholder::kms as validate;
use tonic::Request;

use crate::api::handlers::{Handlers, Reply};

pub(crate) mod definition;

impl Keys for Handlers {
    fn create_key(&self, request: Request<pb::CreateKeyRequest>) -> Reply<'_, pb::KeyResponse> {
        self.change(request, validate::create_key, |response, _| Ok(response))
    }

    fn describe_key(&self, request: Request<pb::DescribeKeyRequest>) -> Reply<'_, pb::KeyResponse> {
        self.read(request, |request, view| validate::describe_key(request, view))
    }

    fn update_key_description(
        &self,
        request: Request<pb::UpdateKeyDescriptionRequest>,
    ) -> Reply<'_, pb::EmptyResponse> {
        self.change(request, validate::update_key_description, |response, _| Ok(response))
    }

    fn schedule_key_deletion(
        &self,
        request: Request<pb::ScheduleKeyDeletionRequest>,
    ) -> Reply<'_, pb::EmptyResponse> {
        self.change(request, validate::schedule_key_deletion, |response, _| Ok(response))
    }

    fn get_key_policy(
        &self,
        request: Request<pb::GetKeyPolicyRequest>,
    ) -> Reply<'_, pb::GetKeyPolicyResponse> {
        self.read(request, |request, view| validate::get_key_policy(request, view))
    }

    fn put_key_policy(&self, request: Request<pb::PutKeyPolicyRequest>) -> Reply<'_, pb::EmptyResponse> {
        self.change(request, validate::put_key_policy, |response, _| Ok(response))
    }

    fn get_key_rotation_status(
        &self,
        request: Request<pb::GetKeyRotationStatusRequest>,
    ) -> Reply<'_, pb::GetKeyRotationStatusResponse> {
        self.read(request, |request, view| validate::get_key_rotation_status(request, view))
    }

    fn enable_key_rotation(
        &self,
        request: Request<pb::EnableKeyRotationRequest>,
    ) -> Reply<'_, pb::EmptyResponse> {
        self.change(request, validate::enable_key_rotation, |response, _| Ok(response))
    }

    fn disable_key_rotation(
        &self,
        request: Request<pb::DisableKeyRotationRequest>,
    ) -> Reply<'_, pb::EmptyResponse> {
        self.change(request, validate::disable_key_rotation, |response, _| Ok(response))
    }

    fn list_resource_tags(
        &self,
        request: Request<pb::ListResourceTagsRequest>,
    ) -> Reply<'_, pb::ListResourceTagsResponse> {
        self.read(request, |request, view| validate::list_resource_tags(request, view))
    }

    fn tag_resource(&self, request: Request<pb::TagResourceRequest>) -> Reply<'_, pb::EmptyResponse> {
        self.change(request, validate::tag_resource, |response, _| Ok(response))
    }

    fn untag_resource(&self, request: Request<pb::UntagResourceRequest>) -> Reply<'_, pb::EmptyResponse> {
        self.change(request, validate::untag_resource, |response, _| Ok(response))
    }

    fn create_alias(&self, request: Request<pb::CreateAliasRequest>) -> Reply<'_, pb::EmptyResponse> {
        self.change(request, validate::create_alias, |response, _| Ok(response))
    }

    fn update_alias(&self, request: Request<pb::UpdateAliasRequest>) -> Reply<'_, pb::EmptyResponse> {
        self.change(request, validate::update_alias, |response, _| Ok(response))
    }

    fn delete_alias(&self, request: Request<pb::DeleteAliasRequest>) -> Reply<'_, pb::EmptyResponse> {
        self.change(request, validate::delete_alias, |response, _| Ok(response))
    }

    fn list_aliases(&self, request: Request<pb::ListAliasesRequest>) -> Reply<'_, pb::ListAliasesResponse> {
        self.read(request, |request, view| validate::list_aliases(request, view))
    }

    fn list_keys(&self, request: Request<pb::ListKeysRequest>) -> Reply<'_, pb::ListKeysResponse> {
        self.read(request, |_, view| Ok(validate::list_keys(view)))
    }
}
