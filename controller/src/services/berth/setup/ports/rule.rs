//! Exposes a port through a rule of a listener that exists.

use std::collections::BTreeMap;

use berth_proto::admin::v1::ExposedRule;
use berth_proto::elb::v2 as elb;
use tonic::Status;

use super::super::alternate_group::forwards_to;
use super::super::steps::{Steps, given, rejected};
use super::group::forward;

/// Adds the rule after the listener's other rules, unless an earlier request has added it.
pub(super) async fn add(steps: &Steps, wanted: &ExposedRule, group: &elb::TargetGroup) -> Result<(), Status> {
    let conditions = [("host-header", &wanted.host), ("path-pattern", &wanted.path)].into_iter().filter_map(
        |(field, value)| {
            Some(elb::RuleCondition {
                field: Some(field.to_owned()),
                values: vec![given(value)?],
                ..Default::default()
            })
        },
    );
    let (conditions, listener_arn) = (Vec::from_iter(conditions), Some(wanted.listener_arn.clone()));
    let rules = steps
        .call(elb::DescribeRulesRequest { listener_arn: listener_arn.clone(), ..Default::default() })
        .await?
        .rules;
    match rules.iter().find(|rule| !rule.is_default() && by_field(&rule.conditions) == by_field(&conditions))
    {
        Some(known) if forwards_to(known, group.target_group_arn()) => return Ok(()),
        Some(known) => {
            return Err(rejected(format!(
                "the listener's rule with priority {} already has this host and path",
                known.priority()
            )));
        }
        None => {}
    }
    let last = rules.iter().filter_map(|rule| rule.priority().parse::<i32>().ok()).max().unwrap_or_default();
    let request = elb::CreateRuleRequest {
        listener_arn,
        conditions,
        priority: Some(last + 1),
        actions: vec![forward(group)],
        tags: steps.cluster_tag(),
        transforms: Vec::new(),
    };
    steps.call(request).await.map(drop)
}

fn by_field(conditions: &[elb::RuleCondition]) -> BTreeMap<&str, &Vec<String>> {
    conditions.iter().map(|it| (it.field(), &it.values)).collect()
}
