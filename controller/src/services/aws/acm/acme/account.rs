//! The ACME account. Its private key is encrypted and stored with every certificate that the account ordered.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use instant_acme::{Account, ExternalAccountKey, Key, NewAccount};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use serde_json::Value;
use tokio::sync::OnceCell;

use super::client::Client;
use super::{AcmeIssuer, At, Error, decode_key, is_problem};

/// The associated data with which the private key of the ACME account is encrypted.
const ACCOUNT: &str = berth_types::acm::ACCOUNT_SEAL_CONTEXT;

/// The ACME account key that this leader uses, as PKCS #8. It is initialised only once, so that concurrent certificate
/// orders do not each register an account.
pub(super) type Accounts = OnceCell<Vec<u8>>;

/// The file of `--acme-eab-file` cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot use --acme-eab-file {path}: {reason}")]
pub struct BindingError {
    path: PathBuf,
    reason: String,
}

/// Reads the credentials for external account binding. Source: RFC 8555, section 7.3.4.
pub fn read_binding(path: &Path) -> Result<Arc<ExternalAccountKey>, BindingError> {
    let invalid = |reason: &str| BindingError { path: path.to_owned(), reason: reason.to_owned() };
    let bytes = std::fs::read(path).map_err(|error| invalid(&error.to_string()))?;
    let file: Value = serde_json::from_slice(&bytes).map_err(|error| invalid(&error.to_string()))?;
    let member = |name: &str| {
        let text = file[name].as_str().filter(|text| !text.is_empty());
        text.ok_or_else(|| invalid(&format!("{name} is missing")))
    };
    let (id, key) = (member("keyId")?, member("hmacKey")?);
    let key = decode_key(key).ok_or_else(|| invalid("hmacKey is not base64url"))?;
    Ok(Arc::new(ExternalAccountKey::new(id.to_owned(), &key)))
}

// === impl AcmeIssuer ===

impl AcmeIssuer {
    /// Returns the ACME account that other certificates were ordered with, or a new one, and stores its key in the
    /// certificate.
    pub(super) async fn account(&self, at: &At, client: &Client) -> Result<Account, Error> {
        let key = client.server.accounts.get_or_try_init(|| self.account_key(client)).await?;
        let encoded = STANDARD.encode(key);
        let sealed = self.key().seal(ACCOUNT, &encoded, self.entropy());
        self.change(at, |certificate, _| {
            let request = certificate.request.get_or_insert_default();
            if self.unseal(&request.sealed_account).as_ref() != Some(key) {
                request.sealed_account.clone_from(&sealed);
            }
        })
        .await?;
        let account = self.log_in(key, client).await?;
        if let Some(contact) = contact(client) {
            account.update_contacts(&[contact.as_str()]).await?;
        }
        Ok(account)
    }

    async fn account_key(&self, client: &Client) -> Result<Vec<u8>, instant_acme::Error> {
        let mut stored = self.stored_keys();
        let Some(binding) = &client.server.binding else {
            let generate = || Ok(Key::generate_pkcs8()?.1.secret_pkcs8_der().to_vec());
            return stored.pop_first().map_or_else(generate, Ok);
        };
        // A stored account key may be from another ACME server, or from before external account binding was configured.
        for key in stored {
            match self.log_in(&key, client).await {
                Err(error)
                    if is_problem(&error, "accountDoesNotExist")
                        || is_problem(&error, "externalAccountRequired") => {}
                result => return result.map(|_| key),
            }
        }
        let contact = contact(client);
        let contact = contact.as_deref();
        let new = NewAccount {
            contact: contact.as_slice(),
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let builder = Account::builder_with_http(Box::new(client.clone()));
        let (_, credentials) =
            builder.create(&new, client.server.settings.directory.clone(), Some(binding)).await?;
        Ok(credentials.private_key().secret_pkcs8_der().to_vec())
    }

    /// Finds the account of a key. Without external account binding, the server creates it if necessary.
    async fn log_in(&self, key: &[u8], client: &Client) -> Result<Account, instant_acme::Error> {
        let der = PrivatePkcs8KeyDer::from(key.to_vec());
        let key = (Key::from_pkcs8_der(der.clone_key())?, PrivateKeyDer::Pkcs8(der));
        let builder = Account::builder_with_http(Box::new(client.clone()));
        let directory = client.server.settings.directory.clone();
        let (account, _) = match client.server.binding {
            Some(_) => builder.from_key(key, directory).await?,
            None => builder.create_from_key(key, directory).await?,
        };
        Ok(account)
    }

    fn stored_keys(&self) -> BTreeSet<Vec<u8>> {
        let view = self.job.feed.view();
        let certificates = view.every_region().flat_map(|region| region.certificates());
        certificates.filter_map(|one| self.unseal(&one.request.as_ref()?.sealed_account)).collect()
    }

    fn unseal(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        STANDARD.decode(self.key().unseal_stored(ACCOUNT, sealed)?).ok()
    }
}

fn contact(client: &Client) -> Option<String> {
    let email = &client.server.settings.email;
    (!email.is_empty()).then(|| format!("mailto:{email}"))
}
