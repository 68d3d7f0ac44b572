//! Lifecycle policies, evaluated as ECR's user guide describes.
//!
//! Every rule is evaluated against all images. A rule does not expire an image that is also selected by a rule of
//! higher priority.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Deserialize;

use super::Image;
use super::limits::{LIFECYCLE_BYTES, LIFECYCLE_RULES, TAG_LENGTH, TAGS_PER_RULE};
use crate::core::digest::Digest;
use crate::core::error::ApiError;
use crate::core::pattern::matches_parts;
use crate::core::time::Timestamp;

/// A validated lifecycle policy, with its rules sorted by priority.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Policy {
    rules: Vec<Rule>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Rule {
    rule_priority: u16,
    #[serde(rename = "description")]
    _description: Option<String>,
    selection: Selection,
    #[serde(rename = "action")]
    _action: Action,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Selection {
    tag_status: TagStatus,
    tag_prefix_list: Option<Vec<String>>,
    tag_pattern_list: Option<Vec<String>>,
    storage_class: Option<String>,
    count_type: CountType,
    count_unit: Option<String>,
    count_number: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
enum TagStatus {
    Tagged,
    Untagged,
    Any,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
enum CountType {
    ImageCountMoreThan,
    SinceImagePushed,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(tag = "type", rename_all = "camelCase")]
enum Action {
    Expire,
}

const DAY: Duration = Duration::from_secs(24 * 3_600);
/// The maximum number of wildcards in a tag pattern. Source: ECR user guide.
const WILDCARDS: usize = 4;

// === impl Policy ===

impl Policy {
    /// Parses and checks a policy.
    pub fn parse(text: &str) -> Result<Self, ApiError> {
        let invalid =
            |reason: String| ApiError::invalid(format!("Lifecycle policy validation failure: {reason}."));
        if text.len() > LIFECYCLE_BYTES {
            return Err(invalid(format!("it is larger than {LIFECYCLE_BYTES} bytes")));
        }
        // Windows tools save files with a byte order mark.
        let json = text.trim_start_matches('\u{feff}');
        let mut policy: Self = serde_json::from_str(json).map_err(|error| invalid(error.to_string()))?;
        if !(1..=LIFECYCLE_RULES).contains(&policy.rules.len()) {
            return Err(invalid(format!("it must have 1 to {LIFECYCLE_RULES} rules")));
        }
        policy.rules.sort_by_key(|rule| rule.rule_priority);
        for (index, rule) in policy.rules.iter().enumerate() {
            let checked = rule.check(&policy.rules[..index]);
            checked.map_err(|reason| invalid(format!("rule {}: {reason}", rule.rule_priority)))?;
        }
        Ok(policy)
    }

    /// The images that expire, each with the priority of its rule.
    pub fn expire<'a>(
        &self,
        mut images: Vec<(&'a Digest, &'a Image)>,
        now: Timestamp,
    ) -> BTreeMap<&'a Digest, u16> {
        images.sort_by_key(|(digest, image)| std::cmp::Reverse((image.pushed_at, *digest)));
        let (mut claimed, mut expired) = (BTreeSet::new(), BTreeMap::new());
        for Rule { rule_priority, selection, .. } in &self.rules {
            let selected = images.iter().filter(|(_, image)| selection.selects(&image.tags));
            for (newer, (digest, image)) in (0..).zip(selected) {
                let is_over = match selection.count_type {
                    CountType::ImageCountMoreThan => newer >= selection.count_number,
                    CountType::SinceImagePushed => now.since(image.pushed_at) > DAY * selection.count_number,
                };
                if claimed.insert(*digest) && is_over {
                    expired.insert(*digest, *rule_priority);
                }
            }
        }
        expired
    }
}

// === impl Rule ===

impl Rule {
    fn check(&self, earlier: &[Self]) -> Result<(), String> {
        let selection = &self.selection;
        let has = |status| earlier.iter().any(|rule| rule.selection.tag_status == status);
        let lists: Vec<&Vec<String>> =
            selection.tag_prefix_list.iter().chain(&selection.tag_pattern_list).collect();
        let is_tagged = selection.tag_status == TagStatus::Tagged;
        let unit = (selection.count_type == CountType::SinceImagePushed).then_some("days");
        let is_entry =
            |text: &String| (1..=TAG_LENGTH).contains(&text.len()) && text.matches('*').count() <= WILDCARDS;
        let is_list =
            |list: &&Vec<String>| (1..=TAGS_PER_RULE).contains(&list.len()) && list.iter().all(is_entry);
        let reason = if self.rule_priority <= earlier.last().map_or(0, |rule| rule.rule_priority) {
            "rulePriority must be positive and unique"
        } else if has(TagStatus::Any) {
            "a rule with tagStatus any must have the highest rulePriority"
        } else if selection.tag_status == TagStatus::Untagged && has(TagStatus::Untagged) {
            "only one rule may select untagged images"
        } else if lists.len() != usize::from(is_tagged) {
            "tagStatus tagged needs either tagPrefixList or tagPatternList, and other rules must have neither"
        } else if !lists.iter().all(is_list) {
            return Err(format!(
                "a list must have 1 to {TAGS_PER_RULE} tags with up to {WILDCARDS} wildcards each"
            ));
        } else if selection.count_unit.as_deref() != unit {
            "countUnit must be days for sinceImagePushed, and absent otherwise"
        } else if selection.count_number == 0 {
            "countNumber must be positive"
        } else if selection.storage_class.as_deref().is_some_and(|class| class != "standard") {
            "only the storage class standard is supported"
        } else {
            return Ok(());
        };
        Err(reason.to_owned())
    }
}

// === impl Selection ===

impl Selection {
    /// Returns whether the rule selects an image with these tags. Every prefix or pattern in the rule must match one of
    /// the tags.
    fn selects(&self, tags: &[String]) -> bool {
        let has_prefix = |prefix: &String| tags.iter().any(|tag| tag.starts_with(prefix));
        let has_pattern = |pattern: &String| tags.iter().any(|tag| matches_parts(tag, pattern.split('*')));
        match self.tag_status {
            TagStatus::Any => true,
            TagStatus::Untagged => tags.is_empty(),
            TagStatus::Tagged => {
                self.tag_prefix_list.iter().flatten().all(has_prefix)
                    && self.tag_pattern_list.iter().flatten().all(has_pattern)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parse(selections: &[Value]) -> Result<Policy, ApiError> {
        let rule = |(priority, selection)| json!({"rulePriority": priority, "selection": selection, "action": {"type": "expire"}});
        Policy::parse(&json!({"rules": (1..).zip(selections).map(rule).collect::<Vec<_>>()}).to_string())
    }

    #[test]
    fn invalid_policies_are_rejected_with_the_reason() {
        let keep =
            |status: &str| json!({"tagStatus": status, "countType": "imageCountMoreThan", "countNumber": 1});
        let with = |key: &str, value: Value| {
            let mut selection = keep("any");
            selection[key] = value;
            selection
        };
        for (selections, reason) in [
            (vec![], "1 to 50 rules"),
            (vec![keep("any"), keep("untagged")], "rule 2: a rule with tagStatus any"),
            (vec![keep("untagged"), keep("untagged")], "only one rule"),
            (vec![keep("tagged")], "needs either"),
            (vec![with("countNumber", json!(0))], "positive"),
            (vec![with("countUnit", json!("days"))], "countUnit"),
            (vec![with("countType", json!("sinceImagePulled"))], "sinceImagePulled"),
            (vec![with("tagPrefixlist", json!(["v"]))], "unknown field"),
        ] {
            let message = parse(&selections).unwrap_err().message;
            assert!(message.contains(reason), "{message}");
        }
        let rule = json!({"rulePriority": 1, "selection": keep("any"), "action": {"type": "expire"}});
        Policy::parse(&format!("\u{feff}{}\r\n", json!({"rules": [rule]}))).unwrap();
        parse(&[with("storageClass", json!("standard"))]).unwrap();
    }
}
