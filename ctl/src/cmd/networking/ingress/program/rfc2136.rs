//! Replaces address records with one signed DNS update.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use berth_driver::dns::{self, Update};
use berth_driver::ingress::Request;
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;

use super::{Records, option};

const PORT: u16 = 53;

pub(super) async fn run(request: &Request, clock: &Clock) -> Result<()> {
    let (records, entropy, server) = (Records::of(request)?, Entropy::system(), option(request, "server")?);
    let server = match server.parse::<IpAddr>() {
        Ok(address) => SocketAddr::new(address, PORT).to_string(),
        Err(_) if server.contains(':') => server.to_owned(),
        Err(_) => format!("{server}:{PORT}"),
    };
    let secret = STANDARD
        .decode(&request.token)
        .ok()
        .context("the token must be the key's secret alone, in base64")?;
    let key = dns::key(option(request, "algorithm")?, option(request, "key-name")?, &secret);
    let mut update = Update::new(records.zone, &entropy)?;
    for name in &records.names {
        update.set_addresses(name, &records.addresses, records.ttl).with_context(|| (*name).to_owned())?;
    }
    let key = key.context("the key's name or algorithm is invalid")?;
    update.send(&server, &key, clock).await.with_context(|| format!("DNS server {server}"))?;
    for name in &records.names {
        ensure!(
            !dns::is_alias(&server, name, &entropy).await?,
            "{name} is a CNAME, so it can have no addresses"
        );
    }
    Ok(())
}
