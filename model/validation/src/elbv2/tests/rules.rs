//! Tests of listener rules, attributes, tags and manually registered targets.

use berth_proto::elb::v2 as pb;
use berth_proto::traffic::v1 as wire;
use berth_state::command::{Command, Outcome};
use berth_state::elbv2::view::table::table;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::ec2::security_group::{Peer, Protocol, Rule, SecurityGroup};
use berth_types::elbv2::compatibility::downgrade_table;

use super::{commit, create_web_balancer};
use crate::elbv2::{self as validate, listener, rule, tag, target, target_group};
use crate::tests::world::{World, verdict};
use crate::{Accepted, Admission};

fn listener_arn(world: &World) -> String {
    let balancer = world.state.elb().balancers().next().expect("the load balancer was created");
    balancer.listener_arn(&balancer.listeners[0], world.state.scope())
}

fn change<T>(
    world: &mut World,
    decide: impl FnOnce(&State, &mut Admission) -> Accepted<T>,
) -> Result<T, ApiError> {
    let mut admission = world.admission();
    let (subject, command) = decide(&world.state, &mut admission)?;
    assert_eq!(world.apply(command), Outcome::Applied);
    Ok(subject)
}

/// Returns a condition in the legacy form, which uses `Values` instead of a per-field configuration.
fn condition(field: &str, values: &[&str]) -> pb::RuleCondition {
    let values = values.iter().map(|value| (*value).to_owned()).collect();
    pb::RuleCondition { field: Some(field.into()), values, ..Default::default() }
}

fn fixed(status: &str) -> Vec<pb::Action> {
    let config = pb::FixedResponseConfig { status_code: Some(status.into()), ..Default::default() };
    vec![pb::Action {
        r#type: Some("fixed-response".into()),
        fixed_response_config: Some(config),
        ..Default::default()
    }]
}

fn create(world: &mut World, priority: i32, conditions: Vec<pb::RuleCondition>) -> Result<String, ApiError> {
    let request = pb::CreateRuleRequest {
        listener_arn: Some(listener_arn(world)),
        priority: Some(priority),
        conditions,
        actions: fixed("404"),
        ..Default::default()
    };
    change(world, |view, admission| rule::create(&request, view, admission))
}

#[test]
fn a_legacy_condition_is_returned_with_its_per_field_config() {
    let mut world = World::new();
    create_web_balancer(&mut world);
    let arn =
        create(&mut world, 10, vec![condition("path-pattern", &["/a/*"])]).expect("the request is valid");
    let shown = rule::describe_by_arn(std::slice::from_ref(&arn), &world.state).expect("the rule exists");
    assert_eq!(shown[0].priority(), "10");
    let config =
        shown[0].conditions[0].path_pattern_config.as_ref().expect("the per-field configuration is set");
    assert_eq!((&config.values, &shown[0].conditions[0].values), (&vec!["/a/*".to_owned()], &config.values));
    let all = rule::describe(
        &pb::DescribeRulesRequest { listener_arn: Some(listener_arn(&world)), ..Default::default() },
        &world.state,
    );
    let priorities: Vec<_> =
        all.expect("the listener exists").items.iter().map(|rule| rule.priority().to_owned()).collect();
    assert_eq!(priorities, ["10", "default"]);
}

#[test]
fn invalid_rules_are_rejected_and_the_default_cannot_be_deleted() {
    let mut world = World::new();
    create_web_balancer(&mut world);
    create(&mut world, 10, vec![condition("path-pattern", &["/a"])]).expect("the request is valid");
    let path = || vec![condition("path-pattern", &["/b"])];
    let rows = [
        (create(&mut world, 10, path()), "PriorityInUse: Priority '10' is currently in use"),
        (create(&mut world, 0, path()), "InvalidParameterException: A priority from 1 to 50000"),
        (create(&mut world, 11, Vec::new()), "InvalidParameterException: A condition must be specified"),
        (create(&mut world, 11, [path(), path()].concat()), "can only have one 'path-pattern'"),
        (create(&mut world, 11, vec![condition("path-pattern", &["/"; 6])]), "at most 5 condition values"),
        (create(&mut world, 11, vec![condition("path-pattern", &["*******"])]), "6 wildcards"),
        (create(&mut world, 11, vec![condition("colour", &["red"])]), "Condition field 'colour'"),
    ];
    for (result, expected) in rows {
        let verdict = verdict(result);
        assert!(verdict.contains(expected), "{verdict}");
    }
    let default = rule::describe(
        &pb::DescribeRulesRequest { listener_arn: Some(listener_arn(&world)), ..Default::default() },
        &world.state,
    );
    let default =
        default.expect("the listener exists").items.pop().expect("the default rule is last").rule_arn;
    let deleted = rule::delete(&pb::DeleteRuleRequest { rule_arn: default }, &world.state);
    assert!(verdict(deleted).starts_with("OperationNotPermitted: Default rule"));
}

