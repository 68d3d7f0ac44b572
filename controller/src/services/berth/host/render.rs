//! Hosts and join tokens as the API returns them.

use berth_proto::host::v1 as pb;
use berth_state::state::Installation;
use berth_types::core::id::Region;
use berth_types::core::time::Timestamp;
use berth_types::host::{Host, JoinToken};

pub(super) fn token(token: &JoinToken, view: &Installation, now: Timestamp) -> pb::JoinToken {
    let status = match (token.uses >= token.max_uses, now >= token.expires_at) {
        (true, _) => "USED",
        (false, true) => "EXPIRED",
        (false, false) => "ACTIVE",
    };
    pb::JoinToken {
        token_id: token.id.clone(),
        region: region(token.region.as_ref(), view),
        cluster: token.cluster.to_string(),
        status: status.to_owned(),
        uses: token.uses,
        max_uses: token.max_uses,
        no_proxy: !token.allows_proxy,
        description: token.description.clone(),
        created_at: Some(token.created_at.to_message()),
        expires_at: Some(token.expires_at.to_message()),
    }
}

pub(super) fn host(host: &Host, view: &Installation) -> pb::Host {
    let instance = host.instance.and_then(|id| view.instance_anywhere(id));
    let versions = instance.and_then(|instance| instance.spec.version_info.clone()).unwrap_or_default();
    pb::Host {
        host_id: host.id.clone(),
        name: host.name.clone(),
        region: region(host.region.as_ref(), view),
        cluster: host.cluster.to_string(),
        status: if host.revoked_at.is_some() { "REVOKED" } else { "ACTIVE" }.to_owned(),
        container_instance_id: host.instance.map(|id| id.to_string()).unwrap_or_default(),
        agent_connected: host.revoked_at.is_none() && instance.is_some_and(|instance| instance.has_agent()),
        has_proxy: host.proxy.is_some(),
        token_id: host.token_id.clone(),
        joined_at: Some(host.joined_at.to_message()),
        renewed_at: Some(host.agent.renewed_at.to_message()),
        revoked_at: host.revoked_at.map(Timestamp::to_message),
        version: versions.agent_version().to_owned(),
        commit: versions.agent_hash().to_owned(),
    }
}

/// Returns the shell command that joins a host. Addresses are quoted if they contain more than a name and a port, as
/// IPv6 addresses do.
pub(super) fn join_command(controllers: &[String], ca_pin: &str, token: &str) -> String {
    let mut controllers = controllers.join(",");
    if !controllers.chars().all(|char| char.is_ascii_alphanumeric() || ".,:-_".contains(char)) {
        controllers = format!("'{}'", controllers.replace('\'', r"'\''"));
    }
    format!("berth join --controllers {controllers} --ca-pin {ca_pin} --token {token}")
}

fn region(region: Option<&Region>, view: &Installation) -> String {
    region.map_or_else(|| view.scope().region.clone(), ToString::to_string)
}
