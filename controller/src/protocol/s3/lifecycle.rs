//! S3 operations on a bucket's lifecycle rules. Terraform waits until it reads back exactly what it wrote, so a rule
//! keeps its form, and its transitions, which have no effect.

use berth_proto::s3::v1 as pb;
use prost_types::Timestamp;
use s3s::{S3Result, dto};

use super::{RequestContext, convert, error};

/// The values of `TransitionDefaultMinimumObjectSize`.
const SIZE_DEFAULT: &str = "all_storage_classes_128K";
const SIZE_VARIES: &str = "varies_by_storage_class";

pub(super) async fn get_bucket_lifecycle_configuration(
    request_context: &RequestContext,
    input: dto::GetBucketLifecycleConfigurationInput,
) -> S3Result<dto::GetBucketLifecycleConfigurationOutput> {
    let rules = request_context.setting(input.bucket, "lifecycle").await?.lifecycle_rules;
    let Some(first) = rules.first() else {
        return Err(error::new("NoSuchLifecycleConfiguration", "The lifecycle configuration does not exist"));
    };
    let size = if first.minimum_size_varies { SIZE_VARIES } else { SIZE_DEFAULT };
    Ok(dto::GetBucketLifecycleConfigurationOutput {
        rules: Some(rules.into_iter().map(rule_element).collect()),
        transition_default_minimum_object_size: Some(size.to_owned().into()),
    })
}

pub(super) async fn put_bucket_lifecycle_configuration(
    request_context: &RequestContext,
    input: dto::PutBucketLifecycleConfigurationInput,
) -> S3Result<dto::PutBucketLifecycleConfigurationOutput> {
    let size = input.transition_default_minimum_object_size.unwrap_or_else(|| SIZE_DEFAULT.to_owned().into());
    let varies = size.as_str() == SIZE_VARIES;
    if !varies && size.as_str() != SIZE_DEFAULT {
        let text = format!("TransitionDefaultMinimumObjectSize must be {SIZE_DEFAULT} or {SIZE_VARIES}.");
        return Err(error::new("InvalidRequest", text));
    }
    let rules = input.lifecycle_configuration.unwrap_or_default().rules;
    let lifecycle_rules = rules.into_iter().map(|given| rule(given, varies)).collect::<S3Result<_>>()?;
    let settings = pb::BucketSettings { lifecycle_rules, ..Default::default() };
    request_context.configure::<()>("PutBucketLifecycle", input.bucket, settings).await?;
    Ok(dto::PutBucketLifecycleConfigurationOutput { transition_default_minimum_object_size: Some(size) })
}

fn rule(given: dto::LifecycleRule, minimum_size_varies: bool) -> S3Result<pb::LifecycleRule> {
    let (prefix, filter) = filter(given.filter.unwrap_or_default())?;
    let expiration = given.expiration.unwrap_or_default();
    let enabled = given.status.as_str() == dto::ExpirationStatus::ENABLED;
    if !enabled && given.status.as_str() != dto::ExpirationStatus::DISABLED {
        return Err(error::new(
            "MalformedXML",
            "The status of a lifecycle rule must be Enabled or Disabled.",
        ));
    }
    if given.prefix.is_some() && (prefix.is_some() || filter.is_some()) {
        return Err(error::new("MalformedXML", "A lifecycle rule cannot have both a prefix and a filter."));
    }
    let noncurrent = given.noncurrent_version_expiration.unwrap_or_default();
    Ok(pb::LifecycleRule {
        id: given.id.unwrap_or_default(),
        enabled,
        is_legacy_prefix: given.prefix.is_some(),
        prefix: given.prefix.or(prefix).unwrap_or_default(),
        expiration_days: expiration.days,
        abort_incomplete_upload_days: given
            .abort_incomplete_multipart_upload
            .and_then(|it| it.days_after_initiation),
        noncurrent_days: noncurrent.noncurrent_days,
        newer_noncurrent_versions: noncurrent.newer_noncurrent_versions,
        expired_object_delete_marker: expiration.expired_object_delete_marker,
        filter,
        expiration_date: expiration.date.as_ref().map(date).transpose()?,
        transitions: given.transitions.into_iter().flatten().map(transition).collect::<S3Result<_>>()?,
        noncurrent_transitions: given
            .noncurrent_version_transitions
            .into_iter()
            .flatten()
            .map(noncurrent_transition)
            .collect(),
        minimum_size_varies,
    })
}

