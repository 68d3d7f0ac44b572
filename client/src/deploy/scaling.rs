//! Compares a service's current auto scaling with the `scaling` in its project's file.

use berth_proto::admin::v1::ProjectScaling as Scaling;
use berth_proto::autoscaling::v1 as pb;

use crate::context::Session;
use crate::failure::Failure;

/// A service's scalable target and policies.
#[derive(Default)]
pub struct CurrentScaling {
    target: Option<pb::ScalableTarget>,
    policies: Vec<pb::ScalingPolicy>,
}

// === impl CurrentScaling ===

impl CurrentScaling {
    pub async fn load(session: &Session, service: &str) -> Result<Self, Failure> {
        let id = format!("service/{}/{service}", crate::names::short(&session.cluster));
        let namespace = || Some("ecs".to_owned());
        let targets = pb::DescribeScalableTargetsRequest {
            service_namespace: namespace(),
            resource_ids: vec![id.clone()],
            ..Default::default()
        };
        let policies = pb::DescribeScalingPoliciesRequest {
            service_namespace: namespace(),
            resource_id: Some(id),
            ..Default::default()
        };
        Ok(Self {
            target: session.client.call(targets).await?.scalable_targets.pop(),
            policies: session.client.call(policies).await?.scaling_policies,
        })
    }

    pub fn is_enabled(&self) -> bool {
        self.target.is_some()
    }

    /// Returns whether scaling in, scaling out and scheduled scaling are suspended.
    pub fn suspended(&self) -> [bool; 3] {
        // Without a state, nothing is suspended.
        let state = self.target.as_ref().and_then(|target| target.suspended_state).unwrap_or_default();
        [
            state.dynamic_scaling_in_suspended(),
            state.dynamic_scaling_out_suspended(),
            state.scheduled_scaling_suspended(),
        ]
    }

    /// Sets what [`Self::suspended`] returns, if the service has auto scaling.
    pub async fn suspend(self, session: &Session, wanted: [bool; 3]) -> Result<(), Failure> {
        let Some(target) = self.target else { return Ok(()) };
        let [scaling_in, scaling_out, scheduled] = wanted;
        let request = pb::RegisterScalableTargetRequest {
            service_namespace: target.service_namespace,
            resource_id: target.resource_id,
            scalable_dimension: target.scalable_dimension,
            suspended_state: Some(pb::SuspendedState {
                dynamic_scaling_in_suspended: Some(scaling_in),
                dynamic_scaling_out_suspended: Some(scaling_out),
                scheduled_scaling_suspended: Some(scheduled),
            }),
            ..Default::default()
        };
        session.client.call(request).await.map(drop)
    }

    /// Returns whether the current auto scaling matches `wanted`. A file without `scaling` always matches, because auto
    /// scaling may have been set up manually.
    pub fn matches(&self, wanted: Option<Scaling>) -> bool {
        let Some(wanted) = wanted else { return true };
        let bounds = self.target.as_ref().map(|target| (target.min_capacity(), target.max_capacity()));
        bounds == Some((wanted.min, wanted.max))
            && policies(wanted).iter().all(|(name, value)| self.value(name) == *value)
    }

    /// Removes the scaling policies that are not in the file, or the whole scalable target if the file has no
    /// `scaling`.
    pub async fn reduce_to(&mut self, session: &Session, wanted: Option<Scaling>) -> Result<(), Failure> {
        let Some(pb::ScalableTarget { service_namespace, resource_id, scalable_dimension, .. }) =
            self.target.clone()
        else {
            return Ok(());
        };

        let Some(wanted) = wanted else {
            let request =
                pb::DeregisterScalableTargetRequest { service_namespace, resource_id, scalable_dimension };
            session.client.call(request).await?;
            self.target = None;
            return Ok(());
        };

        let mut request = pb::DeleteScalingPolicyRequest {
            policy_name: None,
            service_namespace,
            resource_id,
            scalable_dimension,
        };
        for (name, value) in policies(wanted) {
            if value.is_none() && self.value(name).is_some() {
                request.policy_name = Some(name.to_owned());
                session.client.call(request.clone()).await?;
            }
        }
        Ok(())
    }

    fn value(&self, name: &str) -> Option<f64> {
        let policy = self.policies.iter().find(|policy| policy.policy_name() == name)?;
        policy.target_tracking_scaling_policy_configuration.as_ref()?.target_value
    }
}

fn policies(scaling: Scaling) -> [(&'static str, Option<f64>); 3] {
    [("cpu", scaling.cpu), ("memory", scaling.memory), ("requests", scaling.requests)]
}
