//! Validates predictive scaling policies, for services and for Auto Scaling groups. Such a policy only adds capacity
//! earlier than the other policies would, so it is stored without effect.
//!
//! Source: Application Auto Scaling API, `PredictiveScalingPolicyConfiguration`.

use berth_proto::autoscaling::v1 as pb;
use berth_proto::rpc::Portable as _;
use berth_types::application_autoscaling::limits::PREDICTIVE_POLICY_BYTES;

pub(crate) const PREDICTIVE: &str = "PredictiveScaling";

/// Returns a message instead of an exception, because the two services have different ones.
pub(crate) fn check(given: &pb::PredictiveScalingPolicyConfiguration) -> Result<(), String> {
    if given.written().len() > PREDICTIVE_POLICY_BYTES {
        return Err(format!("A predictive scaling policy can have at most {PREDICTIVE_POLICY_BYTES} bytes."));
    }
    let has_target =
        |it: &pb::PredictiveScalingMetricSpecification| it.target_value.is_some_and(f64::is_finite);
    let problem = if given.metric_specifications.is_empty() {
        "MetricSpecifications is required."
    } else if !given.metric_specifications.iter().all(has_target) {
        "Each item of MetricSpecifications requires a TargetValue."
    } else if !matches!(given.mode(), "" | "ForecastOnly" | "ForecastAndScale") {
        "Mode must be ForecastOnly or ForecastAndScale."
    } else if !matches!(given.max_capacity_breach_behavior(), "" | "HonorMaxCapacity" | "IncreaseMaxCapacity")
    {
        "MaxCapacityBreachBehavior must be HonorMaxCapacity or IncreaseMaxCapacity."
    } else if !(0..=3_600).contains(&given.scheduling_buffer_time()) {
        "SchedulingBufferTime must be from 0 to 3600."
    } else if !(0..=100).contains(&given.max_capacity_buffer()) {
        "MaxCapacityBuffer must be from 0 to 100."
    } else {
        return Ok(());
    };
    Err(problem.to_owned())
}
