//! Lists repositories, tags and referrers. A `Link` header points to the next page.

use std::ops::Bound;

use axum::response::{AppendHeaders, IntoResponse as _, Response};
use berth_proto::ecr::v1 as pb;
use berth_state::ecr::view;
use berth_state::state::RegionView;
use berth_types::core::digest::Digest;
use berth_types::ecr::manifest::OCI_INDEX;
use http::header;
use serde_json::{Value, json};

use super::Call;
use super::failure::{Code, Failure};
use crate::api::error::Error;

/// The maximum number of repository names or tags in a page.
const NAMES: usize = 10_000;
/// The size at which a page of referrers is full. No further results from the ECR API are added to it.
const REFERRER_BYTES: usize = 1 << 19;

pub(super) async fn catalog(call: &Call<'_>) -> Result<Response, Failure> {
    let request = pb::DescribeRepositoriesRequest { max_results: Some(1), ..Default::default() };
    call.ecr::<pb::DescribeRepositoriesResponse>("DescribeRepositories", &request).await?;
    let view = current(call);
    let names = view.ecr().repositories.range(after_last(call)).map(|(name, _)| name);
    page(call, names, |names| json!({"repositories": names}))
}

pub(super) async fn tags(call: &Call<'_>, name: &str) -> Result<Response, Failure> {
    let request = pb::ListImagesRequest {
        repository_name: Some(name.to_owned()),
        max_results: Some(1),
        ..Default::default()
    };
    call.ecr::<pb::ListImagesResponse>("ListImages", &request).await?;
    let view = current(call);
    let tags =
        view::repository(name, &view).map_err(Error::from)?.tags.range(after_last(call)).map(|(tag, _)| tag);
    page(call, tags, |tags| json!({"name": name, "tags": tags}))
}

pub(super) async fn referrers(call: &Call<'_>, name: &str, subject: &Digest) -> Result<Response, Failure> {
    let artifact_type = call.parameter("artifactType").filter(|text| !text.is_empty());
    let mut request = pb::ListImageReferrersRequest {
        repository_name: Some(name.to_owned()),
        subject_id: Some(pb::SubjectIdentifier { image_digest: Some(subject.to_string()) }),
        filter: Some(pb::ListImageReferrersFilter {
            artifact_types: artifact_type.iter().cloned().collect(),
            artifact_status: None,
        }),
        next_token: call.parameter("next"),
        ..Default::default()
    };
    let (mut manifests, mut bytes) = (Vec::new(), 0);
    loop {
        let listed = call.ecr::<pb::ListImageReferrersResponse>("ListImageReferrers", &request).await;
        let listed =
            listed.map_err(|failure| failure.recode(Code::ManifestInvalid, Code::PaginationInvalid))?;
        bytes += prost::Message::encoded_len(&listed);
        manifests.extend(listed.referrers.into_iter().map(descriptor));
        request.next_token = listed.next_token;
        if request.next_token.is_none() || bytes >= REFERRER_BYTES {
            break;
        }
    }
    let filter = artifact_type.as_deref().map(|text| ("artifactType", text));
    let link =
        request.next_token.as_deref().map(|token| link(call, filter.into_iter().chain([("next", token)])));
    let filtered = filter.map(|_| ("oci-filters-applied", "artifactType"));
    let index = json!({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": manifests});
    Ok((AppendHeaders(link), AppendHeaders(filtered), super::json(OCI_INDEX, &index)).into_response())
}

/// Returns the local view, which the preceding successful API call has brought up to date.
fn current(call: &Call<'_>) -> RegionView {
    call.registry.handlers.shared().parts.consensus.view().in_region(call.region.0.as_ref())
}

fn after_last(call: &Call<'_>) -> (Bound<String>, Bound<String>) {
    (call.parameter("last").map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)
}

fn page<'a>(
    call: &Call<'_>,
    mut names: impl Iterator<Item = &'a String>,
    document: impl FnOnce(&[&String]) -> Value,
) -> Result<Response, Failure> {
    let count = call.parameter("n").map_or(Ok(NAMES), |text| text.parse::<usize>());
    let count = count
        .map_err(|_| Failure::new(Code::PaginationInvalid, "n must be a number that is not negative."))?;
    let page: Vec<&String> = names.by_ref().take(count.min(NAMES)).collect();
    let last = page.last().filter(|_| names.next().is_some());
    let link = last.map(|last| link(call, [("n", count.to_string().as_str()), ("last", last.as_str())]));
    Ok((AppendHeaders(link), super::json("application/json", &document(&page))).into_response())
}

fn link<'a>(
    call: &Call<'_>,
    query: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> (header::HeaderName, String) {
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(query).finish();
    (header::LINK, format!("<{}?{query}>; rel=\"next\"", call.request.uri.path()))
}

fn descriptor(referrer: pb::ImageReferrer) -> Value {
    let mut descriptor =
        json!({"mediaType": referrer.media_type, "digest": referrer.digest, "size": referrer.size});
    if let Some(artifact_type) = referrer.artifact_type {
        descriptor["artifactType"] = artifact_type.into();
    }
    if !referrer.annotations.is_empty() {
        descriptor["annotations"] = json!(referrer.annotations);
    }
    descriptor
}
