//! `berth install-probe`: both ends of the transfers with which `berth install` checks the task network. It runs on the
//! hosts, in the network namespace of a task.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use clap::Args;
use futures::StreamExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::cluster::until;
use crate::failure::{Exit, Failure, OrUsage as _};

const PORT: u16 = 7499;
/// The size of a transfer in each direction. It takes many full-size packets, which a wrong MTU would drop.
const BYTES: usize = 256 * 1024;
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a peer is tried. The routes to a host that has just joined take a moment.
const PEER_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(crate) struct Probe {
    /// The tasks to exchange data with, as NAME=ADDRESS; without any, it serves
    #[arg(value_name = "PEER")]
    peers: Vec<String>,
}

// === impl Probe ===

impl Probe {
    pub(crate) async fn run(self) -> Result<Exit, Failure> {
        if self.peers.is_empty() {
            let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)).await;
            serve(listener.or_usage(|| format!("listening on port {PORT}"))?).await;
        }
        let results = futures::future::join_all(self.peers.iter().map(|peer| reach(peer))).await;
        super::host::all(results).map(|_| Exit::Success)
    }
}

async fn reach(peer: &str) -> Result<(), Failure> {
    let (name, address) = peer.rsplit_once('=').unwrap_or((peer, peer));
    let address: Ipv4Addr = address.parse::<Ipv4Addr>().or_usage(|| format!("reading {peer}"))?;
    let attempt = || async move {
        let doing = || format!("the task on {name} ({address})");
        timeout(TRANSFER_TIMEOUT, exchange(SocketAddr::from((address, PORT))))
            .await
            .or_usage(doing)?
            .or_usage(doing)
    };
    until(PEER_TIMEOUT, attempt).await
}

async fn serve(listener: TcpListener) {
    let accepted = futures::stream::unfold(listener, |listener| async move {
        let stream = listener.accept().await.ok()?.0;
        Some((stream, listener))
    });
    // The client reports a transfer that fails.
    let answer = |stream: TcpStream| async move {
        let _ = timeout(TRANSFER_TIMEOUT, echo(stream)).await;
    };
    accepted.for_each_concurrent(16, answer).await;
}

async fn echo(mut stream: TcpStream) -> io::Result<()> {
    let mut data = vec![0; BYTES];
    stream.read_exact(&mut data).await?;
    stream.write_all(&data).await
}

async fn exchange(address: SocketAddr) -> io::Result<()> {
    let mut stream = TcpStream::connect(address).await?;
    let mut data = vec![0x5a; BYTES];
    stream.write_all(&data).await?;
    stream.read_exact(&mut data).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_exchange_succeeds_only_if_all_data_comes_back() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let answer = async { echo(listener.accept().await.unwrap().0).await };
        let (sent, answered) = futures::future::join(exchange(address), answer).await;
        assert!(sent.is_ok() && answered.is_ok());
        let hang_up = async { drop(listener.accept().await) };
        assert!(futures::future::join(exchange(address), hang_up).await.0.is_err());
    }
}
