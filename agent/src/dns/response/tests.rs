//! Tests of the responses to DNS queries.

use std::collections::BTreeMap;

use berth_proto::agent::v1 as wire;
use domain::base::iana::Class;

use super::*;

fn instance(id: &str, last: u8, is_ill: bool) -> wire::NamedInstance {
    wire::NamedInstance {
        id: id.to_owned(),
        address: format!("100.64.0.{last}"),
        port: 8_080,
        is_ill,
        ..Default::default()
    }
}

fn table() -> Table {
    let name = |name: &str, kinds: &[&str], instances| wire::Name {
        name: name.to_owned(),
        ttls_s: kinds.iter().map(|kind| ((*kind).to_owned(), 5)).collect::<BTreeMap<_, _>>(),
        instances,
        ..Default::default()
    };
    let alias = wire::NamedInstance { alias: "db.example.com".to_owned(), ..instance("db", 0, false) };
    let many = (1..=20).map(|number| instance(&format!("{number:032}"), number, false)).collect();
    let zone = |domain: &str, is_shared| wire::NameZone { domain: domain.to_owned(), ttl_s: 5, is_shared };
    Table::new(&wire::Names {
        is_whole: true,
        zones: vec![zone("prod", false), zone("shop.example", true)],
        names: vec![
            name("api.prod", &["A", "SRV"], vec![instance("t1", 1, false), instance("t2", 2, true)]),
            name("ill.prod", &["A"], vec![instance("t3", 3, true), instance("t4", 4, true)]),
            name("many.prod", &["A", "SRV"], many),
            name("db.prod", &["CNAME"], vec![alias]),
            name("none.prod", &["A"], Vec::new()),
            name("api.shop.example", &["A"], vec![instance("t5", 5, false)]),
        ],
        balancers: vec![
            wire::Name {
                endpoint: "169.254.176.0".to_owned(),
                ..name("shop.elb.example", &["A"], Vec::new())
            },
            name("own.elb.example", &["A"], vec![instance("", 9, false)]),
        ],
        ..Default::default()
    })
}

fn question(name: &str, kind: Rtype) -> Vec<u8> {
    let mut builder = MessageBuilder::new_vec();
    builder.header_mut().set_id(7);
    let mut builder = builder.question();
    builder.push((name.parse::<Name<Vec<u8>>>().unwrap(), kind, Class::IN)).unwrap();
    builder.finish()
}

fn look_up(name: &str, kind: Rtype) -> Reply {
    respond(&question(name, kind), (&table(), true), 12_345, None)
}

/// Formats a response as `RCODE: answer records | additional records`.
fn read(reply: &Reply) -> String {
    let Reply::Response(bytes) = reply else { return format!("{reply:?}") };
    let message = Message::from_octets(bytes.as_slice()).unwrap();
    let section = |section: domain::base::message::RecordSection<'_, &[u8]>| {
        let records = section.limit_to::<AllRecordData<_, _>>().filter_map(Result::ok);
        let mut records: Vec<String> = records
            .map(|record| format!("{} {} {}", record.owner(), record.rtype(), record.data()))
            .collect();
        records.sort();
        records.join(", ")
    };
    let (responses, more) = (section(message.answer().unwrap()), section(message.additional().unwrap()));
    let cut = if message.header().tc() { " cut" } else { "" };
    format!("{}{cut}: {responses} | {more}", message.header().rcode())
}

#[test]
fn returns_healthy_instances_or_all_if_none_is_healthy() {
    assert_eq!(read(&look_up("api.prod", Rtype::A)), "NOERROR: api.prod A 100.64.0.1 | ");
    assert_eq!(read(&look_up("API.Prod", Rtype::A)), "NOERROR: API.Prod A 100.64.0.1 | ");
    let all = "NOERROR: ill.prod A 100.64.0.3, ill.prod A 100.64.0.4 | ";
    assert_eq!(read(&look_up("ill.prod", Rtype::A)), all);
}

#[test]
fn a_name_without_the_queried_type_is_not_nxdomain() {
    for (name, kind) in [
        ("api.prod", Rtype::AAAA),
        ("api.prod", Rtype::TXT),
        ("none.prod", Rtype::A),
        ("prod", Rtype::A),
        ("t1.api.prod", Rtype::AAAA),
    ] {
        assert_eq!(read(&look_up(name, kind)), "NOERROR:  | ", "{name} {kind}");
    }
    assert_eq!(read(&look_up("nobody.prod", Rtype::AAAA)), "NXDOMAIN:  | ");
}

