//! Creates an alternate target group for each load balancer of a service, so that deployments can shift traffic.

use berth_proto::ecs::v1::{AdvancedConfiguration, LoadBalancer as Behind};
use berth_proto::elb::v2::{
    CreateTargetGroupRequest, DescribeListenersRequest, DescribeRulesRequest,
    DescribeTargetGroupAttributesRequest, DescribeTargetGroupsRequest, ModifyTargetGroupAttributesRequest,
    Rule, TargetGroup,
};
use tonic::Status;

use super::ports::name::unique_name;
use super::steps::{Steps, rejected};

/// Creates the missing alternate target groups. For each load balancer, selects the listener rule that forwards to the
/// service as the production listener rule.
pub(super) async fn create_missing(steps: &Steps, balancers: &mut [Behind]) -> Result<(), Status> {
    for behind in balancers.iter_mut().filter(|behind| behind.advanced_configuration.is_none()) {
        let arn = behind.target_group_arn().to_owned();
        let group = describe(steps, &arn).await?;
        let rules = rules(steps, &group).await?;
        let rule = choose(rules.iter(), &[&arn]).cloned().ok_or_else(|| {
            rejected(format!("no load balancer rule forwards to {arn}: set productionListenerRule"))
        })?;
        let request =
            CreateTargetGroupRequest { tags: steps.cluster_tag(), ..alternate_group_request(group) };
        let made = steps.call(request).await?.target_groups.into_iter().next();
        let made = made.unwrap_or_default();
        // If the alternate target group is already in use, accept it only if one listener rule forwards to both target
        // groups. That shows it is left over from an earlier service of the same name.
        if !made.load_balancer_arns.is_empty()
            && !rules.iter().any(|rule| forwards_to(rule, &arn) && forwards_to(rule, made.target_group_arn()))
        {
            let name = made.target_group_name();
            return Err(rejected(format!(
                "the target group {name} already exists and is in use: set alternateTargetGroupArn"
            )));
        }
        let requested = DescribeTargetGroupAttributesRequest { target_group_arn: Some(arn) };
        let attributes = steps.call(requested).await?.attributes;
        let target_group_arn = made.target_group_arn.clone();
        let same = ModifyTargetGroupAttributesRequest { target_group_arn, attributes };
        steps.call(same).await?;
        behind.advanced_configuration = Some(AdvancedConfiguration {
            alternate_target_group_arn: made.target_group_arn,
            production_listener_rule: rule.rule_arn,
            ..AdvancedConfiguration::default()
        });
    }
    Ok(())
}

/// Updates the production rules of a running service after its listeners have changed.
pub(super) async fn refresh(steps: &Steps, balancers: &mut [Behind]) -> Result<(), Status> {
    for behind in balancers {
        let arn = behind.target_group_arn().to_owned();
        if let Some(advanced) = &mut behind.advanced_configuration {
            repair(advanced, &arn, &rules(steps, &describe(steps, &arn).await?).await?);
        }
    }
    Ok(())
}

async fn describe(steps: &Steps, arn: &str) -> Result<TargetGroup, Status> {
    let request =
        DescribeTargetGroupsRequest { target_group_arns: vec![arn.to_owned()], ..Default::default() };
    Ok(steps.call(request).await?.target_groups.pop().unwrap_or_default())
}

/// Selects a new production listener rule if the current rule was deleted or does not forward to the service.
fn repair(advanced: &mut AdvancedConfiguration, group: &str, rules: &[Rule]) {
    let groups = [group, advanced.alternate_target_group_arn()];
    // The ARN of a listener stands for its default rule.
    let is = |rule: &Rule, arn: &str| {
        let of_listener = format!("{}/", arn.replacen(":listener/", ":listener-rule/", 1));
        rule.rule_arn() == arn || (rule.is_default() && rule.rule_arn().starts_with(&of_listener))
    };
    if choose(rules.iter().filter(|rule| is(rule, advanced.production_listener_rule())), &groups).is_none()
        && let Some(rule) =
            choose(rules.iter().filter(|rule| !is(rule, advanced.test_listener_rule())), &groups)
    {
        advanced.production_listener_rule.clone_from(&rule.rule_arn);
    }
}

