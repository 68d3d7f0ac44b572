//! Properties that must hold for any DNS query. Checked by a target in `tests/fuzz/` and by a test.

use std::collections::BTreeMap;

use berth_proto::agent::v1 as wire;
use domain::base::Message;

use super::response::{
    Reply, cname_response, flattened, from_hosted_zones, respond, server_failure, target_query,
};
use super::table::Table;

fn table() -> Table {
    let instance = |number: u32| wire::NamedInstance {
        id: format!("task{number}"),
        address: format!("100.64.0.{number}"),
        port: 8_000 + number,
        alias: "elsewhere.example".to_owned(),
        ..Default::default()
    };
    let name = |name: &str, kinds: &[&str]| wire::Name {
        name: name.to_owned(),
        is_weighted: false,
        ttls_s: kinds.iter().map(|kind| ((*kind).to_owned(), 5)).collect::<BTreeMap<_, _>>(),
        instances: (1..=20).map(instance).collect(),
        endpoint: String::new(),
        relay: None,
    };
    Table::new(&wire::Names {
        is_whole: true,
        zones: vec![wire::NameZone { domain: "a".to_owned(), ttl_s: 5, is_shared: false }],
        names: vec![name("b.a", &["A", "SRV"]), name("c.a", &["CNAME"])],
        hosted: Some(wire::HostedZones {
            zones: vec![wire::HostedZone { domain: "a".to_owned(), ..Default::default() }],
        }),
        records: vec![wire::HostedRecord {
            name: "*.a".to_owned(),
            kind: 33,
            values: vec![vec![0; 7]; 100],
            ..Default::default()
        }],
        balancers: vec![wire::Name { endpoint: "169.254.176.0".to_owned(), ..name("lb", &["A"]) }],
        ..Default::default()
    })
}

/// Asserts that the response to arbitrary bytes can be parsed, has the query's id and respects the size limit. Returns
/// whether there was a response.
pub fn question(bytes: &[u8], chance: u64) -> bool {
    let _ = server_failure(bytes);
    let table = table();
    let hosted = from_hosted_zones(bytes, (&table, std::net::Ipv4Addr::LOCALHOST), chance, None);
    match hosted.unwrap_or_else(|| respond(bytes, (&table, true), chance, None)) {
        Reply::Response(said) => {
            let read = Message::from_octets(said.as_slice()).expect("the response can be parsed");
            assert_eq!(Some(&said[..2]), bytes.get(..2), "it has the number of its question");
            assert!(read.header().qr() && said.len() <= 1_232, "{} bytes", said.len());
            true
        }
        Reply::Alias { name, ttl_s } => {
            let next = target_query(bytes, &name).expect("the query for the alias target can be built");
            let said = cname_response(bytes, (&name, ttl_s), Some(&next));
            assert!(Message::from_octets(flattened(bytes, Some(&said))).is_ok());
            assert!(Message::from_octets(said).is_ok());
            true
        }
        Reply::Forward | Reply::Target(_) | Reply::Ignore => false,
    }
}

#[cfg(test)]
mod tests {
    use berth_process::entropy::Entropy;

    use super::*;

    #[test]
    fn any_query_gets_a_valid_response_or_none() {
        let entropy = Entropy::seeded(7);
        let template = b"\x12\x34\x01\x00\x00\x01\x00\x00\x00\x00\x00\x01\x01b\x01a\x00\x00\x21\x00\x01\x00\x00\x29\x04\xd0\x00\x00\x00\x00\x00\x00";
        assert!(question(template, 1));
        let mut answered = 0;
        for _ in 0..20_000 {
            let mut bytes = template.to_vec();
            for _ in 0..=entropy.below(3) {
                let at = usize::try_from(entropy.below(bytes.len() as u64)).unwrap_or(0);
                bytes[at] = u8::try_from(entropy.below(256)).unwrap_or(0);
            }
            bytes.truncate(usize::try_from(entropy.below(40)).unwrap_or(0).max(3));
            answered += usize::from(question(&bytes, entropy.u64()));
        }
        assert!(answered > 500, "{answered} were answered");
    }
}
