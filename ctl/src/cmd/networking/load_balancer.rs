//! `berth load-balancer`: lists, describes and deletes load balancers.

use std::collections::BTreeSet;

use berth_proto::ecs::v1::ListClustersRequest;
use berth_proto::elb::v2::{
    Action, DeleteLoadBalancerRequest, DeleteTargetGroupRequest, DescribeListenersRequest,
    DescribeLoadBalancersRequest, DescribeLoadBalancersResponse, DescribeRulesRequest,
    DescribeTargetGroupsRequest, DescribeTargetHealthRequest, LoadBalancer as Message,
};
use clap::Subcommand;

use crate::api;
use crate::client::Client;
use crate::context::Context;
use crate::details::render_all;
use crate::failure::{Exit, Failure};
use crate::view::load_balancer::{self as view, DescribedBalancer, Group, Port};

/// Manage load balancers
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Create one with `berth service create NAME --port 8080 --expose 80`. Use `aws elbv2` to configure it.")]
pub(crate) enum LoadBalancer {
    /// List load balancers
    #[command(visible_alias = "ls")]
    List,
    /// Show listeners, rules and target health
    #[command(visible_alias = "get")]
    Describe {
        /// The load balancers
        #[arg(required = true)]
        names: Vec<String>,
    },
    /// Delete load balancers and their otherwise unused target groups
    #[command(visible_alias = "rm")]
    Delete {
        /// The load balancers
        #[arg(required = true)]
        names: Vec<String>,
    },
}

// === impl LoadBalancer ===

impl LoadBalancer {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let client = context.connect()?.client;
        match self {
            Self::List => {
                let found = client.call(DescribeLoadBalancersRequest::default()).await?;
                let all = fetch_details(&client, &found).await?;
                let empty = "No load balancers found. Create one with `berth service create NAME --port 8080 \
                     --expose 80`.";
                context.output.result(
                    &found,
                    || names(&found),
                    || context.output.table(&view::table(&all), empty),
                )?;
            }
            Self::Describe { names: wanted } => {
                let found = client.call(named(wanted)).await?;
                let all = fetch_details(&client, &found).await?;
                let impaired = if context.output.is_human_readable() {
                    impaired_hosts(context).await?
                } else {
                    Vec::new()
                };
                context.output.result(
                    &found,
                    || names(&found),
                    || {
                        let mut all: Vec<_> = all.iter().map(view::details).collect();
                        for details in &mut all {
                            details.lines("Impaired hosts", impaired.clone());
                        }
                        render_all(&all, context.output.render_options())
                    },
                )?;
            }
            Self::Delete { names: wanted } => {
                let found = client.call(named(wanted)).await?;
                for balancer in &found.load_balancers {
                    delete(&client, balancer).await?;
                    context.output.note(&format!("Deleted load balancer {}.", balancer.load_balancer_name()));
                }
            }
        }
        Ok(Exit::Success)
    }
}

fn named(names: Vec<String>) -> DescribeLoadBalancersRequest {
    DescribeLoadBalancersRequest { names, ..DescribeLoadBalancersRequest::default() }
}

fn names(found: &DescribeLoadBalancersResponse) -> Vec<String> {
    found.load_balancers.iter().map(|one| one.load_balancer_name().to_owned()).collect()
}

/// Deletes a load balancer, and those of its target groups that no other load balancer uses.
async fn delete(client: &Client, balancer: &Message) -> Result<(), Failure> {
    let load_balancer_arn = balancer.load_balancer_arn.clone();
    let request = DescribeTargetGroupsRequest {
        load_balancer_arn: load_balancer_arn.clone(),
        ..DescribeTargetGroupsRequest::default()
    };
    let groups = client.call(request).await?.target_groups;
    client.call(DeleteLoadBalancerRequest { load_balancer_arn }).await?;
    for group in groups.into_iter().filter(|group| group.load_balancer_arns.len() == 1) {
        client.call(DeleteTargetGroupRequest { target_group_arn: group.target_group_arn }).await?;
    }
    Ok(())
}

/// Fetches the listeners, rules and target health of each load balancer.
async fn fetch_details(
    client: &Client,
    found: &DescribeLoadBalancersResponse,
) -> Result<Vec<DescribedBalancer>, Failure> {
    let mut all = Vec::new();
    for balancer in &found.load_balancers {
        let request = DescribeListenersRequest {
            load_balancer_arn: balancer.load_balancer_arn.clone(),
            ..DescribeListenersRequest::default()
        };
        let (mut ports, mut arns) = (Vec::new(), BTreeSet::new());
        for listener in client.call(request).await?.listeners {
            let request = DescribeRulesRequest {
                listener_arn: listener.listener_arn.clone(),
                ..DescribeRulesRequest::default()
            };
            let rules = client.call(request).await?.rules;
            arns.extend(rules.iter().flat_map(|rule| &rule.actions).flat_map(groups_of));
            ports.push(Port { listener, rules });
        }
        let mut groups = Vec::new();
        for arn in arns {
            let request = DescribeTargetHealthRequest {
                target_group_arn: Some(arn.clone()),
                ..DescribeTargetHealthRequest::default()
            };
            groups.push(Group { arn, targets: client.call(request).await?.descriptions });
        }
        all.push(DescribedBalancer { balancer: balancer.clone(), ports, groups });
    }
    Ok(all)
}

fn groups_of(action: &Action) -> impl Iterator<Item = String> {
    let tuples = action.forward_config.iter().flat_map(|config| &config.target_groups);
    tuples.filter_map(|tuple| tuple.target_group_arn.clone())
}

/// Returns the failed health checks of the hosts in all clusters. All clusters matter, because every proxy of a region
/// serves every load balancer.
async fn impaired_hosts(context: &Context) -> Result<Vec<String>, Failure> {
    let (session, mut lines) = (context.connect()?, Vec::new());
    for cluster in api::list_all(&session.client, ListClustersRequest::default()).await? {
        let session = session.in_cluster(&cluster);
        let arns = api::instance_arns(&session, None).await?;
        for instance in api::instances(&session, &arns).await?.container_instances {
            let faults = crate::view::instance::faults(&instance);
            lines.extend(faults.iter().map(|fault| format!("{}: {fault}", instance.ec2_instance_id())));
        }
    }
    Ok(lines)
}
