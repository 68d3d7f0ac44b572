//! Validates requests for pull-through cache rules.

use berth_proto::ecr::v1 as pb;
use berth_state::ecr::view;
use berth_state::state::State;
use berth_types::core::error::{ApiError, EcrError};
use berth_types::core::http_url;
use berth_types::core::page::Order;
use berth_types::core::time::Timestamp;
use berth_types::ecr::name::check_repository;
use berth_types::ecr::{CacheRule, Command, ROOT};

use super::{bounds, check_registry, registry_id};
use crate::Accepted;

/// AWS's names for upstream registries, each with the suffix of its host names. Source: ECR API.
const UPSTREAMS: [(&str, &str); 9] = [
    ("ecr", ".amazonaws.com"),
    ("ecr-public", "public.ecr.aws"),
    ("quay", "quay.io"),
    ("k8s", "registry.k8s.io"),
    ("docker-hub", "registry-1.docker.io"),
    ("github-container-registry", "ghcr.io"),
    ("azure-container-registry", ".azurecr.io"),
    ("gitlab-container-registry", "registry.gitlab.com"),
    ("chainguard", "cgr.dev"),
];

/// Validates `CreatePullThroughCacheRule`. Unlike ECR, Berth accepts any registry as the upstream.
pub fn create(
    request: &pb::CreatePullThroughCacheRuleRequest,
    region: &State,
    now: Timestamp,
) -> Accepted<pb::CreatePullThroughCacheRuleResponse> {
    check_registry(request.registry_id(), region)?;
    let url = request.upstream_registry_url();
    check_url(url)?;
    let upstream = match request.upstream_registry() {
        "" => UPSTREAMS.iter().find(|(_, host)| url.ends_with(host)),
        name => {
            let unknown = || ApiError::invalid(format!("Unknown upstreamRegistry '{name:.100}'."));
            Some(UPSTREAMS.iter().find(|(known, _)| *known == name).ok_or_else(unknown)?)
        }
    };
    let rule = CacheRule {
        prefix: prefix(request.ecr_repository_prefix())?,
        url: url.to_owned(),
        upstream: upstream.map(|(name, _)| (*name).to_owned()),
        upstream_prefix: prefix(request.upstream_repository_prefix.as_deref().unwrap_or(ROOT))?,
        credential_arn: credential(request.credential_arn(), region)?,
        created_at: now,
        updated_at: now,
    };
    let shown = render(&rule, region);
    let response = pb::CreatePullThroughCacheRuleResponse {
        ecr_repository_prefix: shown.ecr_repository_prefix,
        upstream_registry_url: shown.upstream_registry_url,
        created_at: shown.created_at,
        registry_id: shown.registry_id,
        upstream_registry: shown.upstream_registry,
        credential_arn: shown.credential_arn,
        upstream_repository_prefix: shown.upstream_repository_prefix,
    };
    Ok((response, Command::CreateCacheRule(rule).into()))
}

/// Validates `UpdatePullThroughCacheRule`.
pub fn update(
    request: &pb::UpdatePullThroughCacheRuleRequest,
    region: &State,
    now: Timestamp,
) -> Accepted<pb::UpdatePullThroughCacheRuleResponse> {
    check_registry(request.registry_id(), region)?;
    let rule = view::cache_rule(request.ecr_repository_prefix(), region)?;
    let credential_arn = credential(request.credential_arn(), region)?;
    let response = pb::UpdatePullThroughCacheRuleResponse {
        ecr_repository_prefix: Some(rule.prefix.clone()),
        registry_id: registry_id(region),
        updated_at: Some(now.to_message()),
        credential_arn: credential_arn.clone(),
        upstream_repository_prefix: render(rule, region).upstream_repository_prefix,
    };
    Ok((response, Command::UpdateCacheRule { prefix: rule.prefix.clone(), credential_arn }.into()))
}

/// Builds the response to `DescribePullThroughCacheRules`.
pub fn describe(
    request: &pb::DescribePullThroughCacheRulesRequest,
    region: &State,
) -> Result<pb::DescribePullThroughCacheRulesResponse, ApiError> {
    check_registry(request.registry_id(), region)?;
    let rules: Vec<&CacheRule> = match request.ecr_repository_prefixes.as_slice() {
        [] => region.ecr.cache_rules.values().collect(),
        prefixes => {
            prefixes.iter().map(|prefix| view::cache_rule(prefix, region)).collect::<Result<_, _>>()?
        }
    };
    let bounds = bounds(request.next_token.as_deref(), request.max_results)?;
    let page = bounds.paginate(rules, Order::Ascending, |rule| rule.prefix.clone());
    Ok(pb::DescribePullThroughCacheRulesResponse {
        pull_through_cache_rules: page.items.into_iter().map(|rule| render(rule, region)).collect(),
        next_token: page.next_token,
    })
}

/// Validates `DeletePullThroughCacheRule`. Images that are already cached stay.
pub fn delete(
    request: &pb::DeletePullThroughCacheRuleRequest,
    region: &State,
) -> Accepted<pb::DeletePullThroughCacheRuleResponse> {
    check_registry(request.registry_id(), region)?;
    let rule = view::cache_rule(request.ecr_repository_prefix(), region)?;
    let shown = render(rule, region);
    let response = pb::DeletePullThroughCacheRuleResponse {
        ecr_repository_prefix: shown.ecr_repository_prefix,
        upstream_registry_url: shown.upstream_registry_url,
        created_at: shown.created_at,
        registry_id: shown.registry_id,
        credential_arn: shown.credential_arn,
        upstream_repository_prefix: shown.upstream_repository_prefix,
    };
    Ok((response, Command::DeleteCacheRule(rule.prefix.clone()).into()))
}

/// Converts a pull-through cache rule to its API representation.
pub fn render(rule: &CacheRule, region: &State) -> pb::PullThroughCacheRule {
    pb::PullThroughCacheRule {
        ecr_repository_prefix: Some(rule.prefix.clone()),
        upstream_registry_url: Some(rule.url.clone()),
        created_at: Some(rule.created_at.to_message()),
        registry_id: registry_id(region),
        credential_arn: rule.credential_arn.clone(),
        upstream_repository_prefix: Some(rule.upstream_prefix.clone()).filter(|prefix| prefix != ROOT),
        upstream_registry: rule.upstream.clone(),
        updated_at: Some(rule.updated_at.to_message()),
    }
}

fn prefix(text: &str) -> Result<String, ApiError> {
    let text = text.trim_end_matches('/');
    if text != ROOT {
        check_repository(text)?;
    }
    Ok(text.to_owned())
}

fn check_url(url: &str) -> Result<(), ApiError> {
    let full = if http_url::has_scheme(url) { url.to_owned() } else { format!("https://{url}") };
    let origin = http_url::parse(&full).filter(|parts| parts.rest.bytes().all(|byte| byte == b'/'));
    let authority = origin.map_or("", |parts| parts.authority);
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-:[]".contains(&byte);
    if (1..=255).contains(&authority.len()) && authority.bytes().all(is_allowed) && url.len() <= 300 {
        return Ok(());
    }
    Err(ApiError::invalid("upstreamRegistryUrl must be HOST[:PORT], optionally after https:// or http://."))
}

fn credential(arn: &str, region: &State) -> Result<Option<String>, ApiError> {
    if arn.is_empty() {
        return Ok(None);
    }
    let missing =
        |_| ApiError::new(EcrError::SecretNotFound.into(), format!("The secret {arn} does not exist."));
    let secret = crate::secretsmanager::find(arn, region).map_err(missing)?;
    Ok(Some(crate::secretsmanager::arn(secret, region.scope())))
}
