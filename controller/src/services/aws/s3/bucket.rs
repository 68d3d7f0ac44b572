//! The handlers of S3's buckets.

use std::collections::BTreeMap;

use berth_proto::s3::v1 as pb;
use berth_state::state::Installation;
use berth_types::core::error::ApiError;
use berth_types::core::wire::Wire;
use berth_types::s3::Setting;
use berth_validation::Admission;
use berth_validation::s3::bucket;
use pb::buckets_server::Buckets;
use tonic::Request;

use crate::api::error::IntoStatus as _;
use crate::api::handlers::{Handlers, Reply, RpcResult};
use crate::config::region::SelectedRegion;

type Put = Request<pb::PutBucketSettingRequest>;
type Delete = Request<pb::BucketRequest>;

impl Buckets for Handlers {
    async fn create_bucket(&self, mut request: Request<pb::CreateBucketRequest>) -> RpcResult<pb::Changed> {
        let parts = &self.shared().parts;
        let chosen = SelectedRegion::of(request.extensions()).map(ToString::to_string);
        let region = &mut request.get_mut().location_constraint;
        if region.is_empty() {
            *region = chosen.unwrap_or_else(|| parts.consensus.view().scope().region.clone());
        } else if parts.regions.choose(region).is_none() {
            let text = format!("The location constraint must be a served region: {}.", parts.regions.names());
            return Err(ApiError::invalid(text).into_status());
        }
        let create = |request: &pb::CreateBucketRequest, view: &Installation, admission: &mut Admission| {
            bucket::create(request, view, admission.now)
        };
        self.decide(request, create, |_| Ok(pb::Changed {})).await
    }

    fn delete_bucket(&self, request: Delete) -> Reply<'_, pb::Changed> {
        let delete = |request: &pb::BucketRequest, view: &Installation, _: &mut Admission| {
            bucket::delete(&request.bucket_name, view)
        };
        self.change(request, delete, |(), _| Ok(pb::Changed {}))
    }

    fn head_bucket(&self, request: Request<pb::BucketRequest>) -> Reply<'_, pb::Bucket> {
        self.read(request, |request, view| {
            Ok(bucket::describe(&request.bucket_name, view.s3().bucket(&request.bucket_name)?, view))
        })
    }

    fn list_buckets(&self, request: Request<pb::ListBucketsRequest>) -> Reply<'_, pb::ListBucketsResponse> {
        self.read(request, |_, view| {
            let buckets = view.s3().buckets().map(|(name, found)| bucket::describe(name, found, view));
            Ok(pb::ListBucketsResponse { buckets: buckets.collect() })
        })
    }

    fn get_bucket_setting(
        &self,
        request: Request<pb::GetBucketSettingRequest>,
    ) -> Reply<'_, pb::BucketSettings> {
        self.read(request, |request, view| bucket::setting(request, view))
    }

    fn put_bucket_acl(&self, request: Put) -> Reply<'_, pb::Changed> {
        self.read(request, |request, view| bucket::acl(request, view).map(|()| pb::Changed {}))
    }

    async fn put_bucket_encryption(&self, request: Put) -> RpcResult<pb::Changed> {
        self.put_setting(request, bucket::encryption).await
    }

    async fn put_bucket_lifecycle(&self, request: Put) -> RpcResult<pb::Changed> {
        self.put_setting(request, bucket::lifecycle).await
    }

    async fn put_bucket_ownership_controls(&self, request: Put) -> RpcResult<pb::Changed> {
        self.put_setting(request, bucket::ownership).await
    }

    async fn put_bucket_policy(&self, request: Put) -> RpcResult<pb::Changed> {
        self.put_setting(request, bucket::policy).await
    }

    async fn put_bucket_public_access_block(&self, request: Put) -> RpcResult<pb::Changed> {
        self.put_setting(request, |given| {
            Ok(Setting::PublicAccessBlock(given.public_access_block.map(Wire::new)))
        })
        .await
    }

    async fn put_bucket_tagging(&self, request: Put) -> RpcResult<pb::Changed> {
        self.put_setting(request, bucket::tags).await
    }

    async fn put_bucket_versioning(&self, request: Put) -> RpcResult<pb::Changed> {
        self.put_setting(request, bucket::versioning).await
    }

    async fn delete_bucket_encryption(&self, request: Delete) -> RpcResult<pb::Changed> {
        self.reset_setting(request, Setting::BucketKey(false)).await
    }

    async fn delete_bucket_lifecycle(&self, request: Delete) -> RpcResult<pb::Changed> {
        self.reset_setting(request, Setting::Lifecycle(Vec::new())).await
    }

    async fn delete_bucket_ownership_controls(&self, request: Delete) -> RpcResult<pb::Changed> {
        self.reset_setting(request, Setting::Ownership(String::new())).await
    }

    async fn delete_bucket_policy(&self, request: Delete) -> RpcResult<pb::Changed> {
        self.reset_setting(request, Setting::Policy(None)).await
    }

    async fn delete_bucket_public_access_block(&self, request: Delete) -> RpcResult<pb::Changed> {
        self.reset_setting(request, Setting::PublicAccessBlock(None)).await
    }

    async fn delete_bucket_tagging(&self, request: Delete) -> RpcResult<pb::Changed> {
        self.reset_setting(request, Setting::Tags(BTreeMap::new())).await
    }
}

// === impl Handlers ===

impl Handlers {
    async fn put_setting(&self, request: Put, parse: bucket::Parse) -> RpcResult<pb::Changed> {
        let put = |request: &pb::PutBucketSettingRequest, view: &Installation, _: &mut Admission| {
            bucket::configure(
                &request.bucket_name,
                parse(&request.settings.clone().unwrap_or_default())?,
                view,
            )
        };
        self.change(request, put, |(), _| Ok(pb::Changed {})).await
    }

    async fn reset_setting(&self, request: Delete, setting: Setting) -> RpcResult<pb::Changed> {
        let reset = |request: &pb::BucketRequest, view: &Installation, _: &mut Admission| {
            bucket::configure(&request.bucket_name, setting.clone(), view)
        };
        self.change(request, reset, |(), _| Ok(pb::Changed {})).await
    }
}
