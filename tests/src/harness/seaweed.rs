//! An S3-compatible store for a single test: SeaweedFS on loopback, with one bucket and one access key.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;

use anyhow::{Context as _, Result};
use reqwest::StatusCode;

use super::daemon::Namespaces;
use super::slot::Slot;
use super::wait::try_until;
use super::{log_scan, oci};

const STARTS_WITHIN: Duration = Duration::from_secs(90);
/// The name of the bucket.
pub const BUCKET: &str = "images";
/// The ID and the secret of the access key.
pub const KEY: (&str, &str) = ("BERTHTESTKEY", "secret-of-the-test-bucket");

/// The SeaweedFS servers, named by the prefix of their flags. Each has an HTTP port and a gRPC port.
const SERVERS: [&str; 4] = ["s3", "filer", "volume", "master"];

/// A SeaweedFS process on loopback. It is killed when dropped.
#[derive(Debug)]
pub struct Seaweed {
    child: Child,
    slot: Slot,
}

// === impl Seaweed ===

impl Seaweed {
    /// Starts the `weed` binary, without waiting until it is ready.
    pub fn spawn(program: &Path) -> Result<Self> {
        let slot = Slot::take()?;
        let dir = slot.dir();
        let credentials = serde_json::json!({ "accessKeyId": KEY.0, "secretAccessKey": KEY.1 });
        fs::write(dir.join("credentials.json"), credentials.to_string())?;
        let identities = serde_json::json!({ "identities": [{
            "name": "berth",
            "credentials": [{ "accessKey": KEY.0, "secretKey": KEY.1 }],
            "actions": ["Read", "Write", "List"],
        }] });
        fs::write(dir.join("identities.json"), identities.to_string())?;
        let log = File::create(dir.join("log"))?;
        let mut command = Namespaces::Current.command();
        command.arg(program).current_dir(dir).stdout(log.try_clone()?).stderr(log);
        command.args(["server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.peers=none"]);
        command.args(["-master.telemetry=false", "-master.volumeSizeLimitMB=256", "-volume.max=20"]);
        command.args(["-s3", "-s3.config=identities.json", "-s3.port.iceberg=0"]);
        command.args(["-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"]);
        for (index, server) in (0..).step_by(2).zip(SERVERS) {
            command.arg(format!("-{server}.port={}", slot.port(index)));
            command.arg(format!("-{server}.port.grpc={}", slot.port(index + 1)));
        }
        Ok(Self { child: command.spawn().with_context(|| format!("start {command:?}"))?, slot })
    }

    /// Waits until the bucket exists and can store objects. Returns the flags that make a controller use it as its blob
    /// store.
    pub async fn ready(&self) -> Result<Vec<String>> {
        let [s3, filer] = [0, 2].map(|index| format!("http://127.0.0.1:{}", self.slot.port(index)));
        let client = oci::http_client();
        let ready = try_until(STARTS_WITHIN, async || {
            // Writing to a directory below `buckets` creates a bucket. The file is large enough to need a SeaweedFS
            // volume, which a small file would not.
            let file = client.put(format!("{filer}/buckets/{BUCKET}/ready")).body(vec![1; 1 << 16]);
            oci::expect(file, StatusCode::CREATED).await?;
            oci::expect(client.get(format!("{s3}/{BUCKET}/ready")), StatusCode::FORBIDDEN).await
        });
        ready.await.with_context(|| log_scan::tail(&self.slot.dir().join("log"), 30))?;
        Ok(vec![
            format!("--blob-store=s3://{BUCKET}/berth"),
            format!("--blob-store-endpoint={s3}"),
            format!("--blob-store-credentials={}", self.credentials().display()),
        ])
    }

    /// Returns the address of the S3 API.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.slot.port(0)).into()
    }

    /// Returns the path of a JSON file with the access key.
    #[must_use]
    pub fn credentials(&self) -> PathBuf {
        self.slot.dir().join("credentials.json")
    }
}

impl Drop for Seaweed {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        // Remove the gRPC sockets that SeaweedFS creates in `/tmp`, because it has no flag to put them elsewhere.
        for (index, server) in (1..).step_by(2).zip(SERVERS) {
            let _ = fs::remove_file(format!("/tmp/seaweedfs-{server}-grpc-{}.sock", self.slot.port(index)));
        }
    }
}
