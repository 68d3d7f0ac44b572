//! The handlers of the placeholders for DB subnet groups.

use berth_proto::rds::v1 as pb;
use berth_proto::rds::v1::subnet_groups_server::SubnetGroups;
use berth_validation::placeholder::rds as validate;
use tonic::Request;

use crate::api::handlers::{Handlers, Reply};

pub(crate) mod definition;

impl SubnetGroups for Handlers {
    fn create_db_subnet_group(
        &self,
        request: Request<pb::CreateDbSubnetGroupRequest>,
    ) -> Reply<'_, pb::SubnetGroupResponse> {
        self.change(request, validate::create_db_subnet_group, |response, _| Ok(response))
    }

    fn modify_db_subnet_group(
        &self,
        request: Request<pb::ModifyDbSubnetGroupRequest>,
    ) -> Reply<'_, pb::SubnetGroupResponse> {
        self.change(request, validate::modify_db_subnet_group, |response, _| Ok(response))
    }

    fn describe_db_subnet_groups(
        &self,
        request: Request<pb::DescribeDbSubnetGroupsRequest>,
    ) -> Reply<'_, pb::DescribeDbSubnetGroupsResponse> {
        self.read(request, |request, view| validate::describe_db_subnet_groups(request, view))
    }

    fn delete_db_subnet_group(
        &self,
        request: Request<pb::DeleteDbSubnetGroupRequest>,
    ) -> Reply<'_, pb::EmptyResponse> {
        self.change(request, validate::delete_db_subnet_group, |response, _| Ok(response))
    }

    fn list_tags_for_resource(
        &self,
        request: Request<pb::ListTagsForResourceRequest>,
    ) -> Reply<'_, pb::ListTagsForResourceResponse> {
        self.read(request, |request, view| validate::list_tags_for_resource(request, view))
    }

    fn add_tags_to_resource(
        &self,
        request: Request<pb::AddTagsToResourceRequest>,
    ) -> Reply<'_, pb::EmptyResponse> {
        self.change(request, validate::add_tags_to_resource, |response, _| Ok(response))
    }

    fn remove_tags_from_resource(
        &self,
        request: Request<pb::RemoveTagsFromResourceRequest>,
    ) -> Reply<'_, pb::EmptyResponse> {
        self.change(request, validate::remove_tags_from_resource, |response, _| Ok(response))
    }
}
