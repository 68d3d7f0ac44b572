//! Shows tests what an operation's declaration requires.

use berth_state::state::View;
use berth_types::core::time::Timestamp;
use berth_types::iam::access_key::Role;
use berth_types::iam::policy::Context;

use super::needs::Rule;
use super::{Needs, Operations, context};
use crate::api::auth::Principal;

// === impl Operations ===

impl Operations {
    /// Returns the actions that policies must allow for an encoded request, each with its condition keys.
    pub(crate) fn inspect(&self, path: &str, encoded: &[u8], deployment: &View) -> Vec<(String, Context)> {
        let Some(operation) = self.get(path) else { return Vec::new() };
        let (view, principal) = (deployment.in_region(None), Principal::of_key("BK", Role::User));
        let mut needs = Needs::new(&operation.action, &view, deployment, &principal, None);
        let decoded = operation.decode(encoded);
        assert!(operation.declare(decoded.as_deref().unwrap_or(&()), &mut needs), "{path} cannot be decoded");
        let mut request = Context::default();
        context::set_request(&mut request, &needs, Timestamp::from_unix_ms(0));
        let list = needs.take().into_iter().filter(|need| !matches!(need.rule, Rule::Administrator(_)));
        list.map(|need| (need.action.clone(), context::of_need(&request, &need))).collect()
    }
}
