//! Read-only queries on the state of Certificate Manager.

use berth_proto::admin::v1::AcmeSettings;
use berth_types::acm::Certificate;
use berth_types::acm::settings::Settings;

use crate::state::{Installation, State};

// === impl Installation ===

impl Installation {
    /// Returns the stored ACME settings, or `None` if they were never changed.
    pub fn stored_acme(&self) -> Option<&Settings> {
        self.acme.as_deref()
    }

    /// Returns the ACME settings in effect. `flag` is the controller's `--acme-directory`.
    pub fn acme(&self, flag: Option<&str>) -> AcmeSettings {
        match (&self.acme, flag) {
            (Some(stored), _) => stored.spec.to_owned_message(),
            (None, Some(url)) => AcmeSettings {
                enabled: true,
                directory: url.to_owned(),
                from_flags: true,
                ..Default::default()
            },
            (None, None) => AcmeSettings::default(),
        }
    }

    /// Returns the private CA, or `None` if it does not exist yet. The CA is created when it has to issue its first
    /// certificate.
    pub fn private_ca(&self) -> Option<&berth_types::acm::PrivateCa> {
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
        found.filter(|found| berth_types::acm::arn(&found.id, &self.scope) == arn)
    }

    /// Returns whether a certificate was requested for a domain, and nothing uses it any more.
    pub fn is_abandoned(&self, certificate: &Certificate) -> bool {
        let arn = berth_types::acm::arn(&certificate.id, &self.scope);
        certificate.is_for_domain()
            && self.gateways.domains().all(|domain| domain.certificate != arn)
            && self.certificate_users(&arn).next().is_none()
    }

    /// Returns the load balancers that have a listener using the certificate with this ARN.
    pub fn certificate_users<'a>(
        &'a self,
        arn: &'a str,
    ) -> impl Iterator<Item = &'a berth_types::elbv2::LoadBalancer> {
        let has = move |balancer: &&berth_types::elbv2::LoadBalancer| {
            balancer
                .listeners
                .iter()
                .flat_map(berth_types::elbv2::Listener::certificates)
                .any(|named| named == arn)
        };
        self.elb.balancers().filter(has)
    }
}
