//! Assigns a Floating IP of Hetzner Cloud.

use anyhow::{Context as _, Result, ensure};
use berth_driver::ingress::Request;
use reqwest::Method;
use serde_json::{Value, json};

use super::api::Api;
use super::{Server, check_servers, items, option, server_of};

const NEXT_PAGE: &str = "/meta/pagination/next_page";

pub(super) async fn run(request: &Request) -> Result<()> {
    let (api, address) =
        (Api::new(request, "https://api.hetzner.cloud/v1")?, option(request, "floating-ip")?);
    let all = api.list("/floating_ips?per_page=50", "floating_ips", NEXT_PAGE).await?;
    let floating = all.iter().find(|it| it["ip"] == address);
    let floating = floating.with_context(|| format!("the token's project has no Floating IP {address}"))?;
    let listed = api.list("/servers?per_page=50", "servers", NEXT_PAGE).await?;
    let servers: Vec<Server<'_>> = listed.iter().map(server).collect();
    let holder = server_of(&request.holder, &servers)?;
    let path = format!("/floating_ips/{}", floating["id"].as_u64().unwrap_or(0));
    if floating["server"] == *holder {
        api.call(Method::PUT, &path, &json!({ "name": floating["name"] })).await?;
    } else {
        let begun =
            api.call(Method::POST, &format!("{path}/actions/assign"), &json!({ "server": holder })).await?;
        api.await_action("/actions", begun, ["running", "success"]).await?;
    }
    ensure!(floating["blocked"] != true, "Hetzner has blocked {address}");
    check_servers(request, &servers)
}

fn server(listed: &Value) -> Server<'_> {
    let networks = items(&listed["private_net"]).iter().chain([&listed["public_net"]["ipv4"]]);
    Server {
        id: &listed["id"],
        name: &listed["name"],
        addresses: networks.map(|network| &network["ip"]).collect(),
    }
}
