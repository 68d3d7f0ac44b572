//! A small client of the OCI Distribution API, and generated image layers of any size that need little memory.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_process::entropy::Entropy;
use prost::bytes::Bytes;
use reqwest::header::{CONTENT_LENGTH, CONTENT_TYPE, LOCATION};
use reqwest::{Body, Method, RequestBuilder, Response, StatusCode};
use ring::digest::{Context, SHA256};

use super::fleet::Fleet;

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG: &[u8] = br#"{"architecture":"amd64","os":"linux","rootfs":{"type":"layers","diff_ids":[]}}"#;

/// The size of the block that a generated layer repeats. It is prime, so that content at a wrong offset is detected.
const BLOCK_BYTES: usize = 1_000_003;
const TIMEOUT: Duration = Duration::from_secs(600);

/// A client of one registry. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Client {
    http: reqwest::Client,
    origin: String,
    login: Option<(String, String)>,
}

/// A generated image layer that consists of one repeated block.
#[derive(Clone, Debug)]
pub struct Layer {
    pub digest: String,
    /// The layer's size in bytes.
    pub size: u64,
    block: Bytes,
}

/// Returns an HTTP client for loopback servers, which ignores proxy settings.
///
/// # Panics
/// If the client cannot be built.
#[must_use]
pub fn http_client() -> reqwest::Client {
    let _ = berth_process::crypto::provider().install_default();
    reqwest::Client::builder()
        .no_proxy()
        .tls_certs_only([])
        .timeout(TIMEOUT)
        .build()
        .expect("the HTTP client's settings are valid")
}

/// Sends a request, and returns the response if it has the expected status. Otherwise returns an error that includes
/// the response body.
pub async fn expect(request: RequestBuilder, expected: StatusCode) -> Result<Response> {
    let response = request.send().await?;
    let (status, path) = (response.status(), response.url().path().to_owned());
    ensure!(status == expected, "{path}: {status} {}", response.text().await.unwrap_or_default());
    Ok(response)
}

// === impl Client ===

impl Client {
    /// Creates a client without credentials for the registry at `address` (`host:port`).
    #[must_use]
    pub fn anonymous(address: &str) -> Self {
        Self { http: http_client(), origin: format!("http://{address}"), login: None }
    }

    /// Creates a client with the administrator's key for a controller's registry, at the controller's current address.
    #[must_use]
    pub fn of(fleet: &Fleet, controller: usize) -> Self {
        let key = fleet.admin_key();
        let login = Some((key.access_key_id.clone(), key.secret_access_key.clone()));
        Self { login, ..Self::anonymous(&fleet.aws_address_of(controller)) }
    }

