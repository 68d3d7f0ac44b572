//! Sets the environment variables that give a container its task endpoint, region and execution environment.

use super::{Context, HostContext, pair};
use crate::runtime::ContainerSpec;

pub(super) fn add(
    context: &Context<'_>,
    host_context: &HostContext<'_>,
    at: usize,
    container_spec: &mut ContainerSpec,
) {
    let desired = context.task.desired();
    let environment = &mut container_spec.definition.environment;
    if let Some(endpoint) = host_context.endpoint {
        for (name, value) in endpoint.environment(desired, at) {
            environment.retain(|pair| pair.name() != name);
            environment.push(pair(name, value));
        }
    }

    let mut defaults = vec![("AWS_EXECUTION_ENV", format!("AWS_ECS_{}", desired.launch_type()))];
    if let Some(region) = desired.arn.split(':').nth(3).filter(|region| !region.is_empty()) {
        defaults.extend(["AWS_REGION", "AWS_DEFAULT_REGION"].map(|name| (name, region.to_owned())));
    }
    for (name, value) in defaults {
        if !environment.iter().any(|pair| pair.name() == name) {
            environment.push(pair(name, value));
        }
    }
}
