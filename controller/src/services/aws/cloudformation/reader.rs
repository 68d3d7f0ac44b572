//! Masks what a caller could not read other than through a stack: values of Parameter Store, and outputs that are made from
//! those or from secrets.

use std::any::Any;

use berth_proto::cloudformation::v1 as pb;
use berth_proto::ssm::v1::{GetParameterRequest, GetParametersRequest};
use berth_stack::blueprint::Inputs;
use berth_types::cloudformation::{Output, Stack};
use berth_types::core::mask::MASKED;
use tonic::Request;

use super::data_key::DataKey;
use super::secrets;
use crate::api::authorization::probe::Probe;

/// The caller of an operation that describes stacks.
pub(super) struct Reader(Option<Probe>);

// === impl Reader ===

impl Reader {
    pub(super) fn of<Q>(request: &Request<Q>) -> Self {
        Self(request.extensions().get::<Probe>().cloned())
    }

    /// Whether the caller may read the template of a stack or change set, and therefore the values that come from it.
    pub(super) fn may_read_template(&self, stack: &str, change_set: &str) -> bool {
        let request = pb::GetTemplateRequest {
            stack_name: Some(stack.to_owned()),
            change_set_name: Some(change_set.to_owned()),
        };
        self.allows("/berth.cloudformation.v1.Stacks/GetTemplate", &request)
    }

    pub(super) fn mask_parameters(&self, parameters: &mut [pb::Parameter]) {
        for parameter in parameters.iter_mut().filter(|it| it.resolved_value.is_some()) {
            let one = GetParameterRequest { name: parameter.parameter_value.clone(), with_decryption: None };
            let several = GetParametersRequest { names: vec![one.name().to_owned()], with_decryption: None };
            if !self.allows("/berth.ssm.v1.Parameters/GetParameter", &one)
                && !self.allows("/berth.ssm.v1.Parameters/GetParameters", &several)
            {
                parameter.resolved_value = Some(MASKED.to_owned());
            }
        }
    }

    /// Returns the outputs of a stack as the caller may see them.
    pub(super) fn outputs(&self, stack: &Stack, key: Option<&DataKey>) -> Vec<Output> {
        let mut outputs = stack.outputs.to_vec();
        if outputs.is_empty() || self.may_deploy(stack) {
            return outputs;
        }
        let inputs: Inputs = stack
            .definition
            .as_ref()
            .zip(key)
            .and_then(|(it, key)| key.open(&it.inputs).ok())
            .unwrap_or_default();
        // A secret can also arrive through a resource, and a stack of an earlier version has no list of private outputs.
        let hidden = secrets::of(inputs.arguments.values());
        for output in &mut outputs {
            let is_stored = inputs.arguments.values().any(|it| it.resolved.as_ref() == Some(&output.value));
            if is_stored || inputs.private_outputs.contains(&output.key) || hidden.are_in(&output.value) {
                MASKED.clone_into(&mut output.value);
            }
        }
        outputs
    }

    /// Whoever deploys a stack needs its outputs, and that includes the principal of a parent stack.
    fn may_deploy(&self, stack: &Stack) -> bool {
        let stack_name = Some(stack.name.clone());
        let create = pb::CreateStackRequest { stack_name: stack_name.clone(), ..Default::default() };
        self.may_read_template(&stack.id, "")
            || self.allows("/berth.cloudformation.v1.Stacks/CreateStack", &create)
            || self.allows(
                "/berth.cloudformation.v1.Stacks/UpdateStack",
                &pb::UpdateStackRequest { stack_name, ..Default::default() },
            )
    }

    fn allows(&self, path: &str, request: &dyn Any) -> bool {
        self.0.as_ref().is_some_and(|probe| probe.allows(path, request))
    }
}
