//! Finds the digest that a tag has now.

use berth_proto::ecr::v1::{DescribeImagesRequest, ImageIdentifier};
use berth_proto::volume::v1::DescribeImageVolumesRequest;

use super::docker::{self, Sink};
use super::limits::BUILD_TIMEOUT;
use super::name::{Name, Reference};
use crate::context::Session;
use crate::failure::Failure;

/// Returns the digests of a tagged image. One that is not in the built-in registry is pulled with the user's Docker,
/// which has the credentials.
pub async fn current(session: &Session, image: &str, platform: Option<&str>) -> Result<Vec<String>, Failure> {
    if let Some(name) = Name::of_local(image)
        && session
            .client
            .call(DescribeImageVolumesRequest { image: image.to_owned() })
            .await
            .is_ok_and(|it| it.found)
    {
        let tag = match name.reference {
            Some(Reference::Tag(tag)) => tag,
            _ => "latest".to_owned(),
        };
        let request = DescribeImagesRequest {
            repository_name: Some(name.repository),
            image_ids: vec![ImageIdentifier { image_tag: Some(tag), image_digest: None }],
            ..Default::default()
        };
        let found = session.client.call(request).await?.image_details;
        return Ok(found.into_iter().filter_map(|it| it.image_digest).collect());
    }
    let mut pull = docker::command(&["pull", "--quiet"]);
    pull.args(platform.map(|platform| format!("--platform={platform}"))).args(["--", image]);
    docker::run("docker pull", pull, Sink::Hidden, BUILD_TIMEOUT).await?;
    let inspect = ["image", "inspect", "--format", "{{range .RepoDigests}}{{println .}}{{end}}", "--", image];
    let names = docker::query("docker image inspect", &inspect).await?;
    Ok(names.lines().filter_map(|name| Some(name.split_once('@')?.1.to_owned())).collect())
}