#[test]
fn rules_swap_priorities_in_one_call() {
    let mut world = World::new();
    create_web_balancer(&mut world);
    let one = create(&mut world, 1, vec![condition("path-pattern", &["/1"])]).expect("the request is valid");
    let two = create(&mut world, 2, vec![condition("path-pattern", &["/2"])]).expect("the request is valid");
    let pair =
        |arn: &str, priority| pb::RulePriorityPair { rule_arn: Some(arn.into()), priority: Some(priority) };
    let swap = pb::SetRulePrioritiesRequest { rule_priorities: vec![pair(&one, 2), pair(&two, 1)] };
    change(&mut world, |view, _| rule::set_priorities(&swap, view)).expect("the request is valid");
    let first = &table(&world.state).listeners[0].rules[0];
    assert_eq!(first.conditions[0].patterns, ["/2"]);
    let onto = pb::SetRulePrioritiesRequest { rule_priorities: vec![pair(&one, 1)] };
    assert!(verdict(rule::set_priorities(&onto, &world.state)).starts_with("PriorityInUse"));
    let twice = pb::SetRulePrioritiesRequest { rule_priorities: vec![pair(&one, 3), pair(&one, 4)] };
    assert!(verdict(rule::set_priorities(&twice, &world.state)).contains("is specified more than once"));
}

#[test]
fn an_older_proxy_gets_no_listener_that_it_would_serve_incorrectly() {
    let mut world = World::new();
    create_web_balancer(&mut world);
    assert_eq!(downgrade_table(table(&world.state), 0, true).listeners.len(), 1);
    create(&mut world, 1, vec![condition("path-pattern", &["/1"])]).expect("the request is valid");
    assert_eq!(downgrade_table(table(&world.state), 0, true).listeners.len(), 0);
    assert_eq!(downgrade_table(table(&world.state), 1, true).listeners[0].rules.len(), 2);
}

#[test]
fn rules_and_target_group_changes_need_feature_level_4() {
    let mut world = World::new();
    let group = create_web_balancer(&mut world);
    let level = |command: Command| command.level();
    let request = pb::CreateRuleRequest {
        listener_arn: Some(listener_arn(&world)),
        priority: Some(1),
        conditions: vec![condition("host-header", &["a.b"])],
        actions: fixed("404"),
        ..Default::default()
    };
    let mut admission = world.admission();
    assert_eq!(rule::create(&request, &world.state, &mut admission).map(|it| level(it.1)), Ok(4));
    let modified = pb::ModifyListenerRequest {
        listener_arn: Some(listener_arn(&world)),
        port: Some(81),
        ..Default::default()
    };
    assert_eq!(listener::modify(&modified, &world.state).map(|it| level(it.1)), Ok(3));
    let tagged = tag::change(&group, &[], &[], &world.state).map(|it| level(it.1));
    assert_eq!(tagged, Ok(4));
}

/// Returns the security group `front`, which allows TCP traffic to `port` from the CIDR block `from`.
pub(crate) fn group_allowing(port: u16, from: &str) -> SecurityGroup {
    let peer = Peer::Addresses(from.parse().expect("a valid CIDR block"));
    SecurityGroup {
        id: "sg-1".into(),
        name: "front".into(),
        description: String::new(),
        ingress: vec![Rule::new(Protocol::Tcp, Some((port, port)), peer)],
        egress: Vec::new(),
        generation: 1,
        ..SecurityGroup::default()
    }
}

#[test]
fn security_groups_restrict_the_sources_of_a_listener() {
    let mut world = World::new();
    create_web_balancer(&mut world);
    let arn =
        world.state.elb().balancers().next().expect("the load balancer was created").arn(world.state.scope());
    world.apply(Command::PutSecurityGroup(Box::new(group_allowing(80, "10.0.0.0/8"))));
    let set = pb::SetSecurityGroupsRequest {
        load_balancer_arn: Some(arn),
        security_groups: vec!["front".into()],
        ..Default::default()
    };
    change(&mut world, |view, _| validate::set_security_groups(&set, view)).expect("the request is valid");
    let listener = &table(&world.state).listeners[0];
    assert!(listener.is_restricted);
    assert_eq!(listener.sources, ["10.0.0.0/8"]);
    let unknown = pb::SetSecurityGroupsRequest { security_groups: vec!["sg-other".into()], ..set };
    let refused = verdict(validate::set_security_groups(&unknown, &world.state));
    assert_eq!(refused, "InvalidSecurityGroup: The security group 'sg-other' does not exist");
}

