//! Edits address records in Cloudflare's DNS. A name that Cloudflare proxies stays proxied.

use std::net::IpAddr;

use anyhow::{Context as _, Result, ensure};
use berth_driver::ingress::Request;
use reqwest::Method;
use serde_json::{Value, json};

use super::api::{Api, message};
use super::{Records, items};

/// The TTL that means "automatic". A proxied record has no other.
const AUTOMATIC: u32 = 1;

pub(super) async fn run(request: &Request) -> Result<()> {
    let (api, records) = (Api::new(request, "https://api.cloudflare.com/client/v4")?, Records::of(request)?);
    let is_name =
        |name: &&str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.*".contains(&byte));
    ensure!(
        records.names.iter().chain([&records.zone]).all(is_name),
        "names must be written in ASCII, as in DNS"
    );
    let zones = api.get(&format!("/zones?name={}", records.zone)).await?;
    let zone = zones["result"][0]["id"]
        .as_str()
        .with_context(|| format!("the token has no zone {}", records.zone))?;
    // One name that fails must not keep the others at a dead host.
    let mut result = Ok(());
    for name in &records.names {
        result = result.and(set(&api, &format!("/zones/{zone}/dns_records"), name, &records).await);
    }
    result
}

async fn set(api: &Api<'_>, path: &str, name: &str, records: &Records<'_>) -> Result<()> {
    let listed = api.get(&format!("{path}?name={name}&per_page=1000")).await?;
    let is_address =
        |record: &&Value| record["name"] == name && (record["type"] == "A" || record["type"] == "AAAA");
    let existing: Vec<&Value> = items(&listed["result"]).iter().filter(is_address).collect();
    let proxied = existing.iter().any(|record| record["proxied"] == true);
    let ttl = if proxied { AUTOMATIC } else { records.ttl };
    let (mut missing, mut patches, mut deletes) = (records.addresses.clone(), Vec::new(), Vec::new());
    for record in existing {
        let address = record["content"].as_str().and_then(|text| text.parse::<IpAddr>().ok());
        match missing.extract_if(.., |wanted| Some(*wanted) == address).next() {
            Some(_) => patches.push(json!({ "id": record["id"], "ttl": ttl })),
            None => deletes.push(json!({ "id": record["id"] })),
        }
    }
    let posts = Vec::from_iter(missing.iter().map(|address| {
        let kind = if address.is_ipv4() { "A" } else { "AAAA" };
        json!({ "type": kind, "name": name, "content": address, "ttl": ttl, "proxied": proxied })
    }));
    // A batch deletes first, and does not reach the name servers at once. They would cache that the name is empty.
    let removal = (!deletes.is_empty()).then(|| json!({ "deletes": deletes }));
    for batch in [json!({ "patches": patches, "posts": posts })].into_iter().chain(removal) {
        let response = api
            .call(Method::POST, &format!("{path}/batch"), &batch)
            .await
            .with_context(|| name.to_owned())?;
        ensure!(response["success"] == true, "{name}: {}", message(&response));
    }
    Ok(())
}