/// Returns a listener rule that forwards to any of the target groups `groups`, preferably one that forwards to no other
/// target group. When the scheduler shifts that rule's traffic, it also shifts the other rules for these groups.
fn choose<'a>(rules: impl Iterator<Item = &'a Rule>, groups: &[&str]) -> Option<&'a Rule> {
    let candidates = rules.filter(|rule| groups.iter().any(|group| forwards_to(rule, group)));
    candidates.min_by_key(|rule| targets(rule).any(|(group, weight)| weight > 0 && !groups.contains(&group)))
}

/// Returns all rules of the load balancers that use a target group.
async fn rules(steps: &Steps, group: &TargetGroup) -> Result<Vec<Rule>, Status> {
    let mut rules = Vec::new();
    for arn in &group.load_balancer_arns {
        let requested =
            DescribeListenersRequest { load_balancer_arn: Some(arn.clone()), ..Default::default() };
        for listener in steps.call(requested).await?.listeners {
            let requested =
                DescribeRulesRequest { listener_arn: listener.listener_arn, ..Default::default() };
            rules.extend(steps.call(requested).await?.rules);
        }
    }
    Ok(rules)
}

fn targets(rule: &Rule) -> impl Iterator<Item = (&str, i32)> {
    let configs = rule.actions.iter().flat_map(|action| &action.forward_config);
    let tuples = configs.flat_map(|config| &config.target_groups);
    tuples.map(|tuple| (tuple.target_group_arn(), tuple.weight.unwrap_or(1)))
}

pub(super) fn forwards_to(rule: &Rule, group: &str) -> bool {
    targets(rule).any(|(named, _)| named == group)
}

/// Returns the request that creates a copy of a target group, with the suffix `-b` in its name.
fn alternate_group_request(group: TargetGroup) -> CreateTargetGroupRequest {
    CreateTargetGroupRequest {
        name: Some(unique_name(&format!("{}-b", group.target_group_name()))),
        protocol: group.protocol,
        protocol_version: group.protocol_version,
        port: group.port,
        vpc_id: group.vpc_id,
        target_type: group.target_type,
        health_check_protocol: group.health_check_protocol,
        health_check_port: group.health_check_port,
        health_check_enabled: group.health_check_enabled,
        health_check_path: group.health_check_path,
        health_check_interval_seconds: group.health_check_interval_seconds,
        health_check_timeout_seconds: group.health_check_timeout_seconds,
        healthy_threshold_count: group.healthy_threshold_count,
        unhealthy_threshold_count: group.unhealthy_threshold_count,
        matcher: group.matcher,
        ..CreateTargetGroupRequest::default()
    }
}

#[cfg(test)]
mod tests {
    use berth_proto::elb::v2::{Action, ForwardConfig, TargetGroupTuple};

    use super::*;

    fn rule(arn: &str, groups: &[&str]) -> Rule {
        let tuple =
            |group: &&str| TargetGroupTuple { target_group_arn: Some((*group).to_owned()), weight: None };
        let config =
            ForwardConfig { target_groups: groups.iter().map(tuple).collect(), ..Default::default() };
        let actions = vec![Action { forward_config: Some(config), ..Action::default() }];
        Rule { rule_arn: Some(arn.to_owned()), actions, ..Rule::default() }
    }

    #[test]
    fn a_production_rule_is_replaced_only_if_it_no_longer_forwards_to_the_service() {
        let rules = [
            rule("redirect", &[]),
            rule("mixed", &["a", "x"]),
            rule("test", &["a"]),
            rule("https", &["b"]),
            rule("last", &["a"]),
        ];
        for (named, expected) in [("redirect", "https"), ("deleted", "https"), ("last", "last")] {
            let mut advanced = AdvancedConfiguration {
                alternate_target_group_arn: Some("b".to_owned()),
                production_listener_rule: Some(named.to_owned()),
                test_listener_rule: Some("test".to_owned()),
                role_arn: None,
            };
            repair(&mut advanced, "a", &rules);
            assert_eq!(advanced.production_listener_rule(), expected);
        }
    }
}
