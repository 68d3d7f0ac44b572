//! The handlers for S3 objects and multipart uploads.
//!
//! API messages never refer to blobs or encryption keys. An object's bytes are stored after the request is authorised
//! and validated, and before the command that refers to them is proposed.

use std::collections::BTreeMap;

use berth_proto::s3::v1 as pb;
use berth_state::state::Installation;
use berth_types::s3::{Object, associated_data};
use berth_validation::Admission;
use berth_validation::s3::{list, object, upload};
use futures::{StreamExt as _, TryStreamExt as _};
use pb::objects_server::Objects;
use tonic::{Request, Response};

use self::cipher::DataKey;
use self::content::Source;
use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply, RpcResult, WriteResult};

mod archive;
mod bucket;
mod checksum;
mod cipher;
mod content;
pub(crate) mod definition;
pub(crate) mod limits;
mod permissions;
mod reconcile;

pub(crate) use berth_validation::s3::{ALGORITHMS, HEADERS};
pub(crate) use content::{Incoming, Transfer};

impl Objects for Handlers {
    async fn put_object(&self, mut request: Request<pb::PutObjectRequest>) -> RpcResult<pb::Object> {
        let (shared, transfer) = (self.shared(), Transfer::of(&request));
        let put = request.get_mut();
        let incoming = Incoming::of(transfer, put.content.as_mut());
        let view = shared.installation().await?;
        object::check_put(put, incoming.size, &view).map_err(Error::from)?;
        // Release the view, so that a slow upload does not keep an old state in memory.
        drop(view);
        let key = DataKey::generate(&shared.parts.entropy);
        let stored = shared.store_part(incoming, &put.content.clone().unwrap_or_default(), &key).await?;
        let commit = |put: &pb::PutObjectRequest, view: &Installation, admission: &mut Admission| {
            let sealed = shared.seal(&associated_data(&put.bucket_name, &put.key), key.text());
            object::put(put, (stored.clone(), sealed), view, admission.now)
        };
        self.change(request, commit, |object, _| Ok(object)).await
    }

