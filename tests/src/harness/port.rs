//! Reserves ports for servers that start later, or that are stopped and restarted.
//!
//! A port from `bind(0)` is not reserved once it is closed: any outgoing connection or published container port can
//! take it.

use std::fs::File;
use std::net::Ipv4Addr;
use std::ops::Range;

use anyhow::{Result, bail};
use parking_lot::Mutex;
use tokio::net::TcpSocket;

/// The ports that can be reserved: above the fixed port ranges of test fleets, and below the kernel's ephemeral range.
const PORTS: Range<u16> = 24_000..32_000;

/// The locked files of the reserved ports. The kernel releases the locks when the process exits.
static LOCKS: Mutex<Vec<File>> = Mutex::new(Vec::new());

/// Reserves a free port, which no other test on this machine gets while this process runs.
///
/// # Errors
/// If the lock files cannot be created, or all ports are taken.
pub fn reserve() -> Result<u16> {
    for port in PORTS {
        let lock = super::lock::open(&format!("port-{port}"))?;
        // Bind without `SO_REUSEADDR`, because some of the servers bind that way too. An earlier run's connections in
        // TIME_WAIT would block those servers.
        if lock.try_lock().is_ok() && TcpSocket::new_v4()?.bind((Ipv4Addr::UNSPECIFIED, port).into()).is_ok()
        {
            LOCKS.lock().push(lock);
            return Ok(port);
        }
    }
    bail!("all ports in {PORTS:?} are taken")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unused_port_is_not_reserved_twice() {
        assert_ne!(reserve().unwrap(), reserve().unwrap());
    }
}
