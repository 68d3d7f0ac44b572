//! `berth service describe`. What the caller may not read beyond the service itself is left out.

use std::collections::BTreeSet;

use berth_proto::ecs::v1::{DescribeTaskDefinitionRequest, Service};
use berth_proto::elb::v2 as elb;

use crate::client::Client;
use crate::context::{Context, Session};
use crate::details::{Details, render_all};
use crate::failure::Failure;
use crate::{api, view};

/// The most target groups whose addresses are looked up. A Compose service can publish hundreds of ports.
const GROUPS_SHOWN: usize = 20;

pub(super) async fn run(context: &Context, session: &Session, wanted: &[String]) -> Result<(), Failure> {
    let response = api::services(session, wanted).await?;
    let mut all = Vec::new();
    if context.output.is_human_readable() {
        for service in &response.services {
            all.push(Box::pin(details(session, service, context.now_unix_ms())).await);
        }
    }
    context.output.result(
        &response,
        || super::names(&response.services),
        || render_all(&all, context.output.render_options()),
    )?;
    api::ensure_all_found(
        &response.failures,
        "service",
        "`berth service list` shows the services of the cluster",
    )
}

async fn details(session: &Session, service: &Service, now_unix_ms: i64) -> Details {
    let request = DescribeTaskDefinitionRequest {
        task_definition: service.task_definition.clone(),
        include: Vec::new(),
    };
    let definition =
        session.client.call(request).await.unwrap_or_default().task_definition.unwrap_or_default();
    let mut addresses = crate::cmd::networking::domain::urls(session, service.service_name()).await;
    let mut others = api::service_urls(session, service).await;
    others.extend(Box::pin(balancer_addresses(&session.client, service)).await.unwrap_or_default());
    for address in others {
        if !addresses.iter().any(|known| known.trim_end_matches('/') == address.trim_end_matches('/')) {
            addresses.push(address);
        }
    }
    if service.load_balancers.len() > GROUPS_SHOWN {
        addresses.push(format!("and {} more", service.load_balancers.len() - GROUPS_SHOWN));
    }
    let mut details =
        view::service::details(service, &addresses, &definition.container_definitions, now_unix_ms);
    details.table("Names", view::name::table(&api::discovery_names(session, [service]).await));
    details
}

/// Returns the address of each listener rule that forwards to the service.
async fn balancer_addresses(client: &Client, service: &Service) -> Result<BTreeSet<String>, Failure> {
    let (mut groups, mut addresses) = (BTreeSet::new(), BTreeSet::new());
    for one in service.load_balancers.iter().take(GROUPS_SHOWN) {
        groups.extend(one.target_group_arn.clone());
        groups
            .extend(one.advanced_configuration.as_ref().and_then(|it| it.alternate_target_group_arn.clone()));
    }
    let mut arns = BTreeSet::new();
    for group in &groups {
        let request =
            elb::DescribeTargetGroupsRequest { target_group_arns: vec![group.clone()], ..Default::default() };
        arns.extend(
            client.call(request).await?.target_groups.into_iter().flat_map(|it| it.load_balancer_arns),
        );
    }
    for arn in arns {
        let request =
            elb::DescribeLoadBalancersRequest { load_balancer_arns: vec![arn.clone()], ..Default::default() };
        let balancer = client.call(request).await?.load_balancers.pop().unwrap_or_default();
        let request = elb::DescribeListenersRequest { load_balancer_arn: Some(arn), ..Default::default() };
        for listener in client.call(request).await?.listeners {
            let request = elb::DescribeRulesRequest {
                listener_arn: listener.listener_arn.clone(),
                ..Default::default()
            };
            let rules = client.call(request).await?.rules;
            let own = rules.iter().filter(|rule| forwards_to(rule, &groups));
            addresses.extend(own.map(|rule| address(&balancer, &listener, rule)));
        }
    }
    Ok(addresses)
}

fn forwards_to(rule: &elb::Rule, groups: &BTreeSet<String>) -> bool {
    let forwards = rule.actions.iter().filter_map(|action| action.forward_config.as_ref());
    forwards.flat_map(|config| &config.target_groups).any(|it| groups.contains(it.target_group_arn()))
}

fn address(balancer: &elb::LoadBalancer, listener: &elb::Listener, rule: &elb::Rule) -> String {
    let host = rule.conditions.iter().find_map(|it| it.host_header_config.as_ref()?.values.first());
    let host = host.map_or_else(|| view::load_balancer::address(balancer), String::clone);
    let path = rule.conditions.iter().find_map(|it| it.path_pattern_config.as_ref()?.values.first());
    let path = path.map_or("", |path| path.trim_start_matches('/').trim_end_matches('*'));
    let scheme = listener.protocol().to_lowercase();
    match (scheme.as_str(), listener.port()) {
        ("http", 80) | ("https", 443) => format!("{scheme}://{host}/{path}"),
        ("http" | "https", port) => format!("{scheme}://{host}:{port}/{path}"),
        ("udp", port) => format!("{host}:{port}/udp"),
        (_, port) => format!("{host}:{port}"),
    }
}
