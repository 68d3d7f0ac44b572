//! Serves images of the built-in registry to agents.
//!
//! Every call is authorised separately, so that any controller can continue a download. An instance can read a
//! repository only if one of its own tasks, or a service of its cluster, refers to it.

use berth_process::token::proof::ProvenId;
use berth_proto::agent::v1 as pb;
use berth_proto::agent::v1::image_pulls_server::ImagePulls;
use berth_state::ecr::view::resolve;
use berth_state::state::RegionView;
use berth_types::core::digest::Digest;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::{ClusterName, ServiceKey, ServiceName};
use berth_types::ecr::{LocalImage, Reference};
use berth_types::ecs::container_instance::ContainerInstance;
use berth_validation::ecs::task_endpoint as validate;
use futures::stream::BoxStream;
use tonic::{Request, Response, Status};

use crate::api::audit::record::CallRecord;
use crate::api::authorization::Workload;
use crate::api::authorization::pull::Puller;
use crate::api::error::Error;
use crate::api::handlers::{Handlers, RpcResult};
use crate::config::region::SelectedRegion;
use crate::limits::IMAGE_DOWNLOAD_REQUESTS;
use crate::services::aws::ecr::content::Content;
use crate::services::berth::preflight;

mod archive;
mod download;

/// The session name used to check an execution role when an image is prefetched, before any task exists.
const PREFETCH: &str = "prefetch";

impl ImagePulls for Handlers {
    type GetImageBlobStream = BoxStream<'static, Result<pb::ImageBlobChunk, Status>>;
    type GetArchiveStream = BoxStream<'static, Result<pb::ImageBlobChunk, Status>>;

    async fn get_archive(
        &self,
        request: Request<pb::GetArchiveRequest>,
    ) -> RpcResult<Self::GetArchiveStream> {
        archive::get(self, request).await
    }

    async fn get_registry_login(&self, request: Request<pb::ImageUse>) -> RpcResult<pb::RegistryCredentials> {
        let image_use = request.get_ref();
        ProvenId::of(request.metadata()).check(&image_use.container_instance_id)?;
        let view = self.shared().linearized_view(SelectedRegion::of(request.extensions())).await?;
        let login = match (&image_use.workload, image_use.container_instance_id.parse()) {
            (Some(pb::image_use::Workload::Service(service)), Ok(host)) => {
                preflight::prefetch::login(self.shared(), &view, host, service, &image_use.image)
            }
            _ => None,
        };
        let denial = || ApiError::new(Exception::AccessDenied, "The instance may not prefetch this image.");
        Ok(Response::new(login.ok_or_else(|| Error::from(denial()))?))
    }

    async fn get_image_digest(
        &self,
        request: Request<pb::GetImageDigestRequest>,
    ) -> RpcResult<pb::GetImageDigestResponse> {
        let (region, image) = self.authorize_pull(&request, request.get_ref().image_use.as_ref()).await?;
        if request.get_ref().authorize_only {
            return Ok(Response::new(pb::GetImageDigestResponse::default()));
        }
        let manifest = Content::of(self).manifest(&region, &image.repository, &image.reference).await;
        let digest = manifest.map_err(Into::<Status>::into)?.digest.to_string();
        Ok(Response::new(pb::GetImageDigestResponse { digest }))
    }

    async fn get_image_manifest(
        &self,
        request: Request<pb::GetImageManifestRequest>,
    ) -> RpcResult<pb::GetImageManifestResponse> {
        let reference = Reference::Digest(parse(&request.get_ref().digest)?);
        let (region, image) = self.authorize_pull(&request, request.get_ref().image_use.as_ref()).await?;
        let manifest = Content::of(self).manifest(&region, &image.repository, &reference).await;
        let manifest = manifest.map_err(Into::<Status>::into)?;
        let (media_type, content) = (manifest.media_type, manifest.bytes.to_vec());
        Ok(Response::new(pb::GetImageManifestResponse { media_type, content }))
    }