    /// Builds a request with the client's credentials.
    pub fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let request = self.http.request(method, format!("{}{path}", self.origin));
        match &self.login {
            Some((user, password)) => request.basic_auth(user, Some(password)),
            None => request,
        }
    }

    /// Starts a blob upload, and returns the upload's path.
    pub async fn begin(&self, repository: &str) -> Result<String> {
        let request = self.request(Method::POST, &format!("/v2/{repository}/blobs/uploads/"));
        self.location(&expect(request.header(CONTENT_LENGTH, 0), StatusCode::ACCEPTED).await?)
    }

    /// Appends a byte range of a layer to an upload, and returns the path for the next request.
    pub async fn append(&self, upload: &str, layer: &Layer, range: Range<u64>) -> Result<String> {
        let request = self.request(Method::PATCH, upload).header(CONTENT_TYPE, "application/octet-stream");
        let request = request.header("content-range", format!("{}-{}", range.start, range.end - 1));
        let request = request.header(CONTENT_LENGTH, range.end - range.start).body(layer.body(range));
        self.location(&expect(request, StatusCode::ACCEPTED).await?)
    }

    /// Completes the upload of a layer.
    pub async fn commit(&self, upload: &str, layer: &Layer) -> Result<()> {
        let separator = if upload.contains('?') { '&' } else { '?' };
        let request = self.request(Method::PUT, &format!("{upload}{separator}digest={}", layer.digest));
        expect(request.header(CONTENT_LENGTH, 0), StatusCode::CREATED).await.map(drop)
    }

    /// Uploads a layer with the same sequence of requests as Docker.
    pub async fn push_blob(&self, repository: &str, layer: &Layer) -> Result<()> {
        let upload = self.append(&self.begin(repository).await?, layer, 0..layer.size).await?;
        self.commit(&upload, layer).await
    }

    /// Pushes an image with one layer. Skips the blobs that the registry already has.
    pub async fn push_image(&self, repository: &str, tag: &str, layer: &Layer) -> Result<()> {
        let config = Layer::of(Bytes::from_static(CONFIG), CONFIG.len() as u64);
        for blob in [layer, &config] {
            if !self.has(repository, blob).await? {
                self.push_blob(repository, blob).await?;
            }
        }
        let describe = |blob: &Layer, kind: &str| {
            let media_type = format!("application/vnd.oci.image.{kind}");
            serde_json::json!({ "mediaType": media_type, "digest": blob.digest, "size": blob.size })
        };
        let manifest = serde_json::json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": describe(&config, "config.v1+json"),
            "layers": [describe(layer, "layer.v1.tar")],
        });
        let request = self.request(Method::PUT, &format!("/v2/{repository}/manifests/{tag}"));
        expect(request.header(CONTENT_TYPE, MANIFEST).body(manifest.to_string()), StatusCode::CREATED)
            .await
            .map(drop)
    }

    /// Returns whether the registry reports that it has a blob.
    pub async fn has(&self, repository: &str, layer: &Layer) -> Result<bool> {
        let path = format!("/v2/{repository}/blobs/{}", layer.digest);
        let status = self.request(Method::HEAD, &path).send().await?.status();
        ensure!([StatusCode::OK, StatusCode::NOT_FOUND].contains(&status), "HEAD {path}: {status}");
        Ok(status == StatusCode::OK)
    }

    /// Starts to download a layer. Pass the response to [`Layer::check`] to read and verify the body.
    pub async fn open(&self, repository: &str, layer: &Layer) -> Result<Response> {
        expect(self.request(Method::GET, &format!("/v2/{repository}/blobs/{}", layer.digest)), StatusCode::OK)
            .await
    }

    /// Downloads the manifest of a tag and its layer, and checks that they match `layer`.
    pub async fn pull_image(&self, repository: &str, tag: &str, layer: &Layer) -> Result<()> {
        let request = self.request(Method::GET, &format!("/v2/{repository}/manifests/{tag}"));
        let manifest = expect(request.header("accept", MANIFEST), StatusCode::OK).await?.text().await?;
        ensure!(manifest.contains(&layer.digest), "{manifest}");
        layer.check(self.open(repository, layer).await?).await
    }

    fn location(&self, response: &Response) -> Result<String> {
        let location = response.headers().get(LOCATION).context("there is no Location")?.to_str()?;
        Ok(location.strip_prefix(&self.origin).unwrap_or(location).to_owned())
    }
}

// === impl Layer ===

impl Layer {
    /// Generates a layer of pseudo-random bytes. The same seed and size always give the same content.
    #[must_use]
    pub fn random(seed: u64, size: u64) -> Self {
        let mut block = vec![0; BLOCK_BYTES];
        Entropy::seeded(seed).fill(&mut block);
        Self::of(block.into(), size)
    }

    /// Reads a download to its end, and checks that it is complete and matches this layer.
    pub async fn check(&self, mut download: Response) -> Result<()> {
        let mut at = 0;
        while let Some(chunk) = download.chunk().await.with_context(|| format!("after {at} bytes"))? {
            let mut rest = &chunk[..];
            for expected in self.chunks(at..at + chunk.len() as u64) {
                rest = rest
                    .strip_prefix(&expected[..])
                    .with_context(|| format!("wrong content after {at} bytes"))?;
            }
            at += chunk.len() as u64;
        }
        ensure!(at == self.size, "{at} of {} bytes", self.size);
        Ok(())
    }

    fn of(block: Bytes, size: u64) -> Self {
        let (layer, mut hash) = (Self { digest: String::new(), size, block }, Context::new(&SHA256));
        layer.chunks(0..size).for_each(|chunk| hash.update(&chunk));
        let hex: String = hash.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        Self { digest: format!("sha256:{hex}"), ..layer }
    }

    fn body(&self, range: Range<u64>) -> Body {
        Body::wrap_stream(futures::stream::iter(self.chunks(range).map(Ok::<_, std::io::Error>)))
    }

    fn chunks(&self, mut range: Range<u64>) -> impl Iterator<Item = Bytes> + use<> {
        let block = self.block.clone();
        std::iter::from_fn(move || {
            let start = range.start % block.len() as u64;
            let length = (block.len() as u64 - start).min(range.end - range.start);
            range.start += length;
            (length > 0).then(|| block.slice(start as usize..(start + length) as usize))
        })
    }
}
