//! The conditions of what expires: certificates, access keys and the grace period after an upgrade.

use std::time::Duration;

use berth_state::condition::view::span;
use berth_state::state::State;
use berth_types::acm::{self, Certificate};
use berth_types::condition::{Kind, Resource};
use berth_types::core::time::Timestamp;
use berth_types::iam::access_key::KeyStatus;

use super::{DAY, Judge};
use crate::ecs::domain::render::{is_routed, unrouted_path};

/// A certificate or key is reported this long before it expires, or once a quarter of its lifetime is left if that is
/// later. Berth renews at a third, so a renewal that works causes no warning.
const WARNING: Duration = Duration::from_hours(30 * 24);

/// From then on, or with a twelfth of its lifetime left, a certificate that is in use counts as failed.
const URGENT: Duration = Duration::from_hours(7 * 24);

const GRACE_PERIOD: &str =
    "Workloads from before the upgrade keep the earlier access rules until their next deployment";

/// The cure for a user's key, because the usual cure would make an administrator's key.
const REPLACE_USERS_KEY: &str =
    "replace it with a key that has the same permissions, and run `berth key delete KEY`";

impl Judge<'_> {
    pub(super) fn certificates(&mut self) {
        let (whole, observed, mut all, mut good) = (self.whole, self.observed, 0, 0);
        for region in whole.every_region() {
            if self.sees("certificates", region, &Resource::Certificates) {
                for certificate in region.certificates() {
                    (all, good) = (all + 1, good + usize::from(self.certificate(region, certificate)));
                }
            }
            for domain in region.gateways().domains() {
                let cause = match unrouted_path(domain, region) {
                    _ if !is_routed(domain, region) => format!(
                        "domain {} does not reach its service, which has left its gateway",
                        domain.name
                    ),
                    Some(problem) => format!("domain {}: {problem}", domain.name),
                    None => continue,
                };
                self.warn(
                    Kind::DomainUnrouted,
                    region,
                    &domain.name,
                    Resource::Service(domain.service.clone()),
                    &cause,
                )
                .with("NAME", &domain.name)
                .with("SERVICE", domain.service.name.as_str());
            }
        }
        let before = self.found.conditions.len();
        observed.authorities.iter().for_each(|(name, end)| self.file(name, name, *end));
        let valid = if self.found.conditions.len() == before { ", and the CA is valid" } else { "" };
        self.summarize("certificates", &format!("{good} of {all} in order{valid}"));
        for controller in &observed.controllers {
            let files = observed
                .inspections
                .get(&controller.controller_id)
                .into_iter()
                .flat_map(|it| &it.certificate_files);
            if let Some((path, seconds)) = files.min_by_key(|(_, seconds)| **seconds) {
                let name = format!("the certificate in {path} of controller {}", controller.address);
                self.file(&controller.address, &name, Timestamp::from_unix_ms(seconds.saturating_mul(1_000)));
            }
        }
    }

    /// Returns whether the certificate is in order. One that no listener uses causes only a warning.
    fn certificate(&mut self, region: &State, certificate: &Certificate) -> bool {
        let time = |time: &Option<_>| time.as_ref().map(Timestamp::from_message).unwrap_or_default();
        let (end, now) = (time(&certificate.spec.not_after), self.now);
        let (left, lifetime) = (end.since(now), end.since(time(&certificate.spec.not_before)));
        let reason = match certificate.failure() {
            Some(failure) => failure.reason.as_str(),
            None if certificate.is_held_back(now) => {
                "it was due for renewal when it arrived, so the controllers' clock is probably ahead"
            }
            None => "",
        };
        let is_imported = certificate.request.is_none();
        // After a long time without power, Berth renews a certificate within a minute.
        let soon = if is_imported || !reason.is_empty() { Duration::ZERO } else { Kind::Certificate.delay() };
        let (is_urgent, delay, problem) = match certificate.is_issued() {
            false if reason.is_empty() && !certificate.has_timed_out(now) => {
                (false, DAY, "is not issued yet".to_owned())
            }
            false => (true, Kind::Certificate.delay(), "could not be issued".to_owned()),
            true if left < WARNING.min(lifetime / 4) => (left < URGENT.min(lifetime / 12), soon, ends(left)),
            true if !reason.is_empty() => (false, DAY / 4, "cannot be renewed".to_owned()),
            true => return true,
        };
        let (domain, colon) = (certificate.spec.domain_name(), if reason.is_empty() { "" } else { ": " });
        let is_used = region.certificate_users(&acm::arn(&certificate.id, region.scope())).next().is_some();
        let has_issuer =
            certificate.is_private() || self.whole.acme(self.observed.acme_directory.as_deref()).enabled;
        let (subject, cause) = (
            format!("{domain}/{:.8}", certificate.id),
            format!("the certificate of {domain} {problem}{colon}{reason}"),
        );
        let condition = self.warn(Kind::Certificate, region, &subject, Resource::Certificates, &cause);
        condition
            .fails_if(is_used && is_urgent)
            .worse_if(is_used && certificate.has_expired(now))
            .after(delay);
        if is_imported {
            condition
                .cured_by("import a new one into ACM as ARN, or delete it")
                .with("ARN", &acm::arn(&certificate.id, region.scope()));
        } else if !has_issuer {
            condition.cured_by("run `berth acme enable`");
        } else if let Some(owner) = region.gateways().domains().find(|it| it.name == domain) {
            condition
                .cured_by("correct the cause, and Berth orders it again within a day, or at once if you add the domain again; `berth domain list --cluster CLUSTER` shows the DNS records")
                .with("CLUSTER", owner.service.cluster.as_str());
        }
        false
    }

    fn file(&mut self, subject: &str, name: &str, end: Timestamp) {
        let left = end.since(self.now);
        if left < WARNING {
            let cause = format!("{name} {}", ends(left));
            let condition =
                self.warn(Kind::CertificateFile, self.whole, subject, Resource::Controllers, &cause);
            if name == super::INSTALLATION_CA {
                condition.cured_by("rotate the keys; `berth rotate status` shows the next step");
            }
            condition.fails_if(left.is_zero()).worse_if(left < URGENT);
        }
    }

    pub(super) fn access(&mut self) {
        let whole = self.whole;
        let mode = crate::access::describe(whole);
        let warnings =
            mode.upgrade_warnings.iter().chain(&self.observed.upgrade_warnings).chain(&mode.policy_warnings);
        for text in mode.grace_period.then_some(GRACE_PERIOD).into_iter().chain(warnings.map(String::as_str))
        {
            // Only its text identifies a warning.
            let hash = text.bytes().fold(0_u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
            self.warn(Kind::AccessRules, whole, &format!("{hash:08x}"), Resource::Installation, text);
        }
        // A key for a few days, or one that nobody uses, is meant to expire.
        for key in whole.access_keys().filter(|key| key.status == KeyStatus::Active) {
            let Some((end, used_at)) = key.expires_at.zip(key.last_used_at) else { continue };
            let (left, lifetime) = (end.since(self.now), end.since(key.created_at));
            if lifetime > URGENT && left < WARNING.min(lifetime / 4) && self.now.since(used_at) < WARNING * 2
            {
                let owner = key.user.as_ref().unwrap_or(&key.description);
                let cause = format!("access key {} ({owner}) {}", key.id, ends(left));
                self.warn(Kind::AccessKeyExpiry, whole, &key.id, Resource::Installation, &cause)
                    .worse_if(left < DAY)
                    .cured_by(if key.user.is_some() {
                        REPLACE_USERS_KEY
                    } else {
                        Kind::AccessKeyExpiry.cure()
                    })
                    .with("ROLE", "admin")
                    .with("KEY", &key.id);
            }
        }
    }
}

fn ends(left: Duration) -> String {
    if left.is_zero() { "has expired".to_owned() } else { format!("expires in {}", span(left)) }
}
