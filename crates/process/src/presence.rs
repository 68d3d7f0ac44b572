//! Lets processes on a host detect and health-check the local proxy through abstract Unix sockets. An abstract socket
//! name is scoped to the network namespace, and is released when its process exits.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};

/// The pause after a failure to listen or to accept.
const RETRY: Duration = Duration::from_millis(500);

/// The result of a health check of this host's proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The proxy responded, or is an older Berth version that does not support health checks.
    Healthy,
    /// The proxy is running but did not respond in time.
    Unresponsive,
    /// No proxy is running.
    Absent,
}

/// A guard that advertises the proxy's presence on this host until it is dropped.
#[derive(Debug)]
pub struct PresenceGuard(#[expect(dead_code, reason = "the socket only has to stay open")] UnixDatagram);

fn name(deployment: &str, region: Option<&str>) -> Option<SocketAddr> {
    let region = region.unwrap_or_default();
    SocketAddr::from_abstract_name(format!("berth-proxy/{deployment}/{region}")).ok()
}

/// Advertises that the proxy for this installation and region runs on this host. Returns `None` if the socket name
/// cannot be bound.
pub fn advertise(deployment: &str, region: Option<&str>) -> Option<PresenceGuard> {
    UnixDatagram::bind_addr(&name(deployment, region)?).ok().map(PresenceGuard)
}

/// Returns whether a proxy for this installation and region runs on this host.
pub fn is_proxy_running(deployment: &str, region: Option<&str>) -> bool {
    let requested = || UnixDatagram::unbound().ok()?.connect_addr(&name(deployment, region)?).ok();
    requested().is_some()
}

/// Returns the name of the proxy's health check socket. The leading NUL makes it an abstract socket name.
fn health_socket(deployment: &str, region: Option<&str>) -> String {
    format!("\0berth-proxy-health/{deployment}/{}", region.unwrap_or_default())
}

/// Responds to each health check once `probe` has completed. Never returns.
pub async fn respond<F: Future<Output = ()>>(deployment: &str, region: Option<&str>, probe: impl Fn() -> F) {
    loop {
        // Binding fails if another proxy on this host holds the socket name.
        if let Ok(listener) = UnixListener::bind(health_socket(deployment, region)) {
            while let Ok((mut stream, _)) = listener.accept().await {
                probe().await;
                // The health-checking client may already have timed out.
                let _ = stream.write_u8(1).await;
            }
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Health-checks the local proxy of `scope`, which is `INSTALLATION/REGION`. The region is empty for the default
/// region.
pub async fn check(scope: &str, timeout: Duration) -> Status {
    let (deployment, region) = scope.split_once('/').unwrap_or((scope, ""));
    let request =
        async { UnixStream::connect(health_socket(deployment, Some(region))).await?.read_u8().await };
    match tokio::time::timeout(timeout, request).await {
        Ok(Ok(_)) => Status::Healthy,
        Err(_) => Status::Unresponsive,
        // Earlier checks have filled the listen backlog of the proxy's socket.
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::WouldBlock => Status::Unresponsive,
        Ok(Err(_)) if is_proxy_running(deployment, Some(region)) => Status::Healthy,
        Ok(Err(_)) => Status::Absent,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_proxy_that_exists_but_hangs_is_not_healthy() {
        let (name, long) = (format!("health-test-{}", std::process::id()), Duration::from_secs(60));
        assert_eq!(check(&name, long).await, Status::Absent);
        let _sign = advertise(&name, None);
        assert_eq!(check(&name, long).await, Status::Healthy, "an older proxy");
        for (hangs, timeout, expected) in
            [(false, long, Status::Healthy), (true, Duration::from_millis(20), Status::Unresponsive)]
        {
            let probe = || async {
                if hangs {
                    std::future::pending::<()>().await;
                }
            };
            tokio::select! {
                biased;
                // Cancel-safe: both futures are discarded at the end of this test case.
                () = respond(&name, None, probe) => unreachable!(),
                status = check(&name, timeout) => assert_eq!(status, expected),
            }
        }
    }

    #[test]
    fn a_proxy_is_detected_only_while_it_holds_its_socket() {
        let is_there = || is_proxy_running("presence-test", None);
        assert!(!is_there());
        let sign = advertise("presence-test", None);
        assert!(is_there() && !super::is_proxy_running("presence-test", Some("eu-west-1")));
        drop(sign);
        assert!(!is_there());
    }
}
