//! Builds DNS responses from the local table. Does no I/O.

use std::net::Ipv4Addr;

use domain::base::iana::{Class, Opcode, Rcode};
use domain::base::message_builder::{AdditionalBuilder, AnswerBuilder, PushError};
use domain::base::name::{Name, ToName as _};
use domain::base::rdata::UnknownRecordData;
use domain::base::{Message, MessageBuilder, Rtype, Serial, StaticCompressor, Ttl};
use domain::rdata::{A, Aaaa, AllRecordData, Cname, Ptr, Soa, Srv};

use super::hosted_zones::ZoneLookup;
use super::table::{Entry, Instance, Lookup, Table, Zone};

/// Maximum number of instances in one DNS response. Source: Cloud Map guide, "MULTIVALUE".
const MAX_INSTANCES: usize = 8;
/// Bounds for UDP responses: every client accepts `MIN_UDP_BYTES`, and `MAX_UDP_BYTES` avoids IP fragmentation. Source: RFC
/// 1035, section 4.2.1, and DNS flag day 2020.
const MIN_UDP_BYTES: usize = 512;
const MAX_UDP_BYTES: u16 = 1_232;
/// The size of an OPT record without options. Source: RFC 6891, section 6.1.2.
const OPT_BYTES: usize = 11;

/// The default zone settings for a DNS name that is in no zone. Such a name is treated as a zone of its own.
const STANDALONE_ZONE: Zone = Zone { ttl_s: 5, is_shared: false };

/// The result of looking up a DNS query in the local table.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reply {
    /// The encoded response to send to the client.
    Response(Vec<u8>),
    /// The query must be forwarded to the upstream servers.
    Forward,
    /// A CNAME record. Its target must be resolved, and the target's records are returned with it.
    Alias {
        /// The target of the CNAME record.
        name: String,
        /// The TTL of the CNAME record, in seconds.
        ttl_s: u32,
    },
    /// A Route 53 alias: the records of this target name are returned under the queried name.
    Target(String),
    /// The message is not a valid query, and gets no response.
    Ignore,
}

type Builder = StaticCompressor<Vec<u8>>;

/// Looks up a query in the table. `chance` is a random number that selects and orders the instances. `limit` is the
/// maximum response size for TCP. If it is `None`, the client's UDP limit applies.
pub(super) fn respond(
    question: &[u8],
    (table, has_proxy): (&Table, bool),
    chance: u64,
    limit: Option<usize>,
) -> Reply {
    let Ok(message) = Message::from_octets(question) else { return Reply::Ignore };
    if message.header().qr() {
        return Reply::Ignore;
    }
    if message.header().opcode() != Opcode::QUERY {
        return to_reply(error(&message, Rcode::NOTIMP));
    }
    let Ok(requested) = message.sole_question() else { return to_reply(error(&message, Rcode::FORMERR)) };
    let name = requested.qname().to_string().trim_end_matches('.').to_ascii_lowercase();
    let alone = || table.has_name(&name).then_some((name.as_str(), STANDALONE_ZONE));
    let zone = table.zone(&name).or_else(alone).filter(|_| requested.qclass() == Class::IN);
    let Some((domain, zone)) = zone else { return Reply::Forward };
    let entry = match table.find(&name) {
        Lookup::Entry(entry) => Some(entry),
        Lookup::Empty => None,
        Lookup::Missing if zone.is_shared => return Reply::Forward,
        Lookup::Missing => return to_reply(negative_response(&message, Rcode::NXDOMAIN, (domain, zone))),
    };
    let Some(entry) = entry else {
        return to_reply(negative_response(&message, Rcode::NOERROR, (domain, zone)));
    };
    // A Service Connect name resolves to this host's proxy endpoint if a proxy is running. Without a proxy, it does so
    // only if the service's traffic must go through the agent's fallback relay.
    let through = entry.endpoint.filter(|_| has_proxy || entry.needs_relay()).map(Instance::for_endpoint);
    let reported = through.as_ref().map_or_else(|| choose_instances(&entry, chance), |one| vec![one]);
    if entry.is_shared && reported.is_empty() {
        return Reply::Forward;
    }
    if let Some(ttl_s) = entry.ttl_s("CNAME") {
        return match reported.first() {
            Some(one) => Reply::Alias { name: one.alias.clone(), ttl_s },
            None => to_reply(negative_response(&message, Rcode::NOERROR, (domain, zone))),
        };
    }
    let limit = limit.unwrap_or_else(|| datagram_bytes(&message));
    match records(&message, requested.qtype(), (&name, &entry, &reported), limit) {
        Ok(Some(answer)) => Reply::Response(answer),
        Ok(None) => to_reply(negative_response(&message, Rcode::NOERROR, (domain, zone))),
        Err(_) => to_reply(error(&message, Rcode::SERVFAIL)),
    }
}

