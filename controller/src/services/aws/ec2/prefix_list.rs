//! The handlers and messages of managed prefix lists.

use berth_proto::ec2::v1 as pb;
use berth_proto::ec2::v1::prefix_lists_server::PrefixLists;
use berth_state::ec2::view::vpc::Catalog;
use berth_types::core::error::Exception;
use berth_types::ec2::vpc::{Kind, PrefixList, Resource};
use berth_validation::ec2::vpc::prefix_list;
use tonic::Request;

use super::render::{tags, text};
use super::select::{Filterable, page, select};
use super::vpc::named;
use crate::api::handlers::{Handlers, Reply};

impl PrefixLists for Handlers {
    fn create_managed_prefix_list(
        &self,
        request: Request<pb::CreateManagedPrefixListRequest>,
    ) -> Reply<'_, pb::ManagedPrefixListResponse> {
        self.edit_vpc(request, prefix_list::create, |list, catalog| {
            response(&list, "create-complete", catalog)
        })
    }

    fn modify_managed_prefix_list(
        &self,
        request: Request<pb::ModifyManagedPrefixListRequest>,
    ) -> Reply<'_, pb::ManagedPrefixListResponse> {
        self.edit_vpc(request, prefix_list::modify, |list, catalog| {
            response(&list, "modify-complete", catalog)
        })
    }

    fn delete_managed_prefix_list(
        &self,
        request: Request<pb::DeleteManagedPrefixListRequest>,
    ) -> Reply<'_, pb::ManagedPrefixListResponse> {
        self.edit_vpc(request, prefix_list::delete, |list, catalog| {
            response(&list, "delete-complete", catalog)
        })
    }

    fn describe_managed_prefix_lists(
        &self,
        request: Request<pb::DescribeManagedPrefixListsRequest>,
    ) -> Reply<'_, pb::DescribeManagedPrefixListsResponse> {
        self.read_vpc(request, |request, catalog| {
            let found = named(&request.prefix_list_ids, catalog)?;
            let all = found.iter().map(|list| {
                render(list, if list.generation > 1 { "modify-complete" } else { "create-complete" }, catalog)
            });
            let (prefix_lists, next_token) = select(all.collect(), &page!(request))?;
            Ok(pb::DescribeManagedPrefixListsResponse { prefix_lists, next_token })
        })
    }

    fn get_managed_prefix_list_entries(
        &self,
        request: Request<pb::GetManagedPrefixListEntriesRequest>,
    ) -> Reply<'_, pb::GetManagedPrefixListEntriesResponse> {
        self.read_vpc(request, |request, catalog| {
            let entries = catalog.get::<PrefixList>(request.prefix_list_id())?.spec.entries.into_iter();
            let entries = entries.map(|(cidr, about)| pb::PrefixListEntry {
                cidr: Some(cidr),
                description: Some(about).filter(|it| !it.is_empty()),
            });
            Ok(pb::GetManagedPrefixListEntriesResponse { entries: entries.collect() })
        })
    }
}

impl Filterable for pb::ManagedPrefixList {
    const MISSING: (Exception, &'static str) = (PrefixList::MISSING, PrefixList::TYPE);

    fn id(&self) -> &str {
        self.prefix_list_id()
    }

    fn tags(&self) -> &[pb::Tag] {
        &self.tags
    }

    fn values(&self, filter: &str) -> Option<Vec<&str>> {
        match filter {
            "owner-id" => Some(vec![self.owner_id()]),
            "prefix-list-id" => Some(vec![self.prefix_list_id()]),
            "prefix-list-name" => Some(vec![self.prefix_list_name()]),
            _ => None,
        }
    }
}

fn response(
    list: &Resource<PrefixList>,
    state: &str,
    catalog: &Catalog<'_>,
) -> pb::ManagedPrefixListResponse {
    pb::ManagedPrefixListResponse { prefix_list: Some(render(list, state, catalog)) }
}

fn render(list: &Resource<PrefixList>, state: &str, catalog: &Catalog<'_>) -> pb::ManagedPrefixList {
    let scope = catalog.view.scope();
    pb::ManagedPrefixList {
        prefix_list_id: text(&list.id),
        prefix_list_arn: Some(format!(
            "arn:{}:ec2:{}:{}:prefix-list/{}",
            scope.partition, scope.region, scope.account, list.id
        )),
        prefix_list_name: text(&list.spec.name),
        address_family: text(if list.spec.is_ipv6 { "IPv6" } else { "IPv4" }),
        state: text(state),
        max_entries: Some(list.spec.max_entries),
        version: Some(list.spec.version),
        owner_id: text(&scope.account),
        tags: tags(&list.tags),
    }
}
