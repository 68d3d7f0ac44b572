//! A release on a web server at a site's gateway, and a new user who has nothing else of Berth.
//!
//! The release is made of the binaries under test. `BERTH_RELEASE_DIR` names a folder of `make release` instead, which
//! must have been built for [`URL`]. The server also has the paths and redirects of GitHub Releases, below [`GITHUB`].

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::process::Child;

use super::command::{output, run};
use super::site::{CLIENT, Site};
use super::software::{POSTGRES, REDIS, SHOP};
use super::wait::try_until;
use super::{package, require_go_program, require_named};

/// Where the machines find the release.
pub const URL: &str = "http://10.0.0.1:8080";
/// Where the machines find the same release as GitHub would serve it.
pub const GITHUB: &str = "http://10.0.0.1:8080/example/berth/releases";
/// The images that [`Release::prepare_shop`] needs.
pub const SHOP_IMAGES: [&str; 3] = [POSTGRES, REDIS, SHOP];

const START_DEADLINE: Duration = Duration::from_secs(120);
const DEPLOY_SHOP: &str = r#"export BERTH_ACME_DIRECTORY=https://10.0.0.1:14000/dir BERTH_ACME_RESOLVER=10.0.0.1:53
BERTH_ACME_CA_FILE=/srv/acme/ca.pem berth acme enable --email you@example.com
cp -r /mnt/deploy/examples/shop .; cd shop
for name in postgres redis shop; do
    image=$(berth image push --archive /srv/berth-$name:1.tar $name:1)
    sed -i "s|berth-$name:1|$image|" compose.yaml
done
echo 'services: {web: {ports: !reset [], expose: [8000], x-berth: {domain: shop.example.com}}}' >compose.override.yaml
DB_PASSWORD=secret berth compose up --detach --wait
curl --silent --show-error --fail --cacert /srv/acme/root.pem --resolve shop.example.com:443:10.0.0.12 \
    --request PUT https://shop.example.com/orders/1"#;

#[derive(Debug)]
pub struct Release<'a> {
    /// What the web server publishes.
    pub folder: PathBuf,
    site: &'a Site,
    /// Stands in for the build settings of `make release`, which the binaries under test lack.
    settings: String,
    servers: Vec<Child>,
}

// === impl Release ===

impl<'a> Release<'a> {
    pub async fn publish(site: &'a Site) -> Result<Self> {
        let (folder, key) = (site.shared().join("publish"), site.shared().join("release-key"));
        let mut settings = String::new();
        if let Some(built) = std::env::var_os("BERTH_RELEASE_DIR") {
            output(Command::new("cp").arg("-r").arg(built).arg(&folder))?;
        } else {
            output(Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(&key))?;
            let mut release = package::script("release.sh", &site.shared())?;
            release.env_remove("BERTH_RELEASE_KEY").env("BERTH_SIGNING_KEY", &key);
            output(release.env("BERTH_RELEASE_URL", URL))?;
            settings = format!("BERTH_RELEASE_URL={URL} BERTH_RELEASE_KEY=$(cat /srv/release-key.pub)");
        }
        let mut server = site.on_gateway("python3")?;
        server.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/src/harness/release_server.py"));
        server.arg(&folder).args(["10.0.0.1", "8080", "10.0.0.1"]);
        let servers = vec![server.stderr(Stdio::null()).stdout(Stdio::null()).spawn()?];
        site.run(CLIENT, "install -D -m 600 ssh_config .ssh/config")?;
        try_until(START_DEADLINE, async || site.run(CLIENT, &format!("curl -fsS {URL}/install.sh"))).await?;
        Ok(Self { folder, site, settings, servers })
    }

    pub fn install_cli(&self) -> Result<String> {
        self.site.run(CLIENT, &format!("curl -fsSL {URL}/install.sh | sh"))
    }

    /// Runs a line on the client, where `berth` is the program of [`Release::install_cli`].
    pub fn run(&self, line: &str) -> Result<String> {
        self.site.run(CLIENT, &format!("export PATH=~/.local/bin:/usr/bin {}\n{line}", self.settings))
    }

    /// Sets up what a user has before: the images, a DNS record and an ACME server. `false` means that the test is
    /// skipped.
    pub async fn prepare_shop(&mut self) -> Result<bool> {
        let (Some(pebble), Some(named)) = (require_go_program("pebble"), require_named()) else {
            return Ok(false);
        };
        let mut acme = self.site.on_gateway(concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/pebble/serve.sh"))?;
        acme.arg(self.site.shared().join("acme")).args(["10.0.0.1", "10.0.0.11"]);
        self.servers.push(acme.envs([("PEBBLE", pebble), ("NAMED", named)]).spawn().context("start Pebble")?);
        for image in SHOP_IMAGES {
            let archive = self.site.shared().join(format!("{image}.tar"));
            run(&format!("docker save --output {} {image}", archive.display()))?;
            run(&format!("chmod 644 {}", archive.display()))?;
        }
        try_until(START_DEADLINE, async || self.run("test -e /srv/acme/env")).await.map(|_| true)
    }

    /// Pushes the shop's images, deploys it with a domain, and places an order over HTTPS.
    pub fn deploy_shop(&self) -> Result<String> {
        self.run(DEPLOY_SHOP)
    }
}
