//! Validates requests for repositories and their settings, policies and resource tags.

use std::collections::BTreeMap;

use berth_proto::ecr::v1 as pb;
use berth_state::ecr::view;
use berth_state::state::State;
use berth_types::core::error::{ApiError, EcrError};
use berth_types::core::tag;
use berth_types::ecr::limits::{EXCLUSIONS, POLICY_BYTES};
use berth_types::ecr::name::check_repository;
use berth_types::ecr::{Command, Mutability, ROLLBACK_TAG, Repository, Setting};
use berth_types::iam::policy::{Document, Kind};

use super::{bounds, check_registry, find, registry_id, signed};
use crate::{Accepted, Admission};

/// ECR's default encryption type. It is accepted and reported, but has no effect.
const AES256: &str = "AES256";
const WILDCARD: &str = "WILDCARD";

/// Validates `CreateRepository`. `host` is the registry host name for `repositoryUri`, which clients push to.
pub fn create(
    request: &pb::CreateRepositoryRequest,
    host: &str,
    region: &State,
    admission: &Admission,
) -> Accepted<pb::CreateRepositoryResponse> {
    check_registry(request.registry_id(), region)?;
    check_repository(request.repository_name())?;
    let kms = request
        .encryption_configuration
        .as_ref()
        .filter(|it| !matches!(it.encryption_type(), "" | AES256) || !it.kms_key().is_empty());
    if let Some(encryption) = kms {
        let text = "KMS encryption is not supported. Encrypt the disks or the bucket of the blob store.";
        admission.installation.allow_hardening(ApiError::invalid(text))?;
        if !matches!(encryption.encryption_type(), "KMS" | "KMS_DSSE") {
            return Err(ApiError::invalid(
                "encryptionType must be KMS or KMS_DSSE, or AES256 without a key.",
            ));
        }
    }
    let repository = Repository {
        kms: kms.map(|it| (it.encryption_type().to_owned(), it.kms_key.clone())),
        mutability: mutability(
            request.image_tag_mutability(),
            &request.image_tag_mutability_exclusion_filters,
        )?,
        scan_on_push: request.image_scanning_configuration.as_ref().is_some_and(|it| it.scan_on_push()),
        resource_tags: tags(&request.tags)?,
        ..Repository::new(request.repository_name(), admission.now)
    };
    let response = pb::CreateRepositoryResponse { repository: Some(render(&repository, host, region)) };
    Ok((response, Command::CreateRepository(Box::new(repository)).into()))
}

/// Builds the response to `DescribeRepositories`.
pub fn describe(
    request: &pb::DescribeRepositoriesRequest,
    host: &str,
    region: &State,
) -> Result<pb::DescribeRepositoriesResponse, ApiError> {
    check_registry(request.registry_id(), region)?;
    let (found, next_token) = if request.repository_names.is_empty() {
        let bounds = bounds(request.next_token.as_deref(), request.max_results)?;
        let after: String = bounds.after_name().unwrap_or_default();
        let rest = region.ecr.repositories.range(after.clone()..).filter(|(name, _)| **name != after);
        let page =
            bounds.take(rest.map(|(_, repository)| &**repository), |repository| repository.name.clone());
        (page.items, page.next_token)
    } else {
        let named = request.repository_names.iter().map(|name| view::repository(name, region));
        (named.collect::<Result<_, _>>()?, None)
    };
    let repositories = found.into_iter().map(|repository| render(repository, host, region)).collect();
    Ok(pb::DescribeRepositoriesResponse { repositories, next_token })
}

/// Validates `DeleteRepository`.
pub fn delete(
    request: &pb::DeleteRepositoryRequest,
    host: &str,
    region: &State,
) -> Accepted<pb::DeleteRepositoryResponse> {
    let repository = find(request.registry_id(), request.repository_name(), region)?;
    let command = Command::DeleteRepository { repository: repository.name.clone(), force: request.force() };
    Ok((pb::DeleteRepositoryResponse { repository: Some(render(repository, host, region)) }, command.into()))
}

/// Validates `PutImageTagMutability`.
pub fn put_mutability(
    request: &pb::PutImageTagMutabilityRequest,
    region: &State,
) -> Accepted<pb::PutImageTagMutabilityResponse> {
    let repository = find(request.registry_id(), request.repository_name(), region)?;
    if request.image_tag_mutability().is_empty() {
        return Err(ApiError::invalid("imageTagMutability is required."));
    }
    let mutability =
        mutability(request.image_tag_mutability(), &request.image_tag_mutability_exclusion_filters)?;
    let response = pb::PutImageTagMutabilityResponse {
        registry_id: registry_id(region),
        repository_name: request.repository_name.clone(),
        image_tag_mutability: request.image_tag_mutability.clone(),
        image_tag_mutability_exclusion_filters: filters(&mutability),
    };
    configure(response, repository, Setting::Mutability(mutability))
}

