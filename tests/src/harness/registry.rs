//! A Docker image registry for a single test. It listens on loopback, where Docker accepts a registry without TLS.

use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result};
use tempfile::TempDir;

use super::daemon::Namespaces;
use super::engine::Engine;
use super::http;
use super::wait::try_until;

const STARTS_WITHIN: Duration = Duration::from_secs(20);

/// The login of a private test registry: the user name, the password, and the password's bcrypt hash.
const LOGIN: (&str, &str, &str) =
    ("puller", "let-me-pull", "$2b$04$U0pwqv5gMpnCo43a4ERSiuat.O1h2HrSvMmKVlyvrT4AMM3Vmdo3G");

/// An image registry process on loopback. Dropping it stops the process, and removes its images from the machine's
/// Docker daemon.
#[derive(Debug)]
pub struct Registry {
    process: Child,
    address: String,
    requires_login: bool,
    dir: TempDir,
}

// === impl Registry ===

impl Registry {
    /// Starts the registry binary `program` without authentication, and waits until it responds.
    pub async fn start(program: &Path) -> Result<Self> {
        Self::start_with_auth(program, false).await
    }

    /// Like [`Self::start`], but the registry requires the credentials from [`Self::login`].
    pub async fn start_private(program: &Path) -> Result<Self> {
        Self::start_with_auth(program, true).await
    }

    async fn start_with_auth(program: &Path, requires_login: bool) -> Result<Self> {
        let dir = tempfile::tempdir().context("make a folder for images")?;
        let address = super::client::localhost(super::port::reserve()?);
        let mut config = format!(
            "version: 0.1\nstorage: {{filesystem: {{rootdirectory: {}}}, delete: {{enabled: true}}}}\nhttp: {{addr: \"{address}\"}}\n",
            dir.path().join("images").display()
        );
        if requires_login {
            let logins = dir.path().join("logins");
            std::fs::write(&logins, format!("{}:{}\n", LOGIN.0, LOGIN.2)).context("write who may log in")?;
            config += &format!("auth: {{htpasswd: {{realm: test, path: {}}}}}\n", logins.display());
        }
        let file = dir.path().join("config.yml");
        std::fs::write(&file, config).context("write the configuration of the registry")?;
        let process = Namespaces::Current
            .command()
            .arg(program)
            .arg("serve")
            .arg(&file)
            .stdout(std::fs::File::create(dir.path().join("requests")).context("create the access log")?)
            .stderr(Stdio::null())
            .spawn()
            .with_context(|| format!("start {}", program.display()))?;
        let registry = Self { process, address: address.to_string(), requires_login, dir };
        try_until(STARTS_WITHIN, async || match http::get(address, "/v2/").await {
            Err(error) if requires_login && error.to_string().contains("401") => Ok(()),
            answer => answer.map(drop),
        })
        .await?;
        Ok(registry)
    }

    /// Returns the user name and password that a private registry requires.
    #[must_use]
    pub fn login() -> (&'static str, &'static str) {
        (LOGIN.0, LOGIN.1)
    }

    /// Returns the full reference of the image `name` in this registry.
    #[must_use]
    pub fn reference(&self, name: &str) -> String {
        format!("{}/{name}", self.address)
    }

    /// Pushes Docker's local `image` to the registry as `name`. Afterwards removes the local tag that was created for
    /// the push.
    pub fn push(&self, engine: &Engine, image: &str, name: &str) -> Result<()> {
        let reference = self.reference(name);
        engine.docker(&["tag", image, &reference])?;
        // Use a separate Docker client configuration, so that the login is not stored in the user's own.
        let config = self.dir.path().join("client");
        let config = config.to_str().context("a folder with a name in UTF-8")?;
        if self.requires_login {
            let login = ["--username", LOGIN.0, "--password", LOGIN.1, self.address.as_str()];
            engine.docker(&[&["--config", config, "login"], login.as_slice()].concat())?;
        }
        engine.docker(&["--config", config, "push", "--quiet", &reference])?;
        engine.docker(&["rmi", &reference]).map(drop)
    }

    /// Gives the password to another user, as if the token of the earlier one had been revoked and a new one issued.
    pub fn set_user(&self, user: &str) -> Result<()> {
        Ok(std::fs::write(self.dir.path().join("logins"), format!("{user}:{}\n", LOGIN.2))?)
    }

    /// Sends a request to the registry's API, and returns the body of the response. `flags` are those of curl.
    pub fn request(&self, path: &str, flags: &[&str]) -> Result<String> {
        let mut curl = Namespaces::Current.command();
        curl.args(["curl", "--silent", "--show-error", "--fail", "--noproxy", "*"]).args(flags);
        let output = curl.arg(format!("http://{}/v2/{path}", self.address)).output()?;
        anyhow::ensure!(output.status.success(), "{path}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Returns the lines of the access log.
    pub fn requests(&self) -> Result<Vec<String>> {
        Ok(std::fs::read_to_string(self.dir.path().join("requests"))?.lines().map(str::to_owned).collect())
    }

    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Kills the registry. Docker daemons retain the images that they have pulled from it.
    pub fn stop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        self.stop();
        let engine = Engine::local();
        let format = "{{.Repository}}:{{.Tag}} {{.Repository}}@{{.Digest}}";
        let filter = format!("reference={}/*", self.address);
        let names = engine.docker(&["images", "--digests", "--format", format, "--filter", &filter]);
        for name in names.unwrap_or_default().split_whitespace().filter(|name| !name.contains("<none>")) {
            // A tag and a digest are both references to the same image. Removing the last reference deletes the image.
            let _ = engine.docker(&["rmi", name]);
        }
    }
}
