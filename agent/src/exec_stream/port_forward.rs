//! Port forwarding: connects an exec stream to a TCP port of a container.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::conduit_input::Input;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::oneshot;

use super::output::OutputSender;
use super::{Inputs, StreamError, StreamResult};
use crate::limits;
use crate::runtime::Runtime;

mod namespace;

/// The name of the Docker network of containers that use the host's network.
const HOST: &str = "host";

/// Connects to the port and relays bytes until both sides have finished sending, or the client disconnects.
pub(super) async fn run(
    wanted: &wire::Dial,
    runtime: &dyn Runtime,
    runtime_id: &str,
    inputs: &mut Inputs,
    output_sender: &OutputSender,
) -> StreamResult {
    let port = u16::try_from(wanted.port).ok().filter(|port| *port > 0);
    let port = port.ok_or_else(|| StreamError::Failed("The port must be between 1 and 65535.".to_owned()))?;
    let stream = match wanted.host.as_str() {
        "" | "localhost" => connect(runtime, runtime_id, port).await?,
        host => connect_to_host(runtime, runtime_id, host, port).await?,
    };
    // Disable Nagle's algorithm, so that interactive input is sent immediately.
    let _ = stream.set_nodelay(true);
    let (reading, writing) = stream.into_split();
    let (tell, reported) = oneshot::channel();
    let over = async {
        forward_output(reading, output_sender).await?;
        // The container has finished sending, but the client may still have data to send.
        reported.await.map_err(|_| StreamError::Disconnected)
    };
    tokio::select! {
        // Not cancel-safe, which is fine: neither future is resumed afterwards.
        over = over => over.map(|()| 0),
        broken = forward_input(inputs, writing, tell) => Err(broken),
    }
}

/// Connects to a port of the container. Tries loopback in the container's network namespace first, which also works for
/// a container that has no IP address or listens only on loopback. Falls back to the container's IP addresses.
async fn connect(runtime: &dyn Runtime, runtime_id: &str, port: u16) -> Result<TcpStream, StreamError> {
    let mut rejection = "The container has no address that its instance can reach.".to_owned();
    if let Some(first) = runtime.main_pid(runtime_id).await? {
        match namespace::connect(first, SocketAddr::from((Ipv4Addr::LOCALHOST, port))).await {
            Ok(stream) => return Ok(stream),
            Err(error) => rejection = format!("Connecting to port {port} of the container: {error}."),
        }
    }
    for address in addresses(runtime, runtime_id).await? {
        match tokio::time::timeout(limits::DIAL_TIMEOUT, crate::network::dial((address, port).into())).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => rejection = format!("Connecting to port {port} of the container: {error}."),
            Err(_) => rejection = format!("Port {port} of the container is not responding."),
        }
    }
    Err(StreamError::Failed(rejection))
}

/// Connects to another host from the container's network namespace, so that the container's network restrictions apply.
/// The name `host` is resolved by the agent's host, not by the container.
async fn connect_to_host(
    runtime: &dyn Runtime,
    runtime_id: &str,
    host: &str,
    port: u16,
) -> Result<TcpStream, StreamError> {
    let outside =
        "Forwarding to another host requires a container whose network namespace the agent can enter.";
    let first = runtime.main_pid(runtime_id).await?;
    let first = first.ok_or_else(|| StreamError::Failed(outside.to_owned()))?;
    let found = tokio::time::timeout(limits::DIAL_TIMEOUT, tokio::net::lookup_host((host, port))).await;
    let unknown = |reason: String| StreamError::Failed(format!("Looking up {host}: {reason}."));
    let found = found.map_err(|_| unknown("the lookup timed out".to_owned()))?;
    let found = found.map_err(|error| unknown(error.to_string()))?;
    let mut rejection = unknown("no address found".to_owned());
    for address in found {
        match namespace::connect(first, address).await {
            Ok(stream) => return Ok(stream),
            Err(error) => {
                rejection =
                    StreamError::Failed(format!("Connecting to {host}:{port} from the container: {error}."));
            }
        }
    }
    Err(rejection)
}

/// Returns the IP addresses at which the host can reach a container.
async fn addresses(runtime: &dyn Runtime, runtime_id: &str) -> Result<Vec<IpAddr>, StreamError> {
    let missing = || StreamError::Failed("The container no longer exists.".to_owned());
    let networks = runtime.describe(runtime_id).await?.ok_or_else(missing)?.networks;
    if networks.contains_key(HOST) {
        return Ok(vec![IpAddr::from([127, 0, 0, 1])]);
    }
    let texts = networks.values().flat_map(|network| network.ipv4.iter().chain(&network.ipv6));
    Ok(texts.filter_map(|text| text.parse().ok()).collect())
}

/// Forwards data from the container to the client, until the container closes its side of the connection.
async fn forward_output(mut reading: OwnedReadHalf, output_sender: &OutputSender) -> Result<(), StreamError> {
    let mut buffer = vec![0; limits::EXEC_STREAM_CHUNK_BYTES];
    loop {
        let read = reading.read(&mut buffer).await;
        match read.map_err(|error| StreamError::Failed(format!("Reading from the container: {error}.")))? {
            0 => return output_sender.send_eof().await,
            length => output_sender.send_bytes(wire::LogSource::Stdout, buffer[..length].to_vec()).await?,
        }
    }
}

/// Forwards data from the client to the container, until the client disconnects. Signals on `tell` when the client has
/// finished sending.
async fn forward_input(
    inputs: &mut Inputs,
    writing: OwnedWriteHalf,
    tell: oneshot::Sender<()>,
) -> StreamError {
    let mut open = Some((writing, tell));
    while let Ok(Some(message)) = inputs.message().await {
        let written = match (message.input, &mut open) {
            (Some(Input::Bytes(bytes)), Some((writing, _))) => writing.write_all(&bytes).await,
            (Some(Input::End(_)), open) => {
                if let Some((mut writing, tell)) = open.take() {
                    // Ignore the error: if the container has already closed the connection, it needs no end-of-stream
                    // signal.
                    let _ = writing.shutdown().await;
                    let _ = tell.send(());
                }
                Ok(())
            }
            _ => Ok(()),
        };
        if let Err(error) = written {
            return StreamError::Failed(format!("Writing to the container: {error}."));
        }
    }
    StreamError::Disconnected
}
