//! A small DNS client: lookups that bypass `/etc/hosts` and search domains, and RFC 2136 updates of TXT records.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use berth_driver::dns::{Update, error, over_tcp, question};
use berth_process::entropy::Entropy;
use berth_proto::admin::v1::AcmeSettings;
use berth_types::acm::settings::is_in_zone;
use berth_validation::acm::settings::{dns_address, dns_host};
use domain::base::Message;
pub(crate) use domain::base::Rtype;
use domain::base::iana::Rcode;
use domain::base::name::ParsedName;
use domain::rdata::AllRecordData;
use domain::tsig::Key;
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::api::Parts;

const PORT: u16 = 53;
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
const TTL_SECONDS: u32 = 10;
/// How many of a zone's name servers are asked for a record.
const MAX_NAME_SERVERS: usize = 8;
/// Names that public DNS has no use for. Only a configured resolver is asked for them. Source: RFC 6761.
const RESERVED: [&str; 7] =
    ["test", "example", "invalid", "localhost", "example.com", "example.net", "example.org"];

/// Asks a list of DNS servers in turn.
#[derive(Clone)]
pub(crate) struct Resolver {
    servers: Vec<SocketAddr>,
    is_system: bool,
    entropy: Entropy,
}

/// A change to the values of a TXT record. Its other values stay, because a name and its wildcard share the record.
#[derive(Clone, Copy)]
pub(super) enum Edit {
    Add,
    Remove,
}

/// Sends a signed update of one TXT value, and verifies the signature of the response.
pub(super) async fn update(
    settings: &AcmeSettings,
    key: &Key,
    (edit, name, value): (Edit, &str, &str),
    parts: &Parts,
) -> io::Result<()> {
    let mut update = Update::new(&settings.dns_zone, &parts.entropy)?;
    update.edit_text(name, value, matches!(edit, Edit::Add).then_some(TTL_SECONDS))?;
    let server = dns_host(&settings.dns_server).ok_or_else(|| error("its address is invalid"))?;
    update.send(server, key, &parts.clock.host()).await
}

// === impl Resolver ===

impl Resolver {
    /// Returns the resolver of the settings, or else that of this host.
    pub(crate) async fn new(settings: &AcmeSettings, parts: &Parts) -> Self {
        let own = dns_address(&settings.resolver);
        let mut servers: Vec<SocketAddr> = own.into_iter().collect();
        if let Some(path) = parts.acme.resolv_conf.as_ref().filter(|_| own.is_none()) {
            let text = tokio::fs::read(path).await.unwrap_or_default();
            let (config, _) = resolv_conf::Config::parse_with_errors(&text);
            servers
                .extend(config.nameservers.into_iter().map(|address| SocketAddr::new(address.into(), PORT)));
        }
        Self { servers, is_system: own.is_none(), entropy: parts.entropy.clone() }
    }

    /// Returns the sorted values of a record. A name that does not exist has none.
    pub(crate) async fn lookup(&self, name: &str, kind: Rtype) -> io::Result<Vec<String>> {
        if self.is_system && RESERVED.iter().any(|zone| is_in_zone(name, zone)) {
            return Err(error("the name is reserved for examples and tests"));
        }
        let mut last = error("no DNS server is known");
        for server in &self.servers {
            match timeout(QUERY_TIMEOUT, self.ask(*server, name, kind)).await {
                Ok(Ok(values)) => return Ok(values),
                Ok(Err(cause)) => last = error(format!("DNS server {server}: {cause}")),
                Err(_) => last = error(format!("DNS server {server} did not respond")),
            }
        }
        Err(last)
    }

    /// Returns a resolver for each authoritative server of `zone`, or this one if none is found.
    pub(super) async fn authorities(&self, zone: &str) -> Vec<Self> {
        let mut all = Vec::new();
        let mut hosts = self.lookup(zone, Rtype::NS).await.unwrap_or_default();
        hosts.truncate(MAX_NAME_SERVERS);
        for host in hosts {
            let found = self.lookup(&host, Rtype::A).await.unwrap_or_default();
            let server = found.first().and_then(|address| dns_address(address));
            all.extend(server.map(|server| Self { servers: vec![server], ..self.clone() }));
        }
        if all.is_empty() { vec![self.clone()] } else { all }
    }

    async fn ask(&self, server: SocketAddr, name: &str, kind: Rtype) -> io::Result<Vec<String>> {
        let mut request = question(name, kind, &self.entropy)?;
        request.header_mut().set_rd(true);
        let request = request.into_message();
        let any: IpAddr =
            if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0)).await?;
        socket.connect(server).await?;
        socket.send(request.as_slice()).await?;
        let mut bytes = Vec::with_capacity(4_096);
        socket.recv_buf(&mut bytes).await?;
        let mut response = Message::from_octets(bytes).map_err(error)?;
        if response.header().tc() {
            response = over_tcp(server, request.as_slice()).await?;
        }
        match response.header().rcode() {
            Rcode::NOERROR | Rcode::NXDOMAIN if response.is_answer(&request) => values(&response, kind),
            Rcode::NOERROR | Rcode::NXDOMAIN => Err(error("it answered another question")),
            code => Err(error(format!("it responded with {code}"))),
        }
    }
}

fn values(response: &Message<Vec<u8>>, kind: Rtype) -> io::Result<Vec<String>> {
    let mut values = Vec::new();
    for record in response.answer().map_err(error)?.limit_to::<AllRecordData<_, ParsedName<_>>>() {
        let record = record.map_err(error)?;
        values.push(match record.data() {
            _ if record.rtype() != kind => continue,
            AllRecordData::Txt(text) => text.iter().map(String::from_utf8_lossy).collect::<String>(),
            other => other.to_string().trim_end_matches('.').to_lowercase(),
        });
    }
    values.sort();
    Ok(values)
}
