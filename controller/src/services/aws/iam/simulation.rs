//! The handlers for IAM policy simulation.

use berth_proto::iam::v1 as pb;
use berth_proto::iam::v1::simulations_server::Simulations;
use berth_validation::iam::simulation as validate;

use super::macros::reads;
use crate::api::handlers::Handlers;

impl Simulations for Handlers {
    reads! {
        simulate_principal_policy(SimulatePrincipalPolicyRequest) -> SimulatePolicyResponse =
            |request, view, admission| validate::principal(request, view, admission)?;
        simulate_custom_policy(SimulateCustomPolicyRequest) -> SimulatePolicyResponse =
            |request, view, admission| validate::custom(request, view, admission)?;
        get_context_keys_for_principal_policy(GetContextKeysForPrincipalPolicyRequest) -> GetContextKeysForPolicyResponse =
        |request, view| {
            let keys = validate::context_keys(Some(request.policy_source_arn()), &request.policy_input_list, view)?;
            pb::GetContextKeysForPolicyResponse { context_key_names: keys }
        };
        get_context_keys_for_custom_policy(GetContextKeysForCustomPolicyRequest) -> GetContextKeysForPolicyResponse =
        |request, view| {
            let keys = validate::context_keys(None, &request.policy_input_list, view)?;
            pb::GetContextKeysForPolicyResponse { context_key_names: keys }
        };
    }
}
