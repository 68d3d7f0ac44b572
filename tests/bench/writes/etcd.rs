//! Runs Debian's etcd as three members on loopback, with a client for the calls that the benchmarks make.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use berth_process::net::Connector;
use berth_process::tls::CertificateAuthority;
use berth_tests::harness::command::output;
use berth_tests::harness::daemon::Namespaces;
use berth_tests::harness::wait::try_until;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message;
use tempfile::TempDir;
use tonic::Request;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

use super::watch::Watcher;
use super::{Connection, VALUE_BYTES, name};

const MEMBERS: usize = 3;
const CERTIFICATE: &str = "server.pem";
const KEY: &str = "server-key.pem";
const STARTS_WITHIN: Duration = Duration::from_secs(30);

/// A running etcd cluster. Dropping it kills the members.
pub(super) struct Etcd {
    members: Vec<Child>,
    /// The address at which each etcd member serves clients.
    addresses: Vec<String>,
    connector: Connector,
    _dir: TempDir,
}

/// `etcdserverpb.PutRequest`. This and the following messages have only the fields that the benchmark uses.
#[derive(Clone, PartialEq, Message)]
struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct PutResponse {}

#[derive(Clone, PartialEq, Message)]
struct StatusRequest {}

#[derive(Clone, PartialEq, Message)]
struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

#[derive(Clone, PartialEq, Message)]
struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

/// `WatchCreateRequest` has its key in the same field as `PutRequest`.
#[derive(Clone, PartialEq, Message)]
struct WatchRequest {
    #[prost(message, optional, tag = "1")]
    create_request: Option<PutRequest>,
}

#[derive(Clone, PartialEq, Message)]
struct WatchResponse {
    #[prost(bytes = "vec", repeated, tag = "11")]
    events: Vec<Vec<u8>>,
}

// === impl Etcd ===

impl Etcd {
    /// Downloads etcd if necessary, and starts it with its files under `dir`. `has_tls` applies to both clients and
    /// peers.
    pub(super) async fn start(dir: &Path, has_tls: bool) -> Result<Self> {
        let fetch = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tools/fetch.sh");
        let program = output(Command::new(fetch).args(["etcd-server", "etcd"]))?;
        let dir = tempfile::tempdir_in(dir).context("make a folder for etcd")?;
        let (addresses, peers) = (free_addresses()?, free_addresses()?);
        let scheme = if has_tls { "https" } else { "http" };
        let connector = Connector::tcp(has_tls.then(|| write_certificate(dir.path())).transpose()?);
        let cluster =
            peers.iter().enumerate().map(|(number, peer)| format!("member{number}={scheme}://{peer}"));
        let cluster = cluster.collect::<Vec<_>>().join(",");
        let mut etcd = Self { members: Vec::new(), addresses, connector, _dir: dir };
        for (address, peer) in etcd.addresses.iter().zip(&peers) {
            let name = format!("member{}", etcd.members.len());
            let (client_url, peer_url) = (format!("{scheme}://{address}"), format!("{scheme}://{peer}"));
            let mut command = Namespaces::Current.command();
            command.arg(program.trim()).arg("--data-dir").arg(etcd._dir.path().join(&name));
            command.args(["--name", &name, "--initial-cluster", &cluster]);
            command.args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url]);
            command.args(["--listen-peer-urls", &peer_url, "--initial-advertise-peer-urls", &peer_url]);
            if has_tls {
                command.current_dir(etcd._dir.path());
                command.args(["--cert-file", CERTIFICATE, "--key-file", KEY, "--peer-auto-tls"]);
            }
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
            etcd.members.push(command.spawn().context("start etcd")?);
        }
        try_until(STARTS_WITHIN, async || etcd.leader().await.map(drop)).await?;
        Ok(etcd)
    }

    /// Opens connections, spread across the etcd members. The first connection goes to the leader.
    pub(super) async fn connections(&self, count: usize) -> Result<Vec<Connection>> {
        let leader = self.leader().await?;
        let members = self.addresses.iter().cycle().skip(leader);
        Ok(members.take(count).map(|address| connection(self.connector.channel(address))).collect())
    }

    /// Watches the first name, with one stream for each watcher. The first watcher is at the leader.
    pub(super) async fn watchers(&self, count: usize) -> Result<Vec<Watcher>> {
        let members = self.addresses.iter().cycle().skip(self.leader().await?).take(super::CONNECTIONS);
        let (channels, mut watchers) =
            (Vec::from_iter(members.map(|address| self.connector.channel(address))), Vec::new());
        for channel in channels.iter().cycle().take(count) {
            let mut client = Grpc::new(channel.clone());
            client.ready().await?;
            let create = WatchRequest {
                create_request: Some(PutRequest { key: name(0).into_bytes(), value: Vec::new() }),
            };
            let (requests, path) = (
                stream::iter([create]).chain(stream::pending()),
                PathAndQuery::from_static("/etcdserverpb.Watch/Watch"),
            );
            let mut responses = client
                .streaming(Request::new(requests), path, ProstCodec::<_, WatchResponse>::default())
                .await?
                .into_inner();
            responses.message().await?;
            watchers.push(responses.map_ok(|it| it.events.len()).boxed());
        }
        Ok(watchers)
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.members.iter().map(Child::id).collect()
    }

    /// Returns the index of the member that is the leader.
    async fn leader(&self) -> Result<usize> {
        for (number, address) in self.addresses.iter().enumerate() {
            let path = "/etcdserverpb.Maintenance/Status";
            let status: StatusResponse =
                call(self.connector.channel(address), path, StatusRequest {}).await?;
            if status.header.is_some_and(|header| header.member_id == status.leader) {
                return Ok(number);
            }
        }
        anyhow::bail!("etcd has no leader")
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for member in &mut self.members {
            let _ = member.kill();
            let _ = member.wait();
        }
    }
}

fn connection(channel: Channel) -> Connection {
    Arc::new(move |number| {
        let request = PutRequest { key: name(number).into_bytes(), value: vec![b'x'; VALUE_BYTES] };
        let put = call(channel.clone(), "/etcdserverpb.KV/Put", request);
        Box::pin(async move { put.await.map(|PutResponse {}| ()) })
    })
}

/// Writes a TLS certificate and key for etcd, of the kind that a controller uses. Returns the CA's certificate.
fn write_certificate(dir: &Path) -> Result<String> {
    let authority = CertificateAuthority::generate("etcd")?;
    let certificate = authority.issue(&["127.0.0.1".to_owned()])?;
    std::fs::write(dir.join(CERTIFICATE), certificate.certificate_pem).context("write a certificate")?;
    std::fs::write(dir.join(KEY), certificate.key_pem).context("write a key")?;
    Ok(authority.certificate_pem)
}

async fn call<Q, A>(channel: Channel, path: &'static str, request: Q) -> Result<A>
where
    Q: Message + Send + Sync + 'static,
    A: Message + Default + Send + Sync + 'static,
{
    let mut client = Grpc::new(channel);
    client.ready().await.with_context(|| format!("connect for {path}"))?;
    let codec = ProstCodec::<Q, A>::default();
    let response = client.unary(Request::new(request), PathAndQuery::from_static(path), codec).await;
    Ok(response.context(path)?.into_inner())
}

/// Returns a loopback address with a free port for each member.
fn free_addresses() -> Result<Vec<String>> {
    // Bind all ports before releasing any, or two might be the same.
    let taken = (0..MEMBERS).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    taken.iter().map(|listener| Ok(listener.local_addr()?.to_string())).collect()
}
