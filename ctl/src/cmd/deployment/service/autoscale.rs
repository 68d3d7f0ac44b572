//! `berth service autoscale` and `berth service scaling`: configure a service's autoscaling, and show its policies and
//! activity.

use berth_client::autoscale::{DIMENSION, NAMESPACE, Settings, not_enabled, resource_id, target};
use berth_proto::autoscaling::v1::{
    DeregisterScalableTargetRequest, DescribeScalingActivitiesRequest, DescribeScalingPoliciesRequest,
    DescribeScheduledActionsRequest,
};
use clap::Args;

use crate::api;
use crate::context::{Context, Session};
use crate::details::render_all;
use crate::failure::Failure;
use crate::view::scaling as view;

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
    /// Target average CPU utilisation, in percent of the limit, or else of the reservation, or else of one CPU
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
        let Self { min, max, cpu, memory, requests, .. } = self;
        if (Settings { name: name.clone(), min, max, cpu, memory, requests })
            .set(context, session)
            .await?
            .is_some()
        {
            show(context, session, &name).await?;
        }
        Ok(())
    }
}

// === impl Scaling ===

impl Scaling {
    pub(super) async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        show(context, session, &api::service_name(&self.name)).await
    }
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
