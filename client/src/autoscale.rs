//! Sets up target tracking for a service.

use std::slice;

use berth_proto::autoscaling::v1::{
    DescribeScalableTargetsRequest, PredefinedMetricSpecification, PutScalingPolicyRequest,
    RegisterScalableTargetRequest, ScalableTarget, TargetTrackingScalingPolicyConfiguration,
};
use berth_proto::ecs::v1::{Service, UpdateServiceRequest};
use berth_proto::elb::v2::DescribeTargetGroupsRequest;

use crate::api;
use crate::context::{Context, Session};
use crate::failure::Failure;

pub const NAMESPACE: &str = "ecs";

pub const DIMENSION: &str = "ecs:service:DesiredCount";

/// The range of a service's task count, and the averages to track. What is `None` stays as it is.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    pub name: String,
    pub min: Option<i32>,
    pub max: Option<i32>,
    /// In percent of the limit, or else of the reservation, or else of one CPU.
    pub cpu: Option<f64>,
    pub memory: Option<f64>,
    /// Per task and minute.
    pub requests: Option<f64>,
}

pub fn resource_id(session: &Session, name: &str) -> Option<String> {
    Some(format!("service/{}/{name}", session.cluster))
}

pub async fn target(session: &Session, name: &str) -> Result<Option<ScalableTarget>, Failure> {
    let request = DescribeScalableTargetsRequest {
        service_namespace: Some(NAMESPACE.to_owned()),
        resource_ids: resource_id(session, name).into_iter().collect(),
        ..DescribeScalableTargetsRequest::default()
    };
    Ok(session.client.call(request).await?.scalable_targets.pop())
}

pub fn not_enabled(name: &str) -> Failure {
    Failure::usage(format!("autoscaling is not enabled for {name}"))
        .hint(format!("enable it with `berth service autoscale {name} --cpu 60 --min 2 --max 20`"))
}

// === impl Settings ===

impl Settings {
    /// Registers the service as a scalable target and puts its scaling policies. Returns the scalable target.
    pub async fn set(&self, context: &Context, session: &Session) -> Result<Option<ScalableTarget>, Failure> {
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
    context.reporter.note(&format!("Scaling {name} to {count} tasks (was {before})."));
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