    fn copy_object(&self, request: Request<pb::CopyObjectRequest>) -> Reply<'_, pb::Object> {
        let shared = self.shared();
        let copy = |copy: &pb::CopyObjectRequest, view: &Installation, admission: &mut Admission| {
            let reseal = |source: &pb::CopySource, original: &Object| {
                let key = shared
                    .unseal(&associated_data(&source.bucket_name, &source.key), &original.sealed_key)?;
                Ok(shared.seal(&associated_data(&copy.bucket_name, &copy.key), &key))
            };
            object::copy(copy, reseal, view, admission.now)
        };
        self.change(request, copy, |object, _| Ok(object))
    }

    async fn get_object(&self, request: Request<pb::GetObjectRequest>) -> RpcResult<pb::GetObjectResponse> {
        let (shared, get) = (self.shared(), request.get_ref());
        let view = shared.installation().await?;
        let object::Selection { object, head, bytes } = object::select(get, &view).map_err(Error::from)?;
        let source = Source::of(&get.bucket_name, &get.key, object);
        let body = match Transfer::of(&request) {
            Some(transfer) => {
                transfer.send(shared.open_object(source, bytes).await?);
                Vec::new()
            }
            None => shared.collect_object(source, bytes, limits::INLINE_BYTES).await?,
        };
        Ok(Response::new(pb::GetObjectResponse { head: Some(head), body }))
    }

    fn head_object(&self, request: Request<pb::GetObjectRequest>) -> Reply<'_, pb::HeadObjectResponse> {
        self.read(request, |request, view| Ok(object::select(request, view)?.head))
    }

    fn delete_object(&self, request: Request<pb::DeleteObjectRequest>) -> Reply<'_, pb::Changed> {
        let delete = |request: &pb::DeleteObjectRequest, view: &Installation, _: &mut Admission| {
            let keys = std::slice::from_ref(&request.key);
            object::delete(&request.bucket_name, keys, request.if_match.as_deref(), view)
        };
        self.decide(request, delete, |_| Ok(pb::Changed {}))
    }

    fn delete_objects(&self, request: Request<pb::DeleteObjectsRequest>) -> Reply<'_, pb::Changed> {
        let delete = |request: &pb::DeleteObjectsRequest, view: &Installation, _: &mut Admission| {
            object::delete(&request.bucket_name, &request.keys, None, view)
        };
        self.decide(request, delete, |_| Ok(pb::Changed {}))
    }

    fn list_objects(&self, request: Request<pb::ListObjectsRequest>) -> Reply<'_, pb::ListObjectsResponse> {
        self.read(request, |request, view| list::objects(request, view))
    }

    async fn list_object_versions(
        &self,
        request: Request<pb::ListObjectsRequest>,
    ) -> RpcResult<pb::ListObjectsResponse> {
        self.list_objects(request).await
    }

    fn get_object_tagging(&self, request: Request<pb::ObjectRequest>) -> Reply<'_, pb::ObjectTags> {
        self.read(request, |request, view| {
            let object = view.s3().bucket(&request.bucket_name)?.object(&request.key)?;
            Ok(pb::ObjectTags { tags: object.attributes.tags.clone() })
        })
    }

    fn put_object_tagging(&self, request: Request<pb::PutObjectTaggingRequest>) -> Reply<'_, pb::Changed> {
        let tag = |request: &pb::PutObjectTaggingRequest, view: &Installation, _: &mut Admission| {
            object::tag(&request.bucket_name, &request.key, &request.tags, view)
        };
        self.change(request, tag, |(), _| Ok(pb::Changed {}))
    }

    fn delete_object_tagging(&self, request: Request<pb::ObjectRequest>) -> Reply<'_, pb::Changed> {
        let untag = |request: &pb::ObjectRequest, view: &Installation, _: &mut Admission| {
            object::tag(&request.bucket_name, &request.key, &BTreeMap::new(), view)
        };
        self.change(request, untag, |(), _| Ok(pb::Changed {}))
    }

    async fn create_multipart_upload(
        &self,
        request: Request<pb::CreateMultipartUploadRequest>,
    ) -> RpcResult<pb::Upload> {
        let shared = self.shared();
        let key = DataKey::generate(&shared.parts.entropy);
        let create =
            |request: &pb::CreateMultipartUploadRequest, view: &Installation, admission: &mut Admission| {
                let sealed = shared.seal(&associated_data(&request.bucket_name, &request.key), key.text());
                upload::create(request, sealed, view, admission)
            };
        self.change(request, create, |upload, _| Ok(upload)).await
    }

    async fn upload_part(&self, mut request: Request<pb::UploadPartRequest>) -> RpcResult<pb::Part> {
        let transfer = Transfer::of(&request);
        let incoming = Incoming::of(transfer, request.get_mut().content.as_mut());
        self.add_part(request, incoming).await
    }

    async fn upload_part_copy(&self, request: Request<pb::UploadPartCopyRequest>) -> RpcResult<pb::Part> {
        let (shared, copy) = (self.shared(), request.get_ref());
        let (view, from) = (shared.installation().await?, copy.source.clone().unwrap_or_default());
        let original = object::source(&from, &view).map_err(Error::from)?;
        let bytes = copy.range.as_ref().map(|range| object::resolve(range, original.size()));
        let bytes = bytes.transpose().map_err(Error::from)?.unwrap_or_else(|| 0..original.size());
        let size = bytes.end - bytes.start;
        let body = shared.open_object(Source::of(&from.bucket_name, &from.key, original), bytes).await?;
        let body = body.map_err(|error| std::io::Error::other(error.to_string())).boxed();
        let request = request.map(|copy| pb::UploadPartRequest {
            upload: copy.upload,
            part_number: copy.part_number,
            content: None,
        });
        self.add_part(request, Incoming { body, size, trailer: None }).await
    }

    async fn complete_multipart_upload(
        &self,
        mut request: Request<pb::CompleteMultipartUploadRequest>,
    ) -> RpcResult<pb::Object> {
        let (shared, given) = (self.shared(), request.get_mut());
        let (view, named) = (shared.installation().await?, given.upload.clone().unwrap_or_default());
        if upload::completed_object(&named, &view).is_none() {
            let found = upload::find(&named, &view).map_err(Error::from)?;
            let parts = upload::listed_parts(given, found).map_err(Error::from)?;
            given.checksum = match given.checksum.take() {
                Some(checksum) => Some(shared.verify_upload(&named, found, &parts, checksum).await?),
                None => checksum::of_parts(&found.request.checksum_algorithm, &parts),
            };
        }
        let etag = checksum::multipart_etag(&given.parts);
        let complete =
            |request: &pb::CompleteMultipartUploadRequest, view: &Installation, admission: &mut Admission| {
                upload::complete(request, &etag, view, admission.now)
            };
        self.decide(request, complete, |write_result: WriteResult<pb::Object, _>| Ok(write_result.subject))
            .await
    }

    fn abort_multipart_upload(&self, request: Request<pb::UploadRequest>) -> Reply<'_, pb::Changed> {
        let abort = |request: &pb::UploadRequest, view: &Installation, _: &mut Admission| {
            upload::abort(request, view)
        };
        self.change(request, abort, |(), _| Ok(pb::Changed {}))
    }

    fn list_parts(&self, request: Request<pb::UploadRequest>) -> Reply<'_, pb::ListPartsResponse> {
        self.read(request, |request, view| upload::parts(request, view))
    }

    fn list_multipart_uploads(
        &self,
        request: Request<pb::BucketRequest>,
    ) -> Reply<'_, pb::ListMultipartUploadsResponse> {
        self.read(request, |request, view| upload::list(request, view))
    }
}

// === impl Handlers ===

impl Handlers {
    async fn add_part(
        &self,
        request: Request<pb::UploadPartRequest>,
        incoming: Incoming,
    ) -> RpcResult<pb::Part> {
        let (shared, part) = (self.shared(), request.get_ref());
        let (named, mut content) =
            (part.upload.clone().unwrap_or_default(), part.content.clone().unwrap_or_default());
        let key = {
            let view = shared.installation().await?;
            let found = upload::check_part(&named, (part.part_number, incoming.size), Some(&content), &view);
            let found = found.map_err(Error::from)?;
            let algorithm = &found.request.checksum_algorithm;
            if content.checksum.is_none() && !algorithm.is_empty() {
                content.checksum = Some(pb::Checksum { algorithm: algorithm.clone(), value: String::new() });
            }
            shared.data_key(&associated_data(&named.bucket_name, &named.key), &found.sealed_key)?
        };
        let stored = shared.store_part(incoming, &content, &key).await?;
        let commit = |part: &pb::UploadPartRequest, view: &Installation, _: &mut Admission| {
            upload::put_part(&named, part.part_number, stored.clone(), view)
        };
        self.change(request, commit, |part, _| Ok(part)).await
    }
}
