//! The operations of the image registry.

use berth_proto::ecr::v1 as ecr;
use berth_proto::ecr::v1::registries_client::RegistriesClient;

use super::{MAX_RESPONSE_BYTES, Operation, ResponseFuture, RetrySafety, SignedChannel, never, safe};
use crate::json::HasDescriptor;

// The push operations are safe to retry: a duplicate request gets an exception that the `image` module recognises.
operations! { ecr, RegistriesClient:
    CreateRepositoryRequest => CreateRepositoryResponse by create_repository, safe;
    DescribeRepositoriesRequest => DescribeRepositoriesResponse by describe_repositories, safe;
    DeleteRepositoryRequest => DeleteRepositoryResponse by delete_repository, never;
    BatchCheckLayerAvailabilityRequest => BatchCheckLayerAvailabilityResponse by batch_check_layer_availability, safe;
    InitiateLayerUploadRequest => InitiateLayerUploadResponse by initiate_layer_upload, safe;
    UploadLayerPartRequest => UploadLayerPartResponse by upload_layer_part, safe;
    CompleteLayerUploadRequest => CompleteLayerUploadResponse by complete_layer_upload, safe;
    PutImageRequest => PutImageResponse by put_image, safe;
    DescribeImagesRequest => DescribeImagesResponse by describe_images, safe;
    BatchDeleteImageRequest => BatchDeleteImageResponse by batch_delete_image, never;
}

described! { "berth.ecr.v1", ecr:
    CreateRepositoryRequest, CreateRepositoryResponse, DescribeRepositoriesRequest, DescribeRepositoriesResponse,
    DeleteRepositoryRequest, DeleteRepositoryResponse, BatchCheckLayerAvailabilityRequest,
    BatchCheckLayerAvailabilityResponse, InitiateLayerUploadRequest, InitiateLayerUploadResponse,
    UploadLayerPartRequest, UploadLayerPartResponse, CompleteLayerUploadRequest, CompleteLayerUploadResponse,
    PutImageRequest, PutImageResponse, DescribeImagesRequest, DescribeImagesResponse, BatchDeleteImageRequest,
    BatchDeleteImageResponse,
}
