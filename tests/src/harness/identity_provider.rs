//! An OpenID Connect provider for a single test. `tests/oidc/provider.mjs` describes its users and settings.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;

use anyhow::{Context as _, Result};
use berth_process::tls::CertificateAuthority;
use reqwest::StatusCode;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::daemon::Namespaces;
use super::wait::try_until;
use super::{log_scan, oci, port};

pub const CLIENT_ID: &str = "berth";
pub const CLIENT_SECRET: &str = "secret-of-the-test-client";

const STARTS_WITHIN: Duration = Duration::from_secs(90);

/// A running provider. It is killed when dropped.
#[derive(Debug)]
pub struct IdentityProvider {
    child: Child,
    dir: TempDir,
    issuer: String,
    control_url: String,
}

// === impl IdentityProvider ===

impl IdentityProvider {
    /// Starts a provider on `ip`, an address of this machine. `modules` comes from `require_identity_provider`.
    pub async fn start(modules: &Path, ip: Ipv4Addr) -> Result<Self> {
        let (dir, port, control) = (tempfile::tempdir()?, port::reserve()?, port::reserve()?);
        let authority = CertificateAuthority::generate("Test identity provider")?;
        let certificate = authority.issue(&[ip.to_string()])?;
        let files = [
            ("ca.pem", authority.certificate_pem.as_str()),
            ("cert.pem", certificate.certificate_pem.as_str()),
            ("key.pem", certificate.key_pem.as_str()),
            ("secret", CLIENT_SECRET),
            ("provider.mjs", include_str!("../../oidc/provider.mjs")),
        ];
        for (name, text) in files {
            fs::write(dir.path().join(name), text)?;
        }
        let log = File::create(dir.path().join("log"))?;
        let mut command = Namespaces::Current.command();
        command.arg("node").arg(dir.path().join("provider.mjs")).args([modules, dir.path()]);
        command
            .args([ip.to_string(), port.to_string(), control.to_string()])
            .stdout(log.try_clone()?)
            .stderr(log);
        let child = command.spawn().with_context(|| format!("start {command:?}"))?;
        let (issuer, control_url) = (format!("https://{ip}:{port}"), format!("http://127.0.0.1:{control}"));
        let provider = Self { child, dir, issuer, control_url };
        let ready = try_until(STARTS_WITHIN, async || provider.control(json!({})).await).await;
        ready.with_context(|| log_scan::tail(&provider.dir.path().join("log"), 30))?;
        Ok(provider)
    }

    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    pub fn control_url(&self) -> &str {
        &self.control_url
    }

    /// Returns the path of the CA certificate, for the controllers' `--webhook-ca`.
    pub fn ca_file(&self) -> PathBuf {
        self.dir.path().join("ca.pem")
    }

    /// Returns the path of a file that holds [`CLIENT_SECRET`].
    pub fn secret_file(&self) -> PathBuf {
        self.dir.path().join("secret")
    }

    /// Replaces some of the provider's settings, and returns all of them.
    pub async fn control(&self, settings: Value) -> Result<Value> {
        let request = oci::http_client().post(&self.control_url).body(settings.to_string());
        Ok(serde_json::from_slice(&oci::expect(request, StatusCode::OK).await?.bytes().await?)?)
    }
}

impl Drop for IdentityProvider {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
