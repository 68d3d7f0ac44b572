//! `berth service autoscale` and `berth service scaling`: configure a service's autoscaling, and show its policies and
//! activity.

use std::slice;

use berth_proto::autoscaling::v1::{
    DeregisterScalableTargetRequest, DescribeScalableTargetsRequest, DescribeScalingActivitiesRequest,
    DescribeScalingPoliciesRequest, DescribeScheduledActionsRequest, PredefinedMetricSpecification,
    PutScalingPolicyRequest, RegisterScalableTargetRequest, ScalableTarget,
    TargetTrackingScalingPolicyConfiguration,
};
use berth_proto::ecs::v1::{Service, UpdateServiceRequest};
use berth_proto::elb::v2::DescribeTargetGroupsRequest;
use clap::Args;

use crate::api;
use crate::context::{Context, Session};
use crate::details::render_all;
use crate::failure::Failure;
use crate::view::scaling as view;

const NAMESPACE: &str = "ecs";
const DIMENSION: &str = "ecs:service:DesiredCount";
/// The number of recent scaling activities to show.
const ACTIVITIES: i32 = 20;

/// Configure target tracking autoscaling
#[derive(Debug, Args)]
#[command(after_help = "\
Scales out within about 30 seconds, and scales in after five minutes of lower load. --cpu, --memory and
--requests are separate policies: any one can scale out, but all must agree to scale in.

Examples:
  berth service autoscale web --cpu 60 --min 2 --max 20
  berth service autoscale web --max 40
  berth service autoscale web --off")]
pub(crate) struct Autoscale {
    /// The service
    name: String,
    /// Minimum task count
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(0..))]
    min: Option<i32>,
    /// Maximum task count
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(1..))]
    max: Option<i32>,
    /// Target average CPU utilisation, in percent of the reservation
    #[arg(long, value_name = "PERCENT")]
    cpu: Option<f64>,
    /// Target average memory utilisation, in percent of the reservation
    #[arg(long, value_name = "PERCENT")]
    memory: Option<f64>,
    /// Target load balancer requests per task per minute
    #[arg(long, value_name = "COUNT")]
    requests: Option<f64>,
    /// Disable autoscaling and keep the current task count
    #[arg(long, conflicts_with_all = ["min", "max", "cpu", "memory", "requests"])]
    off: bool,
}

/// Show scaling policies and recent scaling activity
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berth service scaling web")]
pub(crate) struct Scaling {
    /// The service
    name: String,
}

// === impl Autoscale ===

impl Autoscale {
    /// Creates settings that scale a service between `min` and `max` tasks, with optional CPU, memory and request
    /// targets.
    pub(in crate::cmd) fn new(
        name: &str,
        (min, max): (i32, i32),
        [cpu, memory, requests]: [Option<f64>; 3],
    ) -> Self {
        Self { name: name.to_owned(), min: Some(min), max: Some(max), cpu, memory, requests, off: false }
    }

    pub(super) async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let name = api::service_name(&self.name);
        let (resource_id, service_namespace) = (resource_id(session, &name), Some(NAMESPACE.to_owned()));
        let scalable_dimension = Some(DIMENSION.to_owned());
        if self.off {
            let gone = DeregisterScalableTargetRequest { service_namespace, resource_id, scalable_dimension };
            session.client.call(gone).await?;
            context.output.note(&format!("Autoscaling is off for {name}; its task count is unchanged."));
            return Ok(());
        }
        if self.set(context, session).await?.is_some() {
            show(context, session, &name).await?;
        }
        Ok(())
    }

    /// Registers the service as a scalable target and puts its scaling policies. Returns the scalable target.
    pub(in crate::cmd) async fn set(
        &self,
        context: &Context,
        session: &Session,
    ) -> Result<Option<ScalableTarget>, Failure> {
        let name = api::service_name(&self.name);
        let (resource_id, service_namespace) = (resource_id(session, &name), Some(NAMESPACE.to_owned()));
        let scalable_dimension = Some(DIMENSION.to_owned());
        let found = api::services(session, slice::from_ref(&name)).await?;
        api::ensure_all_found(
            &found.failures,
            "service",
            "`berth service list` shows the services of the cluster",
        )?;
        let Some(service) = found.services.first() else { return Ok(None) };
        session
            .client
            .call(RegisterScalableTargetRequest {
                service_namespace: service_namespace.clone(),
                resource_id: resource_id.clone(),
                scalable_dimension: scalable_dimension.clone(),
                min_capacity: self.min,
                max_capacity: self.max,
                ..RegisterScalableTargetRequest::default()
            })
            .await?;
        let label = match self.requests {
            Some(_) => Some(label(session, service).await?),
            None => None,
        };
        let policies = [
            ("cpu", self.cpu, "ECSServiceAverageCPUUtilization", None),
            ("memory", self.memory, "ECSServiceAverageMemoryUtilization", None),
            ("requests", self.requests, "ALBRequestCountPerTarget", label),
        ];
        for (policy, value, metric, resource_label) in policies {
            let Some(value) = value else { continue };
            let tracking = TargetTrackingScalingPolicyConfiguration {
                target_value: Some(value),
                predefined_metric_specification: Some(PredefinedMetricSpecification {
                    predefined_metric_type: Some(metric.to_owned()),
                    resource_label,
                }),
                ..TargetTrackingScalingPolicyConfiguration::default()
            };
            let request = PutScalingPolicyRequest {
                policy_name: Some(policy.to_owned()),
                service_namespace: service_namespace.clone(),
                resource_id: resource_id.clone(),
                scalable_dimension: scalable_dimension.clone(),
                policy_type: Some("TargetTrackingScaling".to_owned()),
                target_tracking_scaling_policy_configuration: Some(tracking),
                ..PutScalingPolicyRequest::default()
            };
            session.client.call(request).await?;
        }
        let target = target(session, &name).await?.ok_or_else(|| not_enabled(&name))?;
        clamp_desired_count(context, session, service, &target).await?;
        Ok(Some(target))
    }
}