/// Returns the response if the query is for a name or an address in one of the client's networks.
pub(super) fn for_client(
    question: &[u8],
    table: &Table,
    client: Ipv4Addr,
    limit: Option<usize>,
) -> Option<Vec<u8>> {
    let message = Message::from_octets(question).ok()?;
    let is_query = !message.header().qr() && message.header().opcode() == Opcode::QUERY;
    let requested =
        message.sole_question().ok().filter(|requested| is_query && requested.qclass() == Class::IN)?;
    let name = requested.qname().to_string().trim_end_matches('.').to_ascii_lowercase();
    let ttl = Ttl::from_secs(STANDALONE_ZONE.ttl_s);
    if let Some(reversed) = name.strip_suffix(".in-addr.arpa").filter(|_| requested.qtype() == Rtype::PTR) {
        let address = Ipv4Addr::from_bits(reversed.parse::<Ipv4Addr>().ok()?.to_bits().swap_bytes());
        let target = table.aliases.reverse(address, client)?.parse::<Name<Vec<u8>>>().ok()?;
        let mut builder = begin(&message, Rcode::NOERROR).ok()?;
        builder.push((requested.qname(), ttl, Ptr::new(target))).ok()?;
        return Some(finish(&message, builder.additional()));
    }
    let addresses = table.aliases.resolve(&name, client)?;
    if requested.qtype() != Rtype::A {
        return negative_response(&message, Rcode::NOERROR, (&name, STANDALONE_ZONE)).ok();
    }
    let mut builder = begin(&message, Rcode::NOERROR).ok()?;
    builder.set_push_limit(limit.unwrap_or_else(|| datagram_bytes(&message)).saturating_sub(OPT_BYTES));
    let is_cut =
        addresses.into_iter().any(|address| builder.push((requested.qname(), ttl, A::new(address))).is_err());
    builder.header_mut().set_tc(is_cut);
    builder.clear_push_limit();
    Some(finish(&message, builder.additional()))
}

/// Looks up a query in the Route 53 hosted zones. Names of services and load balancers take precedence.
pub(super) fn from_hosted_zones(
    question: &[u8],
    (table, client): (&Table, Ipv4Addr),
    chance: u64,
    limit: Option<usize>,
) -> Option<Reply> {
    let message = Message::from_octets(question).ok()?;
    let is_query = !message.header().qr() && message.header().opcode() == Opcode::QUERY;
    let requested =
        message.sole_question().ok().filter(|requested| is_query && requested.qclass() == Class::IN)?;
    let name = requested.qname().to_string().trim_end_matches('.').to_ascii_lowercase();
    let found = table.hosted.find(&name, requested.qtype(), client, chance);
    let sets = match found.filter(|_| !matches!(table.find(&name), Lookup::Entry(_)))? {
        ZoneLookup::Records(sets) => sets,
        // The hosted zone lacks this name, but the name belongs to a Cloud Map namespace. Leave the answer to the
        // namespace lookup.
        ZoneLookup::Missing(_) if table.zone(&name).is_some() => return None,
        ZoneLookup::Missing(domain) => {
            return Some(to_reply(negative_response(&message, Rcode::NXDOMAIN, (domain, STANDALONE_ZONE))));
        }
        ZoneLookup::NoData(domain) => {
            return Some(to_reply(negative_response(&message, Rcode::NOERROR, (domain, STANDALONE_ZONE))));
        }
    };
    if let Some(set) = sets.first().filter(|set| !set.target.is_empty()) {
        let (name, ttl_s) = (set.target.clone(), set.ttl_s);
        return Some(if set.is_alias { Reply::Target(name) } else { Reply::Alias { name, ttl_s } });
    }
    let mut builder = begin(&message, Rcode::NOERROR).ok()?;
    builder.set_push_limit(limit.unwrap_or_else(|| datagram_bytes(&message)).saturating_sub(OPT_BYTES));
    for (set, value) in sets.iter().flat_map(|set| set.values.iter().map(move |value| (set, value))) {
        let data = UnknownRecordData::from_octets(requested.qtype(), value.as_slice()).ok()?;
        if builder.push((requested.qname(), Ttl::from_secs(set.ttl_s), data)).is_err() {
            builder.header_mut().set_tc(true);
            break;
        }
    }
    builder.clear_push_limit();
    Some(Reply::Response(finish(&message, builder.additional())))
}