    async fn get_image_blob(
        &self,
        request: Request<pb::GetImageBlobRequest>,
    ) -> RpcResult<Self::GetImageBlobStream> {
        let (digest, offset) = (parse(&request.get_ref().digest)?, request.get_ref().offset);
        let (region, image) = self.authorize_pull(&request, request.get_ref().image_use.as_ref()).await?;
        let shared = self.shared();
        let Ok(admitted) = shared.image_download_requests.clone().try_acquire_owned() else {
            let text = format!("This controller already has {IMAGE_DOWNLOAD_REQUESTS} layer downloads.");
            return Err(Status::resource_exhausted(text));
        };
        let content = Content::of(self);
        let open = move || {
            let (content, region, repository, digest) =
                (content.clone(), region.clone(), image.repository.clone(), digest.clone());
            async move {
                let opened = content.blob(&region, &repository, &digest, offset).await;
                opened.map(|(_, bytes)| bytes).map_err(Into::<Status>::into)
            }
        };
        let slots = shared.image_downloads.clone();
        Ok(Response::new(download::start(open, slots, admitted, &shared.parts.shutdown)))
    }
}

// === impl Handlers ===

impl Handlers {
    /// Checks that the calling agent may read the image's repository, and returns the region and the image.
    async fn authorize_pull<Q: Sync>(
        &self,
        request: &Request<Q>,
        image_use: Option<&pb::ImageUse>,
    ) -> Result<(SelectedRegion, LocalImage), Status> {
        let image_use = image_use.ok_or_else(|| Error::from(ApiError::invalid("The image is missing.")))?;
        ProvenId::of(request.metadata()).check(&image_use.container_instance_id)?;
        let region = SelectedRegion::of(request.extensions());
        let deployment = self.shared().installation().await?;
        let home = deployment.in_region(region);
        let (now, record) = (self.shared().now(), request.extensions().get::<CallRecord>());
        let authorize = || {
            let missing = || not_found(format!("The repository of {} does not exist.", image_use.image));
            let image = resolve(&image_use.image, &home).ok_or_else(missing)?;
            let instance = image_use.container_instance_id.parse().ok().and_then(|id| home.instance(id));
            let instance =
                instance.ok_or_else(|| not_found("The container instance is not registered.".into()))?;
            let (workload, cluster, session) = workload(image_use, instance, &image.repository, &home)?;
            let role = workload.execution_role();
            let puller = Puller { role, cluster, session, instance, home: &home, deployment: &deployment };
            puller.check(&image.repository, now, record).map(|()| image)
        };
        Ok((SelectedRegion(region.cloned()), authorize().map_err(Error::from)?))
    }
}

/// Returns the task definition and overrides of the task or service that the request names, with its cluster and role
/// session name. Fails unless it uses an image from the repository.
fn workload<'a>(
    image_use: &'a pb::ImageUse,
    instance: &'a ContainerInstance,
    repository: &str,
    home: &'a RegionView,
) -> Result<(Workload<'a>, &'a ClusterName, &'a str), ApiError> {
    let (candidates, cluster, session) = match &image_use.workload {
        // Accept stopped tasks too: tasks share a download, which continues if the task that started it is stopped.
        Some(pb::image_use::Workload::TaskId(id)) => {
            let (task, definition) =
                validate::find_including_stopped(&image_use.container_instance_id, id, home)?;
            (
                vec![Workload { definition: &definition.definition, overrides: task.overrides.as_deref() }],
                &task.cluster,
                id.as_str(),
            )
        }
        Some(pb::image_use::Workload::Service(name)) => {
            let key = ServiceKey { cluster: instance.cluster.clone(), name: ServiceName::new(name) };
            let deployments = home.service(&key).into_iter().flat_map(|service| &service.deployments);
            let definitions =
                deployments.filter_map(|deployment| home.task_definition(&deployment.task_definition));
            (
                definitions.map(|definition| Workload::of(&definition.definition)).collect(),
                &instance.cluster,
                PREFETCH,
            )
        }
        None => return Err(ApiError::invalid("The task or service is missing.")),
    };
    let refers = |workload: &Workload<'_>| {
        let mut images =
            workload.definition.container_definitions.iter().filter_map(|it| resolve(it.image(), home));
        images.any(|image| image.repository == repository)
    };
    let workload = candidates.into_iter().find(refers).ok_or_else(|| {
        let text = format!("The task or service does not use the repository {repository}.");
        ApiError::new(Exception::AccessDenied, text)
    })?;
    Ok((workload, cluster, session))
}

fn parse(digest: &str) -> Result<Digest, Error> {
    digest.parse().map_err(|_| ApiError::invalid("The digest is invalid.").into())
}

fn not_found(text: String) -> ApiError {
    ApiError::new(Exception::ResourceNotFound, text)
}
