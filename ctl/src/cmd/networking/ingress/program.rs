//! The built-in ingress programs. They are part of the CLI, which every controller's host has, so that they need no
//! interpreter and stay out of the controller's process.
//!
//! Each makes a write even if nothing has changed, so that a token which can only read fails before it is needed.

use std::net::IpAddr;

use anyhow::{Context as _, Result, anyhow, ensure};
use berth_driver::ingress::{Host, Request};
use serde_json::Value;

use crate::context::Context;
use crate::failure::{Failure, OrUsage as _};
use crate::input::read_text;

mod api;
mod cloudflare;
mod digitalocean;
mod hetzner;
mod rfc2136;

/// The records that a DNS program is to write.
struct Records<'a> {
    zone: &'a str,
    names: Vec<&'a str>,
    addresses: Vec<IpAddr>,
    ttl: u32,
}

/// A machine in a provider's list.
struct Server<'a> {
    id: &'a Value,
    name: &'a Value,
    addresses: Vec<&'a Value>,
}

pub(super) async fn run(name: &str, context: &Context) -> Result<(), Failure> {
    let request: Request =
        serde_json::from_str(&read_text("-")?).or_usage(|| "reading the request".to_owned())?;
    let result = match name {
        _ if request.token.is_empty() => Err(anyhow!("it has no token; give one with --token-file")),
        "hetzner" => hetzner::run(&request).await,
        "digitalocean" => digitalocean::run(&request).await,
        "cloudflare" => cloudflare::run(&request).await.and_then(|()| check_addresses(&request)),
        "rfc2136" => rfc2136::run(&request, &context.clock).await.and_then(|()| check_addresses(&request)),
        _ => Err(anyhow!("there is no program {name}")),
    };
    result.map_err(|error| Failure::rejected(format!("{error:#}")))
}

fn option<'a>(request: &'a Request, key: &str) -> Result<&'a str> {
    request.options.get(key).map(String::as_str).with_context(|| format!("the option {key} is missing"))
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the id of a host's machine. Private addresses and names can repeat in an account, so they count only for a host
/// without a public address, and only together.
fn server_of<'a>(host: &Host, servers: &[Server<'a>]) -> Result<&'a Value> {
    let is_host = |server: &&Server<'_>| {
        let has = |address: &IpAddr| server.addresses.iter().any(|text| **text == address.to_string());
        host.public_addresses.iter().any(has)
            || (host.public_addresses.is_empty() && *server.name == host.name && host.address.iter().any(has))
    };
    servers.iter().find(is_host).map(|server| server.id).with_context(|| {
        format!(
            "no machine that can take the address matches host {}; choose the hosts with --host",
            host.name
        )
    })
}

/// Fails if one of the hosts could not take over.
fn check_servers(request: &Request, servers: &[Server<'_>]) -> Result<()> {
    request.hosts.iter().try_for_each(|host| server_of(host, servers).map(drop))
}

/// Fails if one of the hosts is in no record, and so could not take over.
fn check_addresses(request: &Request) -> Result<()> {
    match request.hosts.iter().find(|host| host.public_addresses.is_empty()) {
        Some(host) => Err(anyhow!("host {} has no public address; choose the hosts with --host", host.name)),
        None => Ok(()),
    }
}

impl<'a> Records<'a> {
    fn of(request: &'a Request) -> Result<Self> {
        let has_ipv6 = option(request, "ipv6").is_ok_and(|value| value == "true");
        let all = request.hosts.iter().flat_map(|host| host.public_addresses.iter().copied());
        let mut addresses: Vec<IpAddr> = all.filter(|address| has_ipv6 || address.is_ipv4()).collect();
        addresses.sort();
        addresses.dedup();
        ensure!(
            !addresses.is_empty(),
            "no ready host has a public address; give them with --host NAME=ADDRESS"
        );
        let ttl = option(request, "ttl")?.parse().context("the option ttl")?;
        Ok(Self {
            zone: option(request, "zone")?,
            names: option(request, "names")?.split(',').collect(),
            addresses,
            ttl,
        })
    }
}
