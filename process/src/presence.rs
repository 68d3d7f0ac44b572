//! Programs of one host that know of each other by a name, which belongs to the network and goes with the process.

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
    /// It responded, or is of a version without health checks.
    Healthy,
    /// The process exists and did not respond in time.
    Unresponsive,
    /// There is no such process.
    Absent,
}

/// What is kept as long as the process is there.
#[derive(Debug)]
pub struct Sign(#[expect(dead_code, reason = "its being there is what counts")] UnixDatagram);

fn name(deployment: &str, region: Option<&str>) -> Option<SocketAddr> {
    let region = region.unwrap_or_default();
    SocketAddr::from_abstract_name(format!("berth-proxy/{deployment}/{region}")).ok()
}

/// Says that the proxy of a deployment's region is here.
pub fn sign(deployment: &str, region: Option<&str>) -> Option<Sign> {
    UnixDatagram::bind_addr(&name(deployment, region)?).ok().map(Sign)
}

/// Whether one is.
pub fn is_there(deployment: &str, region: Option<&str>) -> bool {
    let asked = || UnixDatagram::unbound().ok()?.connect_addr(&name(deployment, region)?).ok();
    asked().is_some()
}

/// The leading NUL makes it an abstract socket name.
fn health_socket(deployment: &str, region: Option<&str>) -> String {
    format!("\0berth-proxy-health/{deployment}/{}", region.unwrap_or_default())
}

/// Responds to each health check once `probe` has completed. Never returns.
pub async fn respond<F: Future<Output = ()>>(deployment: &str, region: Option<&str>, probe: impl Fn() -> F) {
    loop {
        // Another proxy on this host may have the name.
        if let Ok(listener) = UnixListener::bind(health_socket(deployment, region)) {
            while let Ok((mut stream, _)) = listener.accept().await {
                probe().await;
                // The client may have timed out.
                let _ = stream.write_u8(1).await;
            }
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Checks the proxy of `scope`, which is `DEPLOYMENT/REGION` with an empty name for the default region.
pub async fn check(scope: &str, timeout: Duration) -> Status {
    let (deployment, region) = scope.split_once('/').unwrap_or((scope, ""));
    let request =
        async { UnixStream::connect(health_socket(deployment, Some(region))).await?.read_u8().await };
    match tokio::time::timeout(timeout, request).await {
        Ok(Ok(_)) => Status::Healthy,
        Err(_) => Status::Unresponsive,
        // Earlier checks have filled its backlog.
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::WouldBlock => Status::Unresponsive,
        Ok(Err(_)) if is_there(deployment, Some(region)) => Status::Healthy,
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
        let _sign = sign(&name, None);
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
                // Cancel-safe: both end with this row.
                () = respond(&name, None, probe) => unreachable!(),
                status = check(&name, timeout) => assert_eq!(status, expected),
            }
        }
    }

    #[test]
    fn a_proxy_is_known_as_long_as_it_is_there() {
        let is_there = || is_there("presence-test", None);
        assert!(!is_there());
        let sign = sign("presence-test", None);
        assert!(is_there() && !super::is_there("presence-test", Some("eu-west-1")));
        drop(sign);
        assert!(!is_there());
    }
}
