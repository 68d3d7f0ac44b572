//! Renders trust stores and the mutual TLS settings of listeners for the routing table.

use std::collections::BTreeSet;

use berth_proto::traffic::v1 as wire;
use berth_types::elbv2::attribute::TLS_HEADERS;
use berth_types::elbv2::trust_store::{is_header_name, renamed_header};
use berth_types::elbv2::{Listener, LoadBalancer};

use crate::state::State;

pub(super) fn settings(listener: &Listener) -> Option<wire::MutualTls> {
    let given = listener.spec.mutual_authentication.as_ref()?;
    // Names that were stored before they had an effect may be invalid.
    let names = listener.settings.attributes.iter().filter(|(_, name)| is_header_name(name));
    let names = names.filter_map(|(key, name)| Some((renamed_header(key)?, name.to_ascii_lowercase())));
    Some(wire::MutualTls {
        trust_store: given.trust_store_arn().to_owned(),
        ignores_expiry: given.ignore_client_certificate_expiry(),
        advertises_names: given.advertise_trust_store_ca_names() == "on",
        header_names: names.collect(),
    })
}

/// Returns the names of the headers for the TLS version and the cipher suite, if the load balancer adds them.
pub(super) fn tls_headers(balancer: &LoadBalancer, listener: &Listener) -> Vec<String> {
    let name = |key: &str| {
        let custom = listener.settings.attributes.get(&format!("routing.http.request.{key}.header_name"));
        custom
            .filter(|name| is_header_name(name))
            .map_or_else(|| key.replace('_', "-"), |name| name.to_ascii_lowercase())
    };
    let keys = ["x_amzn_tls_version", "x_amzn_tls_cipher_suite"].into_iter();
    keys.filter(|_| balancer.attributes().flag(TLS_HEADERS)).map(name).collect()
}

/// Returns the custom header names of all listeners, because several of them may forward to the same targets.
pub(super) fn reserved_headers(balancer: &LoadBalancer) -> Vec<String> {
    let all = balancer.listeners.iter().filter_map(settings).flat_map(|it| it.header_names.into_values());
    let all = all.chain(balancer.listeners.iter().flat_map(|listener| tls_headers(balancer, listener)));
    all.collect::<BTreeSet<_>>().into_iter().collect()
}

/// Returns the first rule of a listener with mutual TLS. Only a proxy that does not know mutual TLS obeys it. It thus
/// also covers a proxy that was rolled back and starts from its cached table.
pub(super) fn rule_for_old_proxies(listener: &Listener) -> Option<wire::Rule> {
    listener.spec.mutual_authentication.as_ref()?;
    let reply = wire::Reply {
        status: 503,
        content_type: "text/plain".to_owned(),
        body: "This listener uses mutual TLS, which needs a newer version of berth-proxy.\n".to_owned(),
    };
    Some(wire::Rule { action: Some(wire::rule::Action::Reply(reply)), ..wire::Rule::default() })
}

/// Renders each trust store that is in use, once for all its listeners.
pub(super) fn trust_stores(view: &State) -> impl Iterator<Item = wire::Certificate> {
    let listeners = view.elb.balancers().flat_map(|balancer| &balancer.listeners);
    let used: BTreeSet<&str> = listeners.filter_map(Listener::trust_store).collect();
    used.into_iter().filter_map(move |arn| {
        let store = view.elb.trust_store(arn, view.scope())?;
        let files = std::iter::once(&store.bundle).chain(store.revocations.values());
        let chain_pem = files.map(|file| &*file.text).collect::<Vec<_>>().join("\n");
        Some(wire::Certificate { arn: arn.to_owned(), chain_pem, ..wire::Certificate::default() })
    })
}

#[cfg(test)]
mod tests {
    use berth_proto::elb::v2 as pb;
    use berth_types::core::wire::Wire;
    use berth_types::elbv2::{Command, trust_store};

    use super::*;
    use crate::elbv2::view::table;

    #[test]
    fn older_versions_cannot_serve_a_listener_with_mutual_tls() {
        let mutual_authentication =
            Some(pb::MutualAuthentication { mode: Some("passthrough".into()), ..Default::default() });
        let spec = Wire::new(pb::Listener {
            protocol: Some("HTTPS".into()),
            mutual_authentication,
            ..Default::default()
        });
        let balancer = LoadBalancer {
            listeners: vec![Listener { spec, ..Listener::default() }],
            ..LoadBalancer::default()
        };
        let listeners = table::listeners(&State::default(), &balancer);
        let first = &listeners[0].rules[0];
        assert!(first.conditions.is_empty());
        assert!(matches!(&first.action, Some(wire::rule::Action::Reply(reply)) if reply.status == 503));
        assert_eq!(Command::PutBalancer(Box::new(balancer)).level(), trust_store::LEVEL);
    }
}