/// Builds the response for a Route 53 alias from the response for its target.
pub(super) fn flattened(question: &[u8], found: Option<&[u8]>) -> Vec<u8> {
    let Ok(message) = Message::from_octets(question) else { return Vec::new() };
    let flatten = || -> Option<Vec<u8>> {
        let (requested, found) = (message.sole_question().ok()?, Message::from_octets(found?).ok()?);
        // Do not pass on NXDOMAIN, because the DNS alias exists even if its target does not.
        let code = Some(found.header().rcode()).filter(|code| *code != Rcode::NXDOMAIN);
        let mut builder = begin(&message, code.unwrap_or(Rcode::NOERROR)).ok()?;
        builder.header_mut().set_tc(found.header().tc());
        let records = found.answer().ok()?.limit_to::<AllRecordData<_, _>>().filter_map(Result::ok);
        for record in records.filter(|record| record.rtype() == requested.qtype()) {
            builder.push((requested.qname(), record.ttl(), record.into_data())).ok()?;
        }
        Some(finish(&message, builder.additional()))
    };
    flatten().or_else(|| error(&message, Rcode::SERVFAIL).ok()).unwrap_or_default()
}

/// Builds the query for `name`, the target of an alias, with the id and record type of the original query.
pub(super) fn target_query(question: &[u8], name: &str) -> Option<Vec<u8>> {
    let message = Message::from_octets(question).ok()?;
    let requested = message.sole_question().ok()?;
    let mut builder = MessageBuilder::new_vec();
    builder.header_mut().set_id(message.header().id());
    builder.header_mut().set_rd(true);
    let mut builder = builder.question();
    builder.push((name.parse::<Name<Vec<u8>>>().ok()?, requested.qtype())).ok()?;
    Some(builder.finish())
}

/// Builds the response for a CNAME record from the response for its target.
pub(super) fn cname_response(question: &[u8], alias: (&str, u32), found: Option<&[u8]>) -> Vec<u8> {
    let Ok(message) = Message::from_octets(question) else { return Vec::new() };
    let join = || -> Option<Vec<u8>> {
        let requested = message.sole_question().ok()?;
        let (name, ttl_s) = (alias.0.parse::<Name<Vec<u8>>>().ok()?, alias.1);
        // The response code is that of the last name in the CNAME chain. Source: RFC 6604, section 3.
        let found =
            if requested.qtype() == Rtype::CNAME { None } else { Some(Message::from_octets(found?).ok()?) };
        let mut builder =
            begin(&message, found.as_ref().map_or(Rcode::NOERROR, |found| found.header().rcode())).ok()?;
        builder.push((requested.qname(), Ttl::from_secs(ttl_s), Cname::new(name))).ok()?;
        if let Some(found) = found {
            builder.header_mut().set_tc(found.header().tc());
            let records = found.answer().ok()?.limit_to::<AllRecordData<_, _>>();
            for record in records.filter_map(Result::ok) {
                builder.push(record).ok()?;
            }
        }
        Some(finish(&message, builder.additional()))
    };
    join().or_else(|| error(&message, Rcode::SERVFAIL).ok()).unwrap_or_default()
}

/// Returns the response if it fits the client's UDP limit, or else a truncated response that makes the client retry
/// over TCP.
pub(super) fn fit_datagram(question: &[u8], response: Vec<u8>) -> Option<Vec<u8>> {
    let message = Message::from_octets(question).ok()?;
    if response.len() <= datagram_bytes(&message) {
        return Some(response);
    }
    let mut builder = begin(&message, Rcode::NOERROR).ok()?;
    builder.header_mut().set_tc(true);
    Some(finish(&message, builder.additional()))
}

/// The largest response that the client accepts over UDP.
fn datagram_bytes(message: &Message<&[u8]>) -> usize {
    message.opt().map_or(0, |opt| usize::from(opt.udp_payload_size().min(MAX_UDP_BYTES))).max(MIN_UDP_BYTES)
}

/// Builds a SERVFAIL response, for a query that no upstream server responded to.
pub(super) fn server_failure(question: &[u8]) -> Option<Vec<u8>> {
    error(&Message::from_octets(question).ok()?, Rcode::SERVFAIL).ok()
}

fn to_reply(response: Result<Vec<u8>, PushError>) -> Reply {
    response.map_or(Reply::Ignore, Reply::Response)
}

/// Picks the instances for one response at random: from the healthy instances, or from all if none is healthy.
pub(super) fn choose_instances(entry: &Entry, chance: u64) -> Vec<&Instance> {
    let any_well = entry.instances.iter().any(|instance| !instance.is_unhealthy);
    let mut found: Vec<&Instance> =
        entry.instances.iter().filter(|instance| !instance.is_unhealthy || !any_well).collect();
    let most = if entry.is_weighted { 1 } else { MAX_INSTANCES }.min(found.len());
    let mut chance = chance;
    for place in 0..most {
        // Divide the random number by the count of remaining instances. The remainder picks an instance, and the
        // quotient seeds the next random number.
        let left = u64::try_from(found.len() - place).unwrap_or(1);
        found.swap(place, place + usize::try_from(chance % left).unwrap_or(0));
        chance = (chance / left) ^ chance.rotate_left(23);
    }
    found.truncate(most);
    found
}

