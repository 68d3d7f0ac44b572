//! Read-only queries on the state of Certificate Manager.

use crate::acm::Certificate;
use crate::state::{Installation, State};

// === impl Installation ===

impl Installation {
    /// Returns the private CA, or `None` if it does not exist yet. The CA is created when it has to issue its first
    /// certificate.
    pub fn private_ca(&self) -> Option<&super::PrivateCa> {
        self.private_ca.as_ref()
    }
}

// === impl State ===

impl State {
    /// Returns all certificates, ordered by id.
    pub fn certificates(&self) -> impl Iterator<Item = &Certificate> {
        self.certificates.values().map(AsRef::as_ref)
    }

    /// Returns the certificate with this ARN.
    pub fn certificate(&self, arn: &str) -> Option<&Certificate> {
        let id = arn.rsplit('/').next()?;
        let found = self.certificates.get(id).map(AsRef::as_ref);
        found.filter(|found| super::arn(&found.id, &self.scope) == arn)
    }

    /// Returns the load balancers that have a listener using the certificate with this ARN.
    pub fn certificate_users<'a>(
        &'a self,
        arn: &'a str,
    ) -> impl Iterator<Item = &'a crate::elbv2::LoadBalancer> {
        let has = move |balancer: &&crate::elbv2::LoadBalancer| {
            balancer.listeners.iter().flat_map(crate::elbv2::Listener::certificates).any(|named| named == arn)
        };
        self.elb.balancers().filter(has)
    }
}
