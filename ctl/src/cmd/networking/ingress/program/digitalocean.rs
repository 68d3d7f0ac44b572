//! Assigns a reserved IP of DigitalOcean. Its traffic arrives at a Droplet's anchor address, so hosts need no setting.

use std::net::Ipv4Addr;

use anyhow::Result;
use berth_driver::ingress::Request;
use reqwest::Method;
use serde_json::{Value, json};

use super::api::{Api, Refusal};
use super::{Server, check_servers, items, option, server_of};

pub(super) async fn run(request: &Request) -> Result<()> {
    let api = Api::new(request, "https://api.digitalocean.com/v2")?;
    let path = format!("/reserved_ips/{}", option(request, "floating-ip")?.parse::<Ipv4Addr>()?);
    let mut response = api.get(&path).await?;
    while response["reserved_ip"]["locked"] == true {
        api.pause("an earlier action still locks the reserved IP").await?;
        response = api.get(&path).await?;
    }
    let (reserved, actions) = (&response["reserved_ip"], format!("{path}/actions"));
    let listed = api.list("/droplets?per_page=200", "droplets", "/links/pages/next").await?;
    let in_region = listed.iter().filter(|droplet| droplet["region"]["slug"] == reserved["region"]["slug"]);
    let servers: Vec<Server<'_>> = in_region.map(server).collect();
    let holder = server_of(&request.holder, &servers)?;
    if reserved["droplet"]["id"] == *holder {
        // A reserved IP has no write without an effect. An assignment to no Droplet is invalid, but needs the scope.
        let is_denied = |error: &anyhow::Error| {
            error.downcast_ref::<Refusal>().is_some_and(|it| [401, 403].contains(&it.status.as_u16()))
        };
        api.call(Method::POST, &actions, &json!({ "type": "assign" }))
            .await
            .err()
            .filter(is_denied)
            .map_or(Ok(()), Err)?;
    } else {
        let begun =
            api.call(Method::POST, &actions, &json!({ "type": "assign", "droplet_id": holder })).await?;
        api.await_action(&actions, begun, ["in-progress", "completed"]).await?;
    }
    check_servers(request, &servers)
}

fn server(listed: &Value) -> Server<'_> {
    let addresses = items(&listed["networks"]["v4"]).iter().map(|network| &network["ip_address"]).collect();
    Server { id: &listed["id"], name: &listed["name"], addresses }
}
