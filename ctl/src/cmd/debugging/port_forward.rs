//! `berth port-forward`: forwards local ports to the ports of a task.

use std::net::IpAddr;
use std::str::FromStr;

use berth_proto::agent::v1::Dial;
use berth_proto::agent::v1::conduit_input::Input;
use berth_proto::agent::v1::conduit_target::Target;
use clap::Args;
use futures::stream::{self, FuturesUnordered, StreamExt as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

use crate::context::{Context, Session};
use crate::exec_stream::{CHUNK_BYTES, ContainerArgs, InputSender, OutputReceiver};
use crate::failure::{Exit, Failure, OrUsage as _};

/// The maximum number of concurrent forwarded connections; further connections wait to be accepted. An agent has the
/// same limit for all its clients together.
const MAX_CONNECTIONS: usize = 64;

/// Forward local ports to a task
#[derive(Debug, Args)]
#[command(after_help = "\
Runs until interrupted.

Examples:
  berth port-forward 3f2a91c0b7e4 8080:80
  berth port-forward 3f2a91c0b7e4 5432 :9090
  berth port-forward 3f2a91c0b7e4 5432:db.internal:5432    a host that the task reaches")]
pub(crate) struct PortForward {
    /// Task ID, ID prefix or ARN
    task: String,
    /// PORT, LOCAL:REMOTE, :REMOTE for any free local port, or LOCAL:HOST:REMOTE to reach another host
    #[arg(required = true, value_name = "LOCAL:REMOTE")]
    ports: Vec<Ports>,
    /// Local listen address
    #[arg(long, default_value = "127.0.0.1", value_name = "ADDRESS")]
    address: IpAddr,
    #[command(flatten)]
    of: ContainerArgs,
}

/// A local port and the remote port to which it is forwarded.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Ports {
    local: u16,
    /// The host to connect to from the container. Empty means the container itself.
    host: String,
    remote: u16,
}

impl FromStr for Ports {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let port = |text: &str| text.parse::<u16>().ok().filter(|port| *port > 0);
        let local = |text: &str| if text.is_empty() { Some(0) } else { port(text) };
        let ports = |local: Option<u16>, host: &str, remote: &str| {
            let (local, remote) = local.zip(port(remote))?;
            Some(Self { local, host: host.to_owned(), remote })
        };
        let parsed = match *text.split(':').collect::<Vec<_>>() {
            [both] => ports(port(both), "", both),
            [here, remote] => ports(local(here), "", remote),
            [here, host, remote] if !host.is_empty() => ports(local(here), host, remote),
            _ => None,
        };
        parsed.ok_or_else(|| {
            "ports must be between 1 and 65535, as in 8080:80 or 5432:db.internal:5432".to_owned()
        })
    }
}

// === impl PortForward ===

impl PortForward {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        let task = ContainerArgs::resolve_task(context, &session, &self.task).await?;
        let mut listeners = Vec::new();
        for ports in &self.ports {
            let listener = TcpListener::bind((self.address, ports.local)).await;
            let listener = listener.or_usage(|| format!("listening on {}:{}", self.address, ports.local))?;
            let local = listener.local_addr().or_usage(|| "listening".to_owned())?;
            let to = if ports.host.is_empty() { String::new() } else { format!("{} from ", ports.host) };
            context.output.line(&format!("{local} forwards to port {} of {to}task {task}", ports.remote))?;
            listeners.push((listener, Dial { port: ports.remote.into(), host: ports.host.clone() }));
        }
        let accepted = stream::select_all(listeners.into_iter().map(|(listener, remote)| {
            stream::unfold((listener, remote), async |(listener, remote)| {
                let accepted = listener.accept().await.map(|(stream, _)| (stream, remote.clone()));
                Some((accepted, (listener, remote)))
            })
            .boxed()
        }));
        let mut accepted = std::pin::pin!(accepted);
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                // Cancel-safe: a connection that was not accepted stays in the listener's backlog.
                next = accepted.next(), if running.len() < MAX_CONNECTIONS => {
                    let Some(next) = next else { return Ok(Exit::Success) };
                    let (stream, remote) = next.or_usage(|| "accepting a connection".to_owned())?;
                    running.push(self.forward_connection(&session, task.clone(), stream, remote));
                }
                // Cancel-safe: unfinished connections stay in `running`.
                Some(ended) = running.next() => {
                    if let Err(failure) = ended {
                        context.output.failure(&failure);
                    }
                }
            }
        }
    }

    /// Forwards one connection until it closes.
    async fn forward_connection(
        &self,
        session: &Session,
        task: String,
        stream: TcpStream,
        remote: Dial,
    ) -> Result<(), Failure> {
        let dial = Target::Dial(remote);
        let (inlet, outlet) = self.of.open(session, task, dial).await?;
        let (reading, writing) = stream.into_split();
        tokio::select! {
            // Neither direction is cancel-safe, but the connection closes as soon as one of them returns.
            received = receive(outlet, writing) => received,
            () = send(reading, inlet) => Ok(()),
        }
    }
}

/// Copies data from the task to the local connection, until the stream ends.
async fn receive(mut output_receiver: OutputReceiver, writing: OwnedWriteHalf) -> Result<(), Failure> {
    let mut writing = Some(writing);
    loop {
        let output = output_receiver.next().await?;
        if output.exit_code.is_some() {
            return Ok(());
        }
        if let Some(open) = &mut writing
            && open.write_all(&output.bytes).await.is_err()
        {
            // The local client has disconnected.
            return Ok(());
        }
        if output.end {
            // Close only the write half: the local client may still have data to send.
            drop(writing.take());
        }
    }
}

/// Copies data from the local connection to the task. Returns only on a read error, not after a clean end of input.
async fn send(mut reading: OwnedReadHalf, input_sender: InputSender) {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let input = match reading.read(&mut buffer).await {
            Ok(0) => Input::End(true),
            Ok(length) => Input::Bytes(buffer[..length].to_vec()),
            Err(_) => return,
        };
        let is_end = matches!(input, Input::End(_));
        if !input_sender.send(input).await || is_end {
            // There is no more to send. `receive` decides when the connection ends.
            return std::future::pending().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_port_mappings() {
        let ports = |local, remote| Ok(Ports { local, host: String::new(), remote });
        assert_eq!("80".parse(), ports(80, 80));
        assert_eq!("8080:80".parse(), ports(8080, 80));
        assert_eq!(":80".parse(), ports(0, 80));
        let beyond = Ports { local: 0, host: "db.internal".to_owned(), remote: 5432 };
        assert_eq!(":db.internal:5432".parse(), Ok(beyond));
        for wrong in ["", ":", "80:", "0", "a:80", "80::80", "80:h:80:80", "65536"] {
            assert!(wrong.parse::<Ports>().is_err(), "{wrong}");
        }
    }
}