#[test]
fn a_manually_registered_target_is_routed_to_and_reports_health() {
    let mut world = World::new();
    let group = create_web_balancer(&mut world);
    let named = |id: &str, port| pb::TargetDescription { id: Some(id.into()), port, ..Default::default() };
    let request = |targets| pb::RegisterTargetsRequest { target_group_arn: Some(group.clone()), targets };
    let register = request(vec![named("10.0.0.1", None), named("10.0.0.2", Some(81))]);
    change(&mut world, |view, _| target::register(&register, view)).expect("the request is valid");
    assert_eq!(table(&world.state).target_groups[0].targets, ["10.0.0.1:80", "10.0.0.2:81"]);
    let wrong = target::register(&request(vec![named("i-1", None)]), &world.state);
    assert!(verdict(wrong).starts_with("InvalidTarget: The IP address 'i-1'"));
    let said = |address: &str, health: wire::TargetHealth, detail: &str| wire::TargetReport {
        target_group: group.clone(),
        address: address.into(),
        health: health.into(),
        detail: detail.into(),
    };
    let codes = "Health checks failed with these codes: [503]";
    let targets = vec![
        said("10.0.0.1:80", wire::TargetHealth::Healthy, ""),
        said("10.0.0.2:81", wire::TargetHealth::Unhealthy, codes),
        said("10.0.0.9:80", wire::TargetHealth::Draining, ""),
    ];
    let reports = [wire::Report { targets, ..Default::default() }];
    let reported = |targets: Vec<pb::TargetDescription>| {
        let request = pb::DescribeTargetHealthRequest { target_group_arn: Some(group.clone()), targets };
        let all = target::health(&request, &world.state, &reports).expect("the target group exists");
        let one = |one: pb::TargetHealthDescription| {
            let (target, health) = (
                one.target.expect("the description has a target"),
                one.target_health.expect("the description has a target health"),
            );
            (target.id().to_owned(), health.state().to_owned(), health.reason().to_owned())
        };
        all.into_iter().map(one).collect::<Vec<_>>()
    };
    let row = |id: &str, state: &str, reason: &str| (id.to_owned(), state.to_owned(), reason.to_owned());
    let expected = [
        row("10.0.0.1", "healthy", ""),
        row("10.0.0.2", "unhealthy", "Target.ResponseCodeMismatch"),
        row("10.0.0.9", "draining", "Target.DeregistrationInProgress"),
    ];
    assert_eq!(reported(Vec::new()), expected);
    assert_eq!(reported(vec![named("10.0.0.7", None)]), [row("10.0.0.7", "unused", "Target.NotRegistered")]);
    let deregister = pb::DeregisterTargetsRequest {
        target_group_arn: Some(group.clone()),
        targets: vec![named("10.0.0.1", None)],
    };
    change(&mut world, |view, _| target::deregister(&deregister, view)).expect("the request is valid");
    assert_eq!(table(&world.state).target_groups[0].targets, ["10.0.0.2:81"]);
}

#[test]
fn a_protected_load_balancer_cannot_be_deleted() {
    let mut world = World::new();
    create_web_balancer(&mut world);
    let arn = Some(
        world.state.elb().balancers().next().expect("the load balancer was created").arn(world.state.scope()),
    );
    let attribute =
        pb::Attribute { key: Some("deletion_protection.enabled".into()), value: Some("true".into()) };
    let request = pb::ModifyLoadBalancerAttributesRequest {
        load_balancer_arn: arn.clone(),
        attributes: vec![attribute],
    };
    change(&mut world, |view, admission| validate::modify_balancer_attributes(&request, view, admission))
        .expect("the request is valid");
    let deleted =
        validate::delete_balancer(&pb::DeleteLoadBalancerRequest { load_balancer_arn: arn }, &world.state);
    assert!(verdict(deleted).contains("cannot be deleted because deletion protection is enabled"));
}

#[test]
fn splitting_traffic_over_sticky_groups_needs_group_stickiness() {
    let mut world = World::new();
    let one = create_web_balancer(&mut world);
    let request = pb::CreateTargetGroupRequest {
        name: Some("other".into()),
        protocol: Some("HTTP".into()),
        port: Some(80),
        ..Default::default()
    };
    commit(&mut world, |view, admission| target_group::create(&request, view, admission));
    let other =
        world.state.elb().groups().find(|group| group.name == "other").expect("the target group was created");
    let other = other.arn(world.state.scope());
    let sticky = pb::Attribute { key: Some("stickiness.enabled".into()), value: Some("true".into()) };
    let request = pb::ModifyTargetGroupAttributesRequest {
        target_group_arn: Some(one.clone()),
        attributes: vec![sticky],
    };
    change(&mut world, |view, _| target_group::modify_attributes(&request, view))
        .expect("the request is valid");
    let tuple = |arn: &str| pb::TargetGroupTuple { target_group_arn: Some(arn.into()), weight: Some(1) };
    let modify = |stickiness| {
        let config = pb::ForwardConfig {
            target_groups: vec![tuple(&one), tuple(&other)],
            target_group_stickiness_config: stickiness,
        };
        let action =
            pb::Action { r#type: Some("forward".into()), forward_config: Some(config), ..Default::default() };
        let request = pb::ModifyListenerRequest {
            listener_arn: Some(listener_arn(&world)),
            default_actions: vec![action],
            ..Default::default()
        };
        verdict(listener::modify(&request, &world.state))
    };
    assert!(modify(None).starts_with("InvalidLoadBalancerAction"));
    let on = pb::TargetGroupStickinessConfig { enabled: Some(true), duration_seconds: Some(60) };
    assert_eq!(modify(Some(on)), "ok");
}
