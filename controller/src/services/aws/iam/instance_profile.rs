//! The handlers for IAM instance profiles.

use berth_proto::iam::v1 as pb;
use berth_proto::iam::v1::instance_profiles_server::InstanceProfiles;
use berth_validation::iam::instance_profile as validate;
use tonic::Request;

use super::macros::{changes, paged, reads};
use super::render;
use crate::api::handlers::{Handlers, Reply};

impl InstanceProfiles for Handlers {
    fn create_instance_profile(
        &self,
        request: Request<pb::CreateInstanceProfileRequest>,
    ) -> Reply<'_, pb::CreateInstanceProfileResponse> {
        self.change(request, validate::create, |created, view| {
            Ok(pb::CreateInstanceProfileResponse {
                instance_profile: Some(render::instance_profile(&created, view)),
            })
        })
    }

    changes! {
        delete_instance_profile(DeleteInstanceProfileRequest) -> DeleteInstanceProfileResponse =
            |request, view| validate::delete(request, view);
        add_role_to_instance_profile(AddRoleToInstanceProfileRequest) -> AddRoleToInstanceProfileResponse =
            |request, view| validate::add_role(request, view);
        remove_role_from_instance_profile(RemoveRoleFromInstanceProfileRequest) -> RemoveRoleFromInstanceProfileResponse =
            |request, view| validate::remove_role(request, view);
        tag_instance_profile(TagInstanceProfileRequest) -> TagInstanceProfileResponse =
            |request, view| validate::retag(request.instance_profile_name(), &request.tags, &[], view);
        untag_instance_profile(UntagInstanceProfileRequest) -> UntagInstanceProfileResponse =
            |request, view| validate::retag(request.instance_profile_name(), &[], &request.tag_keys, view);
    }

    reads! {
        get_instance_profile(GetInstanceProfileRequest) -> GetInstanceProfileResponse = |request, view| {
            let profile = validate::find(request.instance_profile_name(), view)?;
            pb::GetInstanceProfileResponse { instance_profile: Some(render::instance_profile(profile, view)) }
        };
        list_instance_profiles(ListInstanceProfilesRequest) -> ListInstanceProfilesResponse = |request, view| {
            let items = view.instance_profiles().filter(|it| it.header.path.starts_with(request.path_prefix()));
            paged!(ListInstanceProfilesResponse.instance_profiles, request, items, |it| it.header.name.clone(),
                |it| render::instance_profile(it, view))
        };
        list_instance_profile_tags(ListInstanceProfileTagsRequest) -> ListInstanceProfileTagsResponse =
        |request, view| {
            let items = &validate::find(request.instance_profile_name(), view)?.header.tags;
            paged!(ListInstanceProfileTagsResponse.tags, request, items, |tag| tag.0, render::tag)
        };
    }
}
