//! The certificates that a controller serves, and the key that signs its calls to peers. Both change when a key
//! rotation starts. The operator's certificate is reloaded when its files change.

use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_process::identity::{AccessKey, ClusterIdentity};
use berth_process::shutdown::{OnError, Shutdown};
use berth_process::telemetry::chain;
use berth_process::tls::{self, Certificate, ServerCertificate};
use berth_raft::Consensus;
use tracing::{info, warn};

use crate::config::Config;

/// The file that records which key rotation has started, as the fingerprint of the new keys. A controller that restarts
/// from an older snapshot needs the new keys to catch up, because its peers may no longer accept the old keys.
const STARTED_FILE: &str = "started-keys";

const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// Why a certificate cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The installation's CA is unusable.
    #[error(transparent)]
    Cluster(#[from] tls::Error),
    /// The operator's certificate file or key file cannot be read.
    #[error("cannot read {0}")]
    Read(PathBuf, #[source] io::Error),
    /// The operator's files do not contain a certificate and its matching key.
    #[error("cannot use --aws-tls-certificate and --aws-tls-key")]
    Operator(#[source] tls::Error),
}

/// The controller's TLS certificates and its key for calling other controllers. Both are updated by key rotations.
pub(super) struct Certificates {
    identity: ClusterIdentity,
    names: Vec<String>,
    started_file: Option<PathBuf>,
    is_started: bool,
    /// The certificates from the installation's CA, for gRPC and for the AWS endpoint. Only the gRPC chain includes the
    /// CA certificates, which `berth join` checks against its pinned CA fingerprint.
    cluster: Option<(ServerCertificate, ServerCertificate)>,
    operator: Option<Operator>,
    aws_tls: bool,
}

/// The certificate that the operator supplies for the AWS endpoint.
struct Operator {
    paths: (PathBuf, PathBuf),
    loaded: Certificate,
    served: ServerCertificate,
}

// === impl Certificates ===

impl Certificates {
    /// Loads the certificates. `issued` is signed by the identity's current CA; if it is `None`, gRPC is served without
    /// TLS.
    pub(super) fn new(
        config: &Config,
        identity: &ClusterIdentity,
        issued: Option<Certificate>,
        directory: Option<&Path>,
    ) -> Result<Self, Error> {
        let pair = |issued: Certificate| {
            Ok::<_, tls::Error>((
                ServerCertificate::new(&with_cas(&issued, identity))?,
                ServerCertificate::new(&issued)?,
            ))
        };
        let paths = config.aws_tls_certificate.clone().zip(config.aws_tls_key.clone());
        let mut certificates = Self {
            identity: identity.clone(),
            names: config.certificate_names(),
            started_file: directory.map(|directory| directory.join(STARTED_FILE)),
            is_started: false,
            cluster: issued.map(pair).transpose()?,
            operator: paths.map(Operator::load).transpose()?,
            aws_tls: config.aws_tls,
        };
        let started = certificates.started_file.as_ref().and_then(|path| std::fs::read_to_string(path).ok());
        if started.is_some() && started == identity.prepared().map(ClusterIdentity::fingerprint) {
            certificates.switch()?;
        }
        Ok(certificates)
    }

    pub(super) fn peer_key(&self) -> AccessKey {
        self.identity.prepared().filter(|_| self.is_started).unwrap_or(&self.identity).peer_key.clone()
    }

    pub(super) fn grpc(&self) -> Option<ServerCertificate> {
        self.cluster.as_ref().map(|(grpc, _)| grpc.clone())
    }

    pub(super) fn aws(&self) -> Option<ServerCertificate> {
        let cluster = self.cluster.as_ref().map(|(_, aws)| aws).filter(|_| self.aws_tls);
        self.operator.as_ref().map(|operator| &operator.served).or(cluster).cloned()
    }

    /// Starts the background tasks that keep the certificates and the peer key up to date until shutdown.
    pub(super) fn follow(mut self, consensus: &Consensus, shutdown: &Shutdown) {
        if let Some(operator) = self.operator.take() {
            let token = shutdown.token().clone();
            shutdown.spawn("operator certificate", OnError::Shutdown, async move {
                token.run_until_cancelled_owned(operator.reload()).await;
                Ok::<(), Infallible>(())
            });
        }
        let (consensus, token) = (consensus.clone(), shutdown.token().clone());
        shutdown.spawn("rotated keys", OnError::Shutdown, async move {
            token.run_until_cancelled_owned(self.await_start(consensus)).await.unwrap_or(Ok(()))
        });
    }

    async fn await_start(mut self, consensus: Consensus) -> Result<(), Error> {
        let Some(next) = self.identity.prepared().filter(|_| !self.is_started) else { return Ok(()) };
        let (generation, fingerprint) = (next.history.generation, next.fingerprint());
        let mut views = consensus.feed().views();
        if views.wait_for(|view| view.hosts().key_generation >= generation).await.is_err() {
            return Ok(());
        }
        self.switch()?;
        consensus.use_peer_key(&self.peer_key());
        info!(generation, "this controller uses the new keys");
        if let Some(Err(error)) = self.started_file.as_ref().map(|path| std::fs::write(path, fingerprint)) {
            warn!(%error, "cannot record the start of the key rotation");
        }
        Ok(())
    }

    fn switch(&mut self) -> Result<(), Error> {
        self.is_started = true;
        if let Some((next, (grpc, aws))) = self.identity.prepared().zip(self.cluster.as_ref()) {
            let issued = next.authority.issue(&self.names)?;
            grpc.replace(&with_cas(&issued, &self.identity))?;
            aws.replace(&issued)?;
        }
        Ok(())
    }
}

fn with_cas(issued: &Certificate, identity: &ClusterIdentity) -> Certificate {
    let certificate_pem = [issued.certificate_pem.clone(), identity.trusted_ca_pem()].concat();
    Certificate { certificate_pem, key_pem: issued.key_pem.clone() }
}

// === impl Operator ===

impl Operator {
    fn load(paths: (PathBuf, PathBuf)) -> Result<Self, Error> {
        let loaded = read(&paths)?;
        Ok(Self { served: ServerCertificate::new(&loaded).map_err(Error::Operator)?, loaded, paths })
    }

    /// Reloads the certificate whenever its certificate file or key file changes. The two files are not replaced
    /// atomically, so only the second consecutive failure is logged.
    async fn reload(mut self) {
        let mut failures = 0_u32;
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let paths = self.paths.clone();
            let Ok(files) = tokio::task::spawn_blocking(move || read(&paths)).await else { return };
            let reloaded = files.and_then(|files| self.serve(files));
            failures = if reloaded.is_ok() { 0 } else { failures.saturating_add(1) };
            if let (Err(error), 2) = (reloaded, failures) {
                warn!(error = %chain(&error), "cannot reload the TLS certificate; still serving the previous one");
            }
        }
    }

    fn serve(&mut self, files: Certificate) -> Result<(), Error> {
        if files != self.loaded {
            self.served.replace(&files).map_err(Error::Operator)?;
            self.loaded = files;
            info!(path = %self.paths.0.display(), "reloaded the TLS certificate");
        }
        Ok(())
    }
}

fn read((certificate, key): &(PathBuf, PathBuf)) -> Result<Certificate, Error> {
    let read =
        |path: &PathBuf| std::fs::read_to_string(path).map_err(|error| Error::Read(path.clone(), error));
    Ok(Certificate { certificate_pem: read(certificate)?, key_pem: read(key)? })
}