/// Clamps the service's desired count to the scalable target's bounds. Scaling policies would leave the count outside
/// the bounds, but a user who sets bounds expects them to apply immediately.
async fn clamp_desired_count(
    context: &Context,
    session: &Session,
    service: &Service,
    target: &ScalableTarget,
) -> Result<(), Failure> {
    let (min, max) = (target.min_capacity(), target.max_capacity());
    let count = service.desired_count().clamp(min, max.max(min));
    if count == service.desired_count() {
        return Ok(());
    }
    let request = UpdateServiceRequest {
        cluster: session.cluster(),
        service: service.service_name.clone(),
        desired_count: Some(count),
        ..UpdateServiceRequest::default()
    };
    session.client.call(request).await?;
    let (name, before) = (service.service_name(), service.desired_count());
    context.output.note(&format!("Scaling {name} to {count} tasks (was {before})."));
    Ok(())
}

/// Returns the `ResourceLabel` that identifies a service's load balancer and target group in a scaling policy.
async fn label(session: &Session, service: &Service) -> Result<String, Failure> {
    let none = || {
        let name = service.service_name();
        Failure::usage(format!("{name} has no load balancer to count its requests"))
            .hint("`berth service create NAME --port 8080 --expose 80` creates a service with one")
    };
    let group =
        service.load_balancers.iter().find_map(|one| one.target_group_arn.clone()).ok_or_else(none)?;
    let request =
        DescribeTargetGroupsRequest { target_group_arns: vec![group.clone()], ..Default::default() };
    let groups = session.client.call(request).await?.target_groups;
    let balancer = groups.iter().flat_map(|group| &group.load_balancer_arns).next().ok_or_else(none)?;
    let own = balancer.split_once("loadbalancer/").map_or("", |(_, own)| own);
    let group = group.split_once("targetgroup/").map_or("", |(_, group)| group);
    Ok(format!("{own}/targetgroup/{group}"))
}

// === impl Scaling ===

impl Scaling {
    pub(super) async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        show(context, session, &api::service_name(&self.name)).await
    }
}

fn resource_id(session: &Session, name: &str) -> Option<String> {
    Some(format!("service/{}/{name}", session.cluster))
}

async fn target(session: &Session, name: &str) -> Result<Option<ScalableTarget>, Failure> {
    let request = DescribeScalableTargetsRequest {
        service_namespace: Some(NAMESPACE.to_owned()),
        resource_ids: resource_id(session, name).into_iter().collect(),
        ..DescribeScalableTargetsRequest::default()
    };
    Ok(session.client.call(request).await?.scalable_targets.pop())
}

fn not_enabled(name: &str) -> Failure {
    Failure::usage(format!("autoscaling is not enabled for {name}"))
        .hint(format!("enable it with `berth service autoscale {name} --cpu 60 --min 2 --max 20`"))
}

async fn show(context: &Context, session: &Session, name: &str) -> Result<(), Failure> {
    let target = target(session, name).await?;
    let service = api::services(session, &[name.to_owned()]).await?.services.pop();
    let service = service
        .filter(|it| target.is_some() || it.idle_seconds.is_some())
        .ok_or_else(|| not_enabled(name))?;
    let (resource_id, service_namespace) = (resource_id(session, name), Some(NAMESPACE.to_owned()));
    let policies = DescribeScalingPoliciesRequest {
        service_namespace: service_namespace.clone(),
        resource_id: resource_id.clone(),
        ..DescribeScalingPoliciesRequest::default()
    };
    let actions = DescribeScheduledActionsRequest {
        service_namespace: service_namespace.clone(),
        resource_id: resource_id.clone(),
        ..DescribeScheduledActionsRequest::default()
    };
    let activities = DescribeScalingActivitiesRequest {
        service_namespace,
        resource_id,
        max_results: Some(ACTIVITIES),
        include_not_scaled_activities: Some(true),
        ..DescribeScalingActivitiesRequest::default()
    };
    let policies = session.client.call(policies).await?.scaling_policies;
    let actions = session.client.call(actions).await?.scheduled_actions;
    let activities = session.client.call(activities).await?;
    context.output.result(
        &activities,
        || vec![name.to_owned()],
        || {
            let details =
                view::details(&service, target.as_ref(), &policies, &actions, &activities.scaling_activities);
            render_all(&[details], context.output.render_options())
        },
    )
}
