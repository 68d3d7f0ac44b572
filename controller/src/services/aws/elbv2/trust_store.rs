//! The handlers of trust stores.

use berth_proto::elb::v2 as pb;
use berth_proto::elb::v2::trust_stores_server::TrustStores;
use berth_validation::elbv2::trust_store as validate;
use tonic::Request;

use self::file::{BUNDLE, REVOCATION_LIST};
use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply, RpcResult};

pub(crate) mod download;
mod file;

impl TrustStores for Handlers {
    async fn create_trust_store(
        &self,
        request: Request<pb::CreateTrustStoreRequest>,
    ) -> RpcResult<pb::CreateTrustStoreResponse> {
        let given = request.get_ref();
        let object = [
            given.ca_certificates_bundle_s3_bucket(),
            given.ca_certificates_bundle_s3_key(),
            given.ca_certificates_bundle_s3_object_version(),
        ];
        let bundle = BUNDLE.read(self.shared(), object).await?;
        let create =
            |request: &_, view: &_, admission: &mut _| validate::create(request, &bundle, view, admission);
        self.change(request, create, |store, _| {
            Ok(pb::CreateTrustStoreResponse { trust_stores: vec![store] })
        })
        .await
    }

    fn describe_trust_stores(
        &self,
        request: Request<pb::DescribeTrustStoresRequest>,
    ) -> Reply<'_, pb::DescribeTrustStoresResponse> {
        self.read(request, |request, view| {
            let page = validate::describe(request, view)?;
            Ok(pb::DescribeTrustStoresResponse { trust_stores: page.items, next_marker: page.next_token })
        })
    }

    async fn modify_trust_store(
        &self,
        request: Request<pb::ModifyTrustStoreRequest>,
    ) -> RpcResult<pb::ModifyTrustStoreResponse> {
        let given = request.get_ref();
        let object = [
            given.ca_certificates_bundle_s3_bucket(),
            given.ca_certificates_bundle_s3_key(),
            given.ca_certificates_bundle_s3_object_version(),
        ];
        let bundle = BUNDLE.read(self.shared(), object).await?;
        self.change(
            request,
            |request, view, _| validate::modify(request.trust_store_arn(), &bundle, view),
            |store, _| Ok(pb::ModifyTrustStoreResponse { trust_stores: vec![store] }),
        )
        .await
    }

    fn delete_trust_store(
        &self,
        request: Request<pb::DeleteTrustStoreRequest>,
    ) -> Reply<'_, pb::DeleteTrustStoreResponse> {
        let delete = |request: &_, view: &_, _: &mut _| validate::delete(request, view);
        self.change(request, delete, |(), _| Ok(pb::DeleteTrustStoreResponse {}))
    }

    fn get_trust_store_ca_certificates_bundle(
        &self,
        request: Request<pb::GetTrustStoreCaCertificatesBundleRequest>,
    ) -> Reply<'_, pb::GetTrustStoreCaCertificatesBundleResponse> {
        self.read(request, |request, view| {
            let url = download::url(self.shared(), request.trust_store_arn(), None, view)?;
            Ok(pb::GetTrustStoreCaCertificatesBundleResponse { location: Some(url) })
        })
    }

    fn describe_trust_store_associations(
        &self,
        request: Request<pb::DescribeTrustStoreAssociationsRequest>,
    ) -> Reply<'_, pb::DescribeTrustStoreAssociationsResponse> {
        self.read(request, |request, view| {
            let page = validate::associations(request, view)?;
            let all = page.items.into_iter().map(|arn| pb::TrustStoreAssociation { resource_arn: Some(arn) });
            Ok(pb::DescribeTrustStoreAssociationsResponse {
                trust_store_associations: all.collect(),
                next_marker: page.next_token,
            })
        })
    }

    fn delete_shared_trust_store_association(
        &self,
        request: Request<pb::DeleteSharedTrustStoreAssociationRequest>,
    ) -> Reply<'_, pb::DeleteSharedTrustStoreAssociationResponse> {
        self.read(request, |request, view| Err(validate::shared_association_error(request, view)))
    }

    async fn add_trust_store_revocations(
        &self,
        request: Request<pb::AddTrustStoreRevocationsRequest>,
    ) -> RpcResult<pb::AddTrustStoreRevocationsResponse> {
        let contents = &request.get_ref().revocation_contents;
        validate::check_contents(contents).map_err(Error::from)?;
        let mut lists = Vec::new();
        for content in contents {
            let object = [content.s3_bucket(), content.s3_key(), content.s3_object_version()];
            lists.push(REVOCATION_LIST.read(self.shared(), object).await?);
            validate::check_size(lists.iter()).map_err(Error::from)?;
        }
        self.change(
            request,
            |request, view, _| validate::add_revocations(request.trust_store_arn(), &lists, view),
            |added, _| Ok(pb::AddTrustStoreRevocationsResponse { trust_store_revocations: added }),
        )
        .await
    }

    fn describe_trust_store_revocations(
        &self,
        request: Request<pb::DescribeTrustStoreRevocationsRequest>,
    ) -> Reply<'_, pb::DescribeTrustStoreRevocationsResponse> {
        self.read(request, |request, view| {
            let page = validate::revocations(request, view)?;
            Ok(pb::DescribeTrustStoreRevocationsResponse {
                trust_store_revocations: page.items,
                next_marker: page.next_token,
            })
        })
    }

    fn remove_trust_store_revocations(
        &self,
        request: Request<pb::RemoveTrustStoreRevocationsRequest>,
    ) -> Reply<'_, pb::RemoveTrustStoreRevocationsResponse> {
        let remove = |request: &_, view: &_, _: &mut _| validate::remove_revocations(request, view);
        self.change(request, remove, |(), _| Ok(pb::RemoveTrustStoreRevocationsResponse {}))
    }

    fn get_trust_store_revocation_content(
        &self,
        request: Request<pb::GetTrustStoreRevocationContentRequest>,
    ) -> Reply<'_, pb::GetTrustStoreRevocationContentResponse> {
        self.read(request, |request, view| {
            let url =
                download::url(self.shared(), request.trust_store_arn(), Some(request.revocation_id()), view)?;
            Ok(pb::GetTrustStoreRevocationContentResponse { location: Some(url) })
        })
    }
}
