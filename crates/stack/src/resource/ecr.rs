//! ECR repositories and pull-through cache rules.

use serde_json::{Value, json};

use super::json::{is_true, merged, renamed};
use super::spec::Part::{Optional, Update};
use super::spec::Source::{Derived, Path};
use super::spec::{BASE, Call, Delete, Find, Read, Spec, named, named_in_lowercase};
use super::step::Step;
use super::tag;

pub(super) const TYPES: &[Spec] = &[CACHE_RULE, REPOSITORY];

const EXCLUSIONS: &str = "ImageTagMutabilityExclusionFilters";

const ECR: Spec = Spec { service: "ecr", ..BASE };

const REPOSITORY: Spec = Spec {
    name: "AWS::ECR::Repository",
    naming: named_in_lowercase("RepositoryName", 256),
    mutable: "EmptyOnDelete ImageScanningConfiguration ImageTagMutability ImageTagMutabilityExclusionFilters \
        LifecyclePolicy RepositoryPolicyText Tags",
    immutable: "EncryptionConfiguration",
    find: Find::ByName(Read::At(
        Call("DescribeRepositories", |r| json!({"repositoryNames": [r.name()]})),
        "repositories/0",
    )),
    create: Some(Read::At(
        Call("CreateRepository", |r| {
            let more = json!({"RepositoryName": r.name(), "Tags": r.tags(), EXCLUSIONS: exclusions(r)});
            r.except("EmptyOnDelete LifecyclePolicy RepositoryPolicyText", more)
        }),
        "repository",
    )),
    // The repository URI that the API returns points to one specific controller. Build an AWS-style URI instead, which
    // works in every task definition.
    attributes: &[
        ("Arn", Path("repositoryArn")),
        (
            "RepositoryUri",
            Derived(|r, _| {
                json!(format!("{}.dkr.ecr.{}.amazonaws.com/{}", r.context.account, r.context.region, r.id()))
            }),
        ),
    ],
    tags: Some(tag::BY_ARN),
    parts: &[
        Update(
            "ImageTagMutability ImageTagMutabilityExclusionFilters",
            Call("PutImageTagMutability", |r| {
                json!({
                    "repositoryName": r.id(),
                    "imageTagMutability": r.or("ImageTagMutability", "MUTABLE"),
                    EXCLUSIONS: exclusions(r),
                })
            }),
        ),
        Update(
            "ImageScanningConfiguration",
            Call("PutImageScanningConfiguration", |r| {
                let configuration = r.or("ImageScanningConfiguration", json!({"scanOnPush": false}));
                json!({"repositoryName": r.id(), "imageScanningConfiguration": configuration})
            }),
        ),
        Optional(
            "LifecyclePolicy",
            Call("PutLifecyclePolicy", |r| {
                merged(r["LifecyclePolicy"].clone(), &json!({"repositoryName": r.id()}))
            }),
            Call("DeleteLifecyclePolicy", |r| json!({"repositoryName": r.id()})),
        ),
        Optional(
            "RepositoryPolicyText",
            Call(
                "SetRepositoryPolicy",
                |r| json!({"repositoryName": r.id(), "policyText": r["RepositoryPolicyText"]}),
            ),
            Call("DeleteRepositoryPolicy", |r| json!({"repositoryName": r.id()})),
        ),
    ],
    delete: Delete::Once(Call(
        "DeleteRepository",
        |r| json!({"repositoryName": r.id(), "force": is_true(&r["EmptyOnDelete"])}),
    )),
    ..ECR
};

const CACHE_RULE: Spec = Spec {
    name: "AWS::ECR::PullThroughCacheRule",
    naming: named("EcrRepositoryPrefix", 30),
    immutable: "CredentialArn UpstreamRegistry UpstreamRegistryUrl UpstreamRepositoryPrefix",
    required: "EcrRepositoryPrefix UpstreamRegistryUrl",
    find: Find::ByName(Read::At(
        Call("DescribePullThroughCacheRules", |r| json!({"ecrRepositoryPrefixes": [r.name()]})),
        "pullThroughCacheRules/0",
    )),
    create: Some(Read::At(Call("CreatePullThroughCacheRule", |r| r.except("", Value::Null)), "")),
    delete: Delete::Once(Call("DeletePullThroughCacheRule", |r| json!({"ecrRepositoryPrefix": r.id()}))),
    ..ECR
};

/// Returns the exclusion filters, whose fields have shorter names in the API.
fn exclusions(r: Step<'_>) -> Option<Vec<Value>> {
    let filters = r[EXCLUSIONS].as_array()?.iter();
    let filters = filters.map(|it| renamed(it, "ImageTagMutabilityExclusionFilterType", "filterType"));
    Some(filters.map(|it| renamed(&it, "ImageTagMutabilityExclusionFilterValue", "filter")).collect())
}