#[test]
fn srv_responses_include_instance_names_and_addresses() {
    let reported = "NOERROR: api.prod SRV 1 1 8080 t1.api.prod | t1.api.prod A 100.64.0.1";
    assert_eq!(read(&look_up("api.prod", Rtype::SRV)), reported);
    assert_eq!(
        read(&look_up("t2.api.prod", Rtype::A)),
        "NOERROR: t2.api.prod A 100.64.0.2 | ",
        "by its own name"
    );
}

#[test]
fn a_response_has_eight_instances_chosen_at_random() {
    let (table, mut seen) = (table(), BTreeMap::<String, u32>::new());
    for chance in 0..2_000_u64 {
        let reply = respond(
            &question("many.prod", Rtype::A),
            (&table, false),
            chance.wrapping_mul(0x9e37_79b9_7f4a_7c15),
            None,
        );
        let read = read(&reply);
        assert_eq!(read.matches("100.64").count(), 8, "{read}");
        let first = read.split(", ").next().unwrap().to_owned();
        *seen.entry(first).or_default() += 1;
    }
    assert!(seen.len() > 5, "{seen:?}");
    let all = read(&look_up("many.prod", Rtype::SRV));
    assert!(all.contains(" cut"), "more than 512 bytes are asked for over TCP: {all}");
}

#[test]
fn external_names_are_forwarded() {
    assert_eq!(look_up("example.com", Rtype::A), Reply::Forward);
    assert_eq!(look_up("www.shop.example", Rtype::A), Reply::Forward, "others may know it");
    assert_eq!(read(&look_up("api.shop.example", Rtype::A)), "NOERROR: api.shop.example A 100.64.0.5 | ");
}

#[test]
fn load_balancer_names_resolve_to_the_local_proxy_or_are_forwarded() {
    let requested = |name, has_proxy| respond(&question(name, Rtype::A), (&table(), has_proxy), 0, None);
    let here = "NOERROR: shop.elb.example A 169.254.176.0 | ";
    assert_eq!(read(&requested("shop.elb.example", true)), here);
    assert_eq!(requested("shop.elb.example", false), Reply::Forward);
    let own = "NOERROR: own.elb.example A 100.64.0.9 | ";
    assert_eq!([true, false].map(|has_proxy| read(&requested("own.elb.example", has_proxy))), [own, own]);
    assert_eq!(requested("elb.example", true), Reply::Forward, "what is above belongs to others");
}

#[test]
fn a_cname_is_returned_with_the_records_of_its_target() {
    let Reply::Alias { name, ttl_s } = look_up("db.prod", Rtype::A) else { panic!("it is an alias") };
    assert_eq!((name.as_str(), ttl_s), ("db.example.com", 5));
    let first = question("db.prod", Rtype::A);
    let next = target_query(&first, &name).unwrap();
    let next = Message::from_octets(next.as_slice()).unwrap();
    let mut found = MessageBuilder::new_vec().start_answer(&next, Rcode::NOERROR).unwrap();
    let owner = next.sole_question().unwrap();
    found.push((owner.qname(), Ttl::from_secs(60), A::from_octets(10, 0, 0, 9))).unwrap();
    let reported = cname_response(&first, (&name, ttl_s), Some(&found.finish()));
    assert_eq!(
        read(&Reply::Response(reported)),
        "NOERROR: db.example.com A 10.0.0.9, db.prod CNAME db.example.com. | "
    );
}

#[test]
fn a_cname_has_the_response_code_of_its_target() {
    let first = question("db.prod", Rtype::A);
    let outcome = |response: Vec<u8>| read(&Reply::Response(response)).split(':').next().unwrap().to_owned();
    let rows = [
        (Rcode::SERVFAIL, false, "SERVFAIL"),
        (Rcode::NXDOMAIN, false, "NXDOMAIN"),
        (Rcode::NOERROR, true, "NOERROR cut"),
    ];
    for (code, is_truncated, expected) in rows {
        let mut found = MessageBuilder::new_vec();
        found.header_mut().set_rcode(code);
        found.header_mut().set_tc(is_truncated);
        assert_eq!(outcome(cname_response(&first, ("db.example", 5), Some(&found.finish()))), expected);
    }
    assert_eq!(outcome(cname_response(&first, ("db.example", 5), None)), "SERVFAIL");
    assert_eq!(
        outcome(cname_response(&question("db.prod", Rtype::CNAME), ("db.example", 5), None)),
        "NOERROR"
    );
    assert_eq!(outcome(fit_datagram(&first, vec![0; 513]).unwrap()), "NOERROR cut");
}