/// Builds a response with the records of type `kind`. Returns `None` if the name has no such records.
fn records(
    message: &Message<&[u8]>,
    kind: Rtype,
    (name, entry, reported): (&str, &Entry, &[&Instance]),
    limit: usize,
) -> Result<Option<Vec<u8>>, PushError> {
    let is_of_instance = entry.instances.len() == 1 && entry.ttl_s("SRV").is_some();
    let ttl_of = |kind: &str| entry.ttl_s(kind).or_else(|| is_of_instance.then(|| entry.max_ttl_s()));
    let mut builder = begin(message, Rcode::NOERROR)?;
    let owner = message.sole_question().map_err(|_| PushError::ShortBuf)?;
    let owner = owner.qname();
    let mut any = false;
    builder.set_push_limit(limit.saturating_sub(OPT_BYTES));
    let mut push = |builder: &mut AnswerBuilder<Builder>, one: &Instance| -> Result<(), PushError> {
        let (address, address_v6) = (one.v4.map(A::new), one.v6.map(Aaaa::new));
        match (kind, address, address_v6) {
            (Rtype::A, Some(address), _) => {
                let Some(ttl_s) = ttl_of("A") else { return Ok(()) };
                builder.push((owner, Ttl::from_secs(ttl_s), address))?;
            }
            (Rtype::AAAA, _, Some(address)) => {
                let Some(ttl_s) = ttl_of("AAAA") else { return Ok(()) };
                builder.push((owner, Ttl::from_secs(ttl_s), address))?;
            }
            (Rtype::SRV, ..) => {
                let Some(ttl_s) = entry.ttl_s("SRV") else { return Ok(()) };
                let Some(target) = instance_name(one, name) else { return Ok(()) };
                builder.push((owner, Ttl::from_secs(ttl_s), Srv::new(1, 1, one.port, target)))?;
            }
            _ => return Ok(()),
        }
        any = true;
        Ok(())
    };
    let cut = reported.iter().any(|one| push(&mut builder, one).is_err());
    if !any {
        return Ok(None);
    }
    builder.header_mut().set_tc(cut);
    let mut builder = builder.additional();
    if kind == Rtype::SRV {
        for one in reported {
            let Some(owner) = instance_name(one, name) else { continue };
            let ttl = Ttl::from_secs(entry.max_ttl_s());
            // Additional records that do not fit are omitted. The client can query them separately.
            let _ = one.v4.map(|address| builder.push((&owner, ttl, A::new(address))));
            let _ = one.v6.map(|address| builder.push((&owner, ttl, Aaaa::new(address))));
        }
    }
    builder.clear_push_limit();
    Ok(Some(finish(message, builder)))
}

/// Returns an instance's own DNS name: its id followed by the service's name.
fn instance_name(instance: &Instance, name: &str) -> Option<Name<Vec<u8>>> {
    format!("{}.{name}", instance.id).parse().ok()
}

/// Builds a negative response, with an SOA record that says how long it may be cached.
fn negative_response(
    message: &Message<&[u8]>,
    code: Rcode,
    (domain, zone): (&str, Zone),
) -> Result<Vec<u8>, PushError> {
    let mut builder = begin(message, code)?.authority();
    if let Ok(domain) = domain.parse::<Name<Vec<u8>>>() {
        let ttl = Ttl::from_secs(zone.ttl_s);
        // The zone is never transferred, so its serial number and timers are arbitrary.
        let serial = Serial(1);
        let soa = Soa::new(domain.to_vec(), domain.to_vec(), serial, Ttl::HOUR, Ttl::HOUR, Ttl::HOUR, ttl);
        builder.push((domain, ttl, soa))?;
    }
    Ok(finish(message, builder.additional()))
}

fn error(message: &Message<&[u8]>, code: Rcode) -> Result<Vec<u8>, PushError> {
    Ok(finish(message, begin(message, code)?.additional()))
}

fn begin(message: &Message<&[u8]>, code: Rcode) -> Result<AnswerBuilder<Builder>, PushError> {
    let target = StaticCompressor::new(Vec::with_capacity(MIN_UDP_BYTES));
    let builder = MessageBuilder::from_target(target).map_err(|_| PushError::ShortBuf)?;
    let mut builder = builder.start_answer(message, code)?;
    builder.header_mut().set_aa(true);
    builder.header_mut().set_ra(true);
    Ok(builder)
}

/// Finishes a response, adding an OPT record if the query used EDNS.
fn finish(message: &Message<&[u8]>, mut builder: AdditionalBuilder<Builder>) -> Vec<u8> {
    if message.opt().is_some() {
        let _ = builder.opt(|opt| {
            opt.set_udp_payload_size(MAX_UDP_BYTES);
            Ok(())
        });
    }
    builder.finish().into_target()
}

#[cfg(test)]
mod tests;
