//! One generation of the ACME settings, with its secrets decrypted. An order keeps the generation that it began with.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use berth_proto::admin::v1::AcmeSettings;
use berth_state::state::View;
use berth_types::acm::settings::SEAL_CONTEXT;
use berth_types::core::id::Generation;
use domain::tsig;
use instant_acme::ExternalAccountKey;

use super::account::Accounts;
use super::{AcmeIssuer, Error};
use crate::web;

/// The ACME server, and what is needed to order from it.
pub(super) struct Server {
    pub(super) settings: AcmeSettings,
    pub(super) generation: Generation,
    pub(super) binding: Option<Arc<ExternalAccountKey>>,
    pub(super) tsig: Option<tsig::Key>,
    pub(super) web: web::Client,
    pub(super) accounts: Accounts,
}

/// Decodes a secret key in either alphabet of base64.
pub(crate) fn decode_key(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).or_else(|_| STANDARD.decode(text)).ok()
}

// === impl AcmeIssuer ===

impl AcmeIssuer {
    pub(super) fn acme(&self, view: &View) -> AcmeSettings {
        view.acme(self.job.acme.as_ref().map(|flags| flags.directory.as_str()))
    }

    pub(super) fn server(&self) -> Result<Arc<Server>, Error> {
        let mut cached = self.server.lock();
        let view = self.job.feed.view();
        let stored = view.stored_acme().cloned().unwrap_or_default();
        if let Some(known) = cached.as_ref().filter(|known| known.generation == stored.generation) {
            return Ok(Arc::clone(known));
        }
        let settings = self.acme(&view);
        let unseal = |sealed: &[u8]| decode_key(&self.key().unseal_stored(SEAL_CONTEXT, sealed)?);
        let flags = self.job.acme.as_ref().filter(|flags| flags.directory == settings.directory);
        let binding = unseal(&stored.sealed_eab_key)
            .map(|key| Arc::new(ExternalAccountKey::new(settings.eab_key_id.clone(), &key)))
            .or_else(|| flags?.binding.clone());
        let tsig = unseal(&stored.sealed_tsig_secret).and_then(|secret| {
            berth_driver::dns::key(&settings.tsig_algorithm, &settings.tsig_key_name, &secret)
        });
        let web = match settings.ca_pem.as_str() {
            "" => self.job.web.clone(),
            pem => self.job.web.trusting(pem).map_err(Error::Trust)?,
        };
        let server =
            Server { settings, generation: stored.generation, binding, tsig, web, accounts: Accounts::new() };
        Ok(Arc::clone(cached.insert(Arc::new(server))))
    }
}
