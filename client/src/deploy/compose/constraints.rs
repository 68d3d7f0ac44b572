//! Maps Compose's `deploy.placement` to placement constraints. Source: Docker's manual, `docker service create --constraint`.

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as ecs;
use serde_json::Value;

use super::deploy::is_global;
use super::load::Project;
use super::{Scope, entries, items, service_name, text};

/// A constraint such as `node.hostname == web1`.
struct Rule {
    subject: String,
    /// `==` or `!=`.
    operator: &'static str,
    value: String,
}

const HOST_NAME: &str = "node.hostname";
const LABEL_PREFIX: &str = "node.labels.";

/// Returns, for each service that selects hosts by name or architecture, a filter for the hosts that it allows.
pub(crate) fn host_filters(project: &Project) -> BTreeSet<String> {
    entries(&project.model["services"]).filter_map(|(_, service)| host_filter(service)).collect()
}

fn host_filter(service: &Value) -> Option<String> {
    let rules = rule_texts(service).filter_map(|text| Rule::parse(&text)).filter(|rule| !rule.tests_label());
    let expressions: Vec<String> = rules.filter_map(|rule| rule.expression()).collect();
    (!expressions.is_empty()).then(|| expressions.join(" and "))
}

pub(super) fn map(scope: &mut Scope<'_>) -> Vec<ecs::PlacementConstraint> {
    let given = &scope.value["deploy"]["placement"];
    scope.check_keys("deploy.placement.", given, &["constraints", "max_replicas_per_node"], &["preferences"]);
    let mut constraints = Vec::new();
    for rule in rule_texts(scope.value) {
        if let Some(expression) = expression(scope, &rule) {
            constraints.push(ecs::PlacementConstraint {
                r#type: Some(ecs::PlacementConstraintType::MemberOf.into()),
                expression: Some(expression),
            });
        }
    }

    match given["max_replicas_per_node"].as_u64() {
        Some(2..) => scope.error("`deploy.placement.max_replicas_per_node` above 1 is not supported"),
        _ if is_global(scope.value) => {}
        limit if limit == Some(1) || scope.value["network_mode"] == "host" => {
            constraints.push(ecs::PlacementConstraint {
                r#type: Some(ecs::PlacementConstraintType::DistinctInstance.into()),
                expression: None,
            });
        }
        _ => {}
    }
    constraints
}

fn rule_texts(service: &Value) -> impl Iterator<Item = String> {
    items(&service["deploy"]["placement"]["constraints"]).iter().map(text)
}

/// Returns a constraint in ECS's cluster query language, or notes why it has no effect.
fn expression(scope: &mut Scope<'_>, given: &str) -> Option<String> {
    let rule = Rule::parse(given);
    let Some((rule, expression)) = rule.as_ref().and_then(|rule| Some((rule, rule.expression()?))) else {
        scope.note(format!(
            "the constraint {given:?} has no effect: only `{HOST_NAME}`, `node.labels.NAME` and `node.platform.arch` \
             select hosts"
        ));
        return None;
    };
    if rule.tests_label() {
        return Some(expression);
    }

    let name = service_name(&scope.target.prefix, scope.key);
    let has_no_host =
        host_filter(scope.value).is_some_and(|filter| scope.target.unmatched_filters.contains(&filter));
    let no_host =
        "no host of the cluster meets the service's constraints; `berth host list` shows their names";
    let is_new_rule = scope.target.deployed.get(&name).is_some_and(|known| {
        known.placement_constraints.iter().all(|constraint| constraint.expression() != expression)
    });

    // A service that works must not lose its host to a constraint that nothing can satisfy. Version 0.6.0 ignored these.
    let obstacle = if has_no_host { Some(no_host.to_owned()) } else { volume_elsewhere(scope, &name, rule) };
    match obstacle {
        Some(obstacle) if is_new_rule => {
            scope.note(format!("the constraint {given:?} is not applied yet: {obstacle}"));
            return None;
        }
        Some(obstacle) => scope.note(format!("its tasks cannot start with the constraint {given:?}: {obstacle}")),
        None if is_new_rule => scope.note(format!(
            "the constraint {given:?} applies to new tasks; `berth compose up -d --force-recreate {}` moves those that run",
            scope.key
        )),
        None => {}
    }
    Some(expression)
}

/// Says which of a service's volumes is on a host that the rule excludes, and how to move it.
fn volume_elsewhere(scope: &Scope<'_>, service: &str, rule: &Rule) -> Option<String> {
    if !rule.names_host() {
        return None;
    }
    let volumes = scope.target.storage.volumes.values();
    let mut own = volumes
        .filter(|volume| !volume.host_name.is_empty() && volume.services.iter().any(|user| user == service));
    let is_required = rule.operator == "==";
    let volume = own.find(|volume| (volume.host_name == rule.value) != is_required)?;
    let to = if is_required { rule.value.as_str() } else { "HOST" };
    Some(format!(
        "its volume is on {}; move it with `berth volume move {} --to {to}`",
        volume.host_name, volume.name
    ))
}

// === impl Rule ===

impl Rule {
    fn parse(text: &str) -> Option<Self> {
        ["==", "!="].into_iter().find_map(|operator| {
            let (subject, value) = text.split_once(operator)?;
            Some(Self { subject: subject.trim().to_owned(), operator, value: value.trim().to_owned() })
        })
    }

    fn tests_label(&self) -> bool {
        self.subject.starts_with(LABEL_PREFIX)
    }

    fn names_host(&self) -> bool {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        self.subject == HOST_NAME && !self.value.is_empty() && self.value.bytes().all(is_allowed)
    }

    fn expression(&self) -> Option<String> {
        let Self { subject, operator, value } = self;
        if self.names_host() {
            return Some(format!("ec2InstanceId {operator} {value}"));
        }
        if subject == "node.platform.arch" {
            let architecture = match value.as_str() {
                "x86_64" | "amd64" => "x86_64",
                "aarch64" | "arm64" => "arm64",
                _ => return None,
            };
            return Some(format!("attribute:ecs.cpu-architecture {operator} {architecture}"));
        }
        let label = subject.strip_prefix(LABEL_PREFIX)?;
        Some(format!("attribute:{} {operator} {value}", label.trim()))
    }
}