/// Validates `PutImageScanningConfiguration`.
pub fn put_scanning(
    request: &pb::PutImageScanningConfigurationRequest,
    region: &State,
) -> Accepted<pb::PutImageScanningConfigurationResponse> {
    let repository = find(request.registry_id(), request.repository_name(), region)?;
    let is_on = request.image_scanning_configuration.as_ref().is_some_and(|it| it.scan_on_push());
    let response = pb::PutImageScanningConfigurationResponse {
        registry_id: registry_id(region),
        repository_name: request.repository_name.clone(),
        image_scanning_configuration: Some(pb::ImageScanningConfiguration { scan_on_push: Some(is_on) }),
    };
    configure(response, repository, Setting::ScanOnPush(is_on))
}

/// Validates `SetRepositoryPolicy`. No policy can lock out an administrator, so `force` has no effect.
pub fn set_policy(
    request: &pb::SetRepositoryPolicyRequest,
    region: &State,
) -> Accepted<pb::SetRepositoryPolicyResponse> {
    let repository = find(request.registry_id(), request.repository_name(), region)?;
    if request.policy_text().len() > POLICY_BYTES {
        return Err(ApiError::invalid(format!("A repository policy can have at most {POLICY_BYTES} bytes.")));
    }
    let policy = Document::parse(request.policy_text(), Kind::Repository)
        .map_err(|error| ApiError::invalid(format!("Invalid repository policy provided: {error}")))?;
    let response = pb::SetRepositoryPolicyResponse {
        registry_id: registry_id(region),
        repository_name: request.repository_name.clone(),
        policy_text: request.policy_text.clone(),
    };
    configure(response, repository, Setting::Policy(Some(policy)))
}

/// Builds the response to `GetRepositoryPolicy`.
pub fn get_policy(
    request: &pb::GetRepositoryPolicyRequest,
    region: &State,
) -> Result<pb::GetRepositoryPolicyResponse, ApiError> {
    Ok(pb::GetRepositoryPolicyResponse {
        registry_id: registry_id(region),
        repository_name: request.repository_name.clone(),
        policy_text: Some(policy(find(request.registry_id(), request.repository_name(), region)?)?),
    })
}

/// Validates `DeleteRepositoryPolicy`.
pub fn delete_policy(
    request: &pb::DeleteRepositoryPolicyRequest,
    region: &State,
) -> Accepted<pb::DeleteRepositoryPolicyResponse> {
    let repository = find(request.registry_id(), request.repository_name(), region)?;
    let response = pb::DeleteRepositoryPolicyResponse {
        registry_id: registry_id(region),
        repository_name: request.repository_name.clone(),
        policy_text: Some(policy(repository)?),
    };
    configure(response, repository, Setting::Policy(None))
}

/// Validates `TagResource` and `UntagResource`. `apply` enforces the limit on the resulting tags.
pub fn change_tags(arn: &str, put: &[pb::Tag], remove: &[String], region: &State) -> Accepted<()> {
    let put = tags(put)?;
    let repository = find_by_arn(arn, region)?;
    let remove = repository.resource_tags.keys().filter(|key| remove.contains(key)).cloned().collect();
    configure((), repository, Setting::Tags { put, remove })
}

/// Returns the tags for `ListTagsForResource`.
pub fn tags_of(arn: &str, region: &State) -> Result<Vec<pb::Tag>, ApiError> {
    let tags = find_by_arn(arn, region)?.resource_tags.iter();
    Ok(tags.map(|(key, value)| pb::Tag { key: Some(key.clone()), value: Some(value.clone()) }).collect())
}

/// Extracts the repository name from an ARN. Returns an error unless it is a repository ARN of this region.
pub fn name_from_arn<'a>(arn: &'a str, region: &State) -> Result<&'a str, ApiError> {
    let prefix = view::arn("", region);
    arn.strip_prefix(&prefix)
        .ok_or_else(|| ApiError::invalid(format!("resourceArn must start with {prefix}.")))
}

pub(super) fn configure<T>(response: T, repository: &Repository, setting: Setting) -> Accepted<T> {
    Ok((response, Command::Configure { repository: repository.name.clone(), setting }.into()))
}

