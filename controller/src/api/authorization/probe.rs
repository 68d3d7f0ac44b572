//! Lets a handler show more to a caller who has a further permission.

use std::any::Any;
use std::sync::Arc;

use berth_state::state::RegionView;
use berth_types::core::id::Region;

use super::{Call, Guard};

/// A request extension on every call that is subject to policies.
#[derive(Clone)]
pub(crate) struct Probe(Arc<Guard>);

// === impl Probe ===

impl Probe {
    pub(super) fn of(guard: &Arc<Guard>) -> Self {
        Self(Arc::clone(guard))
    }

    pub(crate) fn operations(&self) -> &'static super::Operations {
        self.0.authorizer.operations
    }

    /// Returns whether the caller may also send `request` to the method at `path`.
    pub(crate) fn allows(&self, path: &str, request: &dyn Any) -> bool {
        self.allows_in(self.0.region.as_ref(), path, request)
    }

    /// Like [`Self::allows`], for a resource as it was in `view`.
    pub(crate) fn allows_at(&self, view: &RegionView, path: &str, request: &dyn Any) -> bool {
        let call = Call { path, granted_by: None, ..self.0.call() };
        self.0.authorizer.decide(call, Some(view), request, &mut drop).is_ok()
    }

    pub(crate) fn principal(&self) -> &super::Principal {
        &self.0.principal
    }

    pub(crate) fn allows_in(&self, region: Option<&Region>, path: &str, request: &dyn Any) -> bool {
        let Guard { authorizer, principal, .. } = &*self.0;
        authorizer.probe(Call { principal, region, path, granted_by: None }, request).is_ok()
    }
}
