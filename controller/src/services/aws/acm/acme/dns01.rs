//! Publishes and removes the TXT records of DNS-01 challenges. Source: RFC 8555, section 8.4.
//!
//! Berth writes to one zone. A name elsewhere delegates its challenges there with a CNAME record, which is ACM's
//! validation record.

use std::io;
use std::time::Duration;

use berth_process::telemetry::chain;
use berth_types::acm::Request;
use berth_types::acm::settings::{challenge_name, delegated_name};
use tokio::time::{sleep, timeout};

use super::server::Server;
use super::{AcmeIssuer, Error};
use crate::limits::{ACME_DNS_PROGRAM_TIMEOUT, ACME_DNS_PROPAGATION_TIMEOUT};
use crate::services::aws::acm::dns;
use crate::services::aws::acm::dns::{Edit, Resolver, Rtype};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// One value of a TXT record.
#[derive(Clone)]
pub(super) struct Record {
    name: String,
    value: String,
}

// === impl AcmeIssuer ===

impl AcmeIssuer {
    /// Fails if a validation record is known to be absent. The ACME server may remember an earlier validation, but as
    /// on AWS, removing the record must stop renewals. This also spares the server's limit on failed validations.
    pub(super) async fn check_delegation(&self, request: &Request, server: &Server) -> Result<(), Error> {
        if server.settings.dns_zone.is_empty() {
            return Err(Error::NoZone);
        }
        let resolver = self.resolver(server).await;
        let names: Vec<&str> = request.delegated_names(&server.settings.dns_zone).collect();
        for name in names {
            let (from, to) = (challenge_name(name), self.delegate(name, server));
            if resolver.lookup(&from, Rtype::CNAME).await.is_ok_and(|found| !found.contains(&to)) {
                return Err(Error::NoRecord(from, to));
            }
        }
        Ok(())
    }

    /// Returns the record that answers the challenge for `name`.
    pub(super) async fn record(
        &self,
        request: &Request,
        name: &str,
        value: String,
        server: &Server,
    ) -> Record {
        let (direct, delegated) = (challenge_name(name), self.delegate(name, server));
        let must_delegate =
            request.delegated_names(&server.settings.dns_zone).any(|it| challenge_name(it) == direct);
        let is_delegated = must_delegate
            || self
                .resolver(server)
                .await
                .lookup(&direct, Rtype::CNAME)
                .await
                .is_ok_and(|it| it.contains(&delegated));
        Record { name: if is_delegated { delegated } else { direct }, value }
    }

    pub(super) async fn edit(&self, edit: Edit, record: &Record, server: &Server) -> Result<(), Error> {
        let (settings, parts) = (&server.settings, &self.job.handlers.shared().parts);
        if settings.dns_program.is_empty() {
            let result = match &server.tsig {
                Some(key) => dns::update(settings, key, (edit, &record.name, &record.value), parts).await,
                None => Err(io::Error::other("the TSIG key cannot be used")),
            };
            return result.map_err(|cause| Error::Update(settings.dns_server.clone(), cause));
        }
        // The arguments are those of lego's `exec` provider, so that programs for it work here.
        let verb = match edit {
            Edit::Add => "present",
            Edit::Remove => "cleanup",
        };
        let (program, name) = (parts.acme.dns_dir.join(&settings.dns_program), format!("{}.", record.name));
        let arguments = [verb, name.as_str(), record.value.as_str()];
        berth_driver::exec::run(&program, &arguments, ACME_DNS_PROGRAM_TIMEOUT).await.map_err(Error::Program)
    }

    /// Waits until the zone's own servers return the records. The ACME server may see what the controller cannot, so
    /// neither a timeout nor an unreachable server ends the order.
    pub(super) async fn until_visible(&self, records: &[Record], server: &Server) {
        let waiting = async {
            let resolver = self.resolver(server).await;
            for authority in resolver.authorities(&server.settings.dns_zone).await {
                for Record { name, value } in records {
                    loop {
                        let found = match authority.lookup(name, Rtype::TXT).await {
                            Ok(found) => found,
                            Err(_) => resolver.lookup(name, Rtype::TXT).await.unwrap_or_default(),
                        };
                        if found.contains(value) {
                            break;
                        }
                        sleep(POLL_INTERVAL).await;
                    }
                }
            }
        };
        if !records.is_empty() && timeout(ACME_DNS_PROPAGATION_TIMEOUT, Box::pin(waiting)).await.is_err() {
            tracing::info!(zone = server.settings.dns_zone, "not all name servers return the ACME challenge");
        }
    }

    /// Removes the records of an order that has ended. One that remains does no harm.
    pub(super) async fn clean_up(&self, records: &[Record], server: &Server) {
        for record in records {
            crate::background::progress();
            if let Err(error) = self.edit(Edit::Remove, record, server).await {
                tracing::info!(name = record.name, error = %chain(&error), "cannot remove an ACME challenge");
            }
        }
    }

    /// Returns the values of the user's records on which an order depends, or `None` if they are not known.
    pub(super) async fn probe(&self, request: &Request, server: &Server) -> Option<Vec<String>> {
        let zone = &server.settings.dns_zone;
        let (names, kind) = match request.uses_dns(zone) {
            true => (request.delegated_names(zone).map(challenge_name).collect(), Rtype::CNAME),
            false if request.is_for_domain => (request.names.clone(), Rtype::A),
            false => return None,
        };
        let (resolver, mut found) = (self.resolver(server).await, Vec::new());
        for name in names {
            found.extend(resolver.lookup(&name, kind).await.ok()?);
        }
        Some(found)
    }

    async fn resolver(&self, server: &Server) -> Resolver {
        Resolver::new(&server.settings, &self.job.handlers.shared().parts).await
    }

    fn delegate(&self, name: &str, server: &Server) -> String {
        delegated_name(name, &server.settings.dns_zone, self.job.feed.view().cluster_id())
    }
}
