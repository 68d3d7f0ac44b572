//! The custom resource of `cdk-ecr-deployment`, which copies an image asset into a repository of the application. Layers
//! are mounted, so no bytes move. As on AWS, the copy outlives the resource.

use serde_json::{Value, json};

use crate::api::Failure;
use crate::resource::Progress;
use crate::resource::json::{at, list, text};
use crate::resource::spec::Part::When;
use crate::resource::spec::{BASE, Spec};
use crate::resource::step::Step;

const ELSEWHERE: &str =
    "SrcImage and DestImage must be in the built-in registry, in the region of the stack.";

pub(super) const IMAGE_COPY: Spec = Spec {
    name: "Custom::CDKECRDeployment",
    service: "ecr",
    mutable: "DestImage ServiceToken SrcImage",
    no_effect: "CopyImageIndex ImageArch RetryConfigs",
    required: "DestImage SrcImage",
    check: |r| {
        let is_elsewhere = |name: &str| r[name].as_str().is_some_and(|uri| !uri.contains(".dkr.ecr."));
        (is_elsewhere("SrcImage") || is_elsewhere("DestImage")).then(|| ELSEWHERE.to_owned())
    },
    parts: &[When("DestImage SrcImage", |r, _| Box::pin(copy(r)))],
    ..BASE
};

/// Returns the repository and the image id that a property names.
fn locate(r: Step<'_>, property: &str) -> Result<(String, Value), Failure> {
    let registry = format!("docker://{}.dkr.ecr.{}.amazonaws.com/", r.context.account, r.context.region);
    let uri = text(&r[property]);
    let name = uri.strip_prefix(&registry).ok_or_else(|| Failure::new(ELSEWHERE))?;
    if let Some((repository, digest)) = name.split_once('@') {
        return Ok((repository.to_owned(), json!({"imageDigest": digest})));
    }
    let (repository, tag) = name.split_once(':').unwrap_or((name, "latest"));
    Ok((repository.to_owned(), json!({"imageTag": tag})))
}

async fn copy(r: Step<'_>) -> Result<Progress, Failure> {
    let ((from, source), (to, destination)) = (locate(r, "SrcImage")?, locate(r, "DestImage")?);
    let image = read(r, &from, source).await?;
    for child in list(&manifest(&image)["manifests"]) {
        let child = read(r, &from, json!({"imageDigest": child["digest"]})).await?;
        write(r, &child, &to, &Value::Null).await?;
    }
    write(r, &image, &to, &destination["imageTag"]).await.map(|()| Progress::Done)
}

fn manifest(image: &Value) -> Value {
    serde_json::from_str(&text(&image["imageManifest"])).unwrap_or_default()
}

async fn read(r: Step<'_>, repository: &str, id: Value) -> Result<Value, Failure> {
    let found = r.call("BatchGetImage", json!({"repositoryName": repository, "imageIds": [id]})).await?;
    match at(&found, "images/0") {
        Value::Null => Err(Failure::new(format!("The repository {repository} has no image {id}."))),
        image => Ok(image.clone()),
    }
}

async fn write(r: Step<'_>, image: &Value, repository: &str, tag: &Value) -> Result<(), Failure> {
    let manifest = manifest(image);
    for layer in list(&manifest["layers"]).iter().chain(list(&manifest["config"])) {
        let request = json!({
            "repositoryName": repository,
            "mountRepositoryName": image["repositoryName"],
            "mountDigest": layer["digest"],
        });
        r.call("InitiateLayerUpload", request).await?;
    }
    let request = json!({
        "repositoryName": repository,
        "imageManifest": image["imageManifest"],
        "imageManifestMediaType": image["imageManifestMediaType"],
        "imageTag": tag,
    });
    match r.call("PutImage", request).await {
        Err(failure) if failure.code != "ImageAlreadyExistsException" => Err(failure),
        _ => Ok(()),
    }
}