fn find_by_arn<'a>(arn: &str, region: &'a State) -> Result<&'a Repository, ApiError> {
    view::repository(name_from_arn(arn, region)?, region)
}

fn policy(repository: &Repository) -> Result<String, ApiError> {
    repository.policy.as_ref().map(|policy| policy.text().to_owned()).ok_or_else(|| {
        let message =
            format!("Repository policy does not exist for the repository with name '{}'", repository.name);
        ApiError::new(EcrError::RepositoryPolicyNotFound.into(), message)
    })
}

fn tags(tags: &[pb::Tag]) -> Result<BTreeMap<String, String>, ApiError> {
    let error = if tags.len() > tag::TAGS_PER_RESOURCE {
        EcrError::TooManyTags
    } else {
        EcrError::InvalidTagParameter
    };
    if tags.iter().any(|tag| tag.key() == ROLLBACK_TAG && tag.value().parse::<u16>().is_err()) {
        let message = format!("The tag {ROLLBACK_TAG} must be a number of deployments.");
        return Err(ApiError::new(EcrError::InvalidTagParameter.into(), message));
    }
    let parsed = tag::of_pairs(tags.iter().map(|tag| (tag.key(), tag.value())));
    parsed.map_err(|invalid| ApiError::new(error.into(), invalid.message))
}

fn mutability(name: &str, filters: &[pb::ImageTagMutabilityExclusionFilter]) -> Result<Mutability, ApiError> {
    let base = name.strip_suffix("_WITH_EXCLUSION");
    let is_immutable = match base.unwrap_or(name) {
        "IMMUTABLE" => true,
        "MUTABLE" => false,
        _ if name.is_empty() => false,
        _ => return Err(ApiError::invalid(format!("Unknown imageTagMutability '{name:.100}'."))),
    };
    if base.is_some() == filters.is_empty() || filters.len() > EXCLUSIONS {
        return Err(ApiError::invalid(format!(
            "IMMUTABLE_WITH_EXCLUSION and MUTABLE_WITH_EXCLUSION need 1 to {EXCLUSIONS} exclusion filters, and other \
             settings must have none."
        )));
    }
    let exclusions = filters.iter().map(|filter| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._*-".contains(&byte);
        let pattern = filter.filter();
        if filter.filter_type() == WILDCARD
            && (1..=128).contains(&pattern.len())
            && pattern.bytes().all(is_allowed)
        {
            return Ok(pattern.to_owned());
        }
        Err(ApiError::invalid(
            "An exclusion filter has the type WILDCARD, and up to 128 characters of a tag or '*'.",
        ))
    });
    Ok(Mutability { is_immutable, exclusions: exclusions.collect::<Result<_, _>>()? })
}

fn filters(mutability: &Mutability) -> Vec<pb::ImageTagMutabilityExclusionFilter> {
    let filter = |pattern: &String| pb::ImageTagMutabilityExclusionFilter {
        filter_type: Some(WILDCARD.to_owned()),
        filter: Some(pattern.clone()),
    };
    mutability.exclusions.iter().map(filter).collect()
}

fn render(repository: &Repository, host: &str, region: &State) -> pb::Repository {
    let Repository { name, mutability, .. } = repository;
    let base = if mutability.is_immutable { "IMMUTABLE" } else { "MUTABLE" };
    let suffix = if mutability.exclusions.is_empty() { "" } else { "_WITH_EXCLUSION" };
    pb::Repository {
        repository_arn: Some(view::arn(name, region)),
        registry_id: registry_id(region),
        repository_name: Some(name.clone()),
        repository_uri: Some(format!("{host}/{name}")),
        created_at: Some(repository.created_at.to_message()),
        image_tag_mutability: Some(format!("{base}{suffix}")),
        image_tag_mutability_exclusion_filters: filters(mutability),
        image_scanning_configuration: Some(pb::ImageScanningConfiguration {
            scan_on_push: Some(repository.scan_on_push),
        }),
        encryption_configuration: Some(pb::EncryptionConfiguration {
            encryption_type: Some(repository.kms.as_ref().map_or(AES256, |(kind, _)| kind).to_owned()),
            kms_key: repository.kms.as_ref().and_then(|(_, key)| key.clone()),
        }),
        berth_uri: Some(format!("{}/{name}", view::aws_host(region))),
        image_count: signed(repository.visible().count()),
        size_in_bytes: signed(repository.blobs().map(|(_, size)| size).sum::<u64>()),
    }
}