fn rule_element(rule: pb::LifecycleRule) -> dto::LifecycleRule {
    let pb::LifecycleRule { expiration_days: days, expired_object_delete_marker, .. } = rule;
    let pb::LifecycleRule { noncurrent_days, newer_noncurrent_versions, .. } = rule;
    let date = convert::time(rule.expiration_date);
    let expires = date.is_some() || days.is_some() || expired_object_delete_marker.is_some();
    let expiration = dto::LifecycleExpiration { date, days, expired_object_delete_marker };
    let noncurrent = dto::NoncurrentVersionExpiration { newer_noncurrent_versions, noncurrent_days };
    let abort = |days| dto::AbortIncompleteMultipartUpload { days_after_initiation: Some(days) };
    let filter = filter_element(rule.prefix.clone(), rule.filter);
    let status = if rule.enabled { dto::ExpirationStatus::ENABLED } else { dto::ExpirationStatus::DISABLED };
    dto::LifecycleRule {
        id: Some(rule.id).filter(|id| !id.is_empty()),
        status: dto::ExpirationStatus::from_static(status),
        prefix: rule.is_legacy_prefix.then_some(rule.prefix),
        filter: (!rule.is_legacy_prefix).then_some(filter),
        expiration: expires.then_some(expiration),
        noncurrent_version_expiration: noncurrent_days.or(newer_noncurrent_versions).map(|_| noncurrent),
        abort_incomplete_multipart_upload: rule.abort_incomplete_upload_days.map(abort),
        noncurrent_version_transitions: Some(
            rule.noncurrent_transitions.into_iter().map(noncurrent_transition_element).collect(),
        ),
        transitions: Some(rule.transitions.into_iter().map(transition_element).collect()),
    }
}

/// Returns a filter's prefix and its other conditions.
fn filter(given: dto::LifecycleRuleFilter) -> S3Result<(Option<String>, Option<pb::LifecycleFilter>)> {
    let dto::LifecycleRuleFilter {
        and, object_size_greater_than, object_size_less_than, prefix, tag, ..
    } = given;
    let is_and = and.is_some();
    let others = [is_and, tag.is_some(), object_size_greater_than.is_some(), object_size_less_than.is_some()];
    match others.into_iter().filter(|is_given| *is_given).count() {
        0 => return Ok((prefix, None)),
        1 if prefix.as_ref().is_none_or(String::is_empty) => {}
        _ => return Err(error::new("MalformedXML", "A filter has one condition. Combine several with And.")),
    }
    let tags = tag.map(|tag| vec![tag]);
    let one =
        dto::LifecycleRuleAndOperator { object_size_greater_than, object_size_less_than, prefix: None, tags };
    let all = and.unwrap_or(one);
    let tag = |tag: dto::Tag| pb::LifecycleTag {
        key: tag.key.unwrap_or_default(),
        value: tag.value.unwrap_or_default(),
    };
    let filter = pb::LifecycleFilter {
        is_and,
        has_prefix: all.prefix.is_some(),
        tags: all.tags.into_iter().flatten().map(tag).collect(),
        size_greater_than: all.object_size_greater_than,
        size_less_than: all.object_size_less_than,
    };
    Ok((all.prefix, Some(filter)))
}

fn filter_element(prefix: String, filter: Option<pb::LifecycleFilter>) -> dto::LifecycleRuleFilter {
    let Some(filter) = filter else {
        return dto::LifecycleRuleFilter { prefix: Some(prefix), ..Default::default() };
    };
    let (object_size_greater_than, object_size_less_than) = (filter.size_greater_than, filter.size_less_than);
    let mut tags = filter.tags.into_iter().map(|tag| dto::Tag { key: Some(tag.key), value: Some(tag.value) });
    let prefix = (filter.has_prefix || !prefix.is_empty()).then_some(prefix);
    let count = tags.len()
        + prefix.iter().len()
        + object_size_greater_than.iter().len()
        + object_size_less_than.iter().len();
    if count == 1 && !filter.is_and {
        return dto::LifecycleRuleFilter {
            object_size_greater_than,
            object_size_less_than,
            prefix,
            tag: tags.next(),
            ..Default::default()
        };
    }
    let and = dto::LifecycleRuleAndOperator {
        object_size_greater_than,
        object_size_less_than,
        prefix,
        tags: Some(tags.collect()),
    };
    dto::LifecycleRuleFilter { and: Some(and), ..Default::default() }
}

fn transition(given: dto::Transition) -> S3Result<pb::LifecycleTransition> {
    Ok(pb::LifecycleTransition {
        storage_class: given.storage_class.map(|class| class.as_str().to_owned()).unwrap_or_default(),
        days: given.days,
        date: given.date.as_ref().map(date).transpose()?,
        newer_noncurrent_versions: None,
    })
}

fn transition_element(stored: pb::LifecycleTransition) -> dto::Transition {
    dto::Transition {
        date: convert::time(stored.date),
        days: stored.days,
        storage_class: Some(stored.storage_class.into()),
    }
}

fn noncurrent_transition(given: dto::NoncurrentVersionTransition) -> pb::LifecycleTransition {
    pb::LifecycleTransition {
        storage_class: given.storage_class.map(|class| class.as_str().to_owned()).unwrap_or_default(),
        days: given.noncurrent_days,
        date: None,
        newer_noncurrent_versions: given.newer_noncurrent_versions,
    }
}

fn noncurrent_transition_element(stored: pb::LifecycleTransition) -> dto::NoncurrentVersionTransition {
    dto::NoncurrentVersionTransition {
        newer_noncurrent_versions: stored.newer_noncurrent_versions,
        noncurrent_days: stored.days,
        storage_class: Some(stored.storage_class.into()),
    }
}

fn date(given: &dto::Timestamp) -> S3Result<Timestamp> {
    convert::timestamp(given)
        .ok_or_else(|| error::new("MalformedXML", "The date of a lifecycle rule is not valid."))
}
