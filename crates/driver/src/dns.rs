//! Signed DNS updates (RFC 2136), and the parts of a DNS client that they share with lookups.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use domain::base::iana::{Class, Opcode, Rcode};
use domain::base::message_builder::{AuthorityBuilder, QuestionBuilder};
use domain::base::name::Name;
use domain::base::{Message, MessageBuilder, Rtype, UnknownRecordData};
use domain::rdata::Txt;
use domain::rdata::tsig::Time48;
use domain::tsig::{ClientTransaction, Key};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio::time::timeout;

const UPDATE_TIMEOUT: Duration = Duration::from_secs(20);

/// Changes to one zone, which its server applies together.
pub struct Update(AuthorityBuilder<Vec<u8>>);

/// Returns a TSIG key, or `None` if the algorithm or the name is invalid.
pub fn key(algorithm: &str, name: &str, secret: &[u8]) -> Option<Key> {
    Key::new(algorithm.parse().ok()?, secret, name.parse().ok()?, None, None).ok()
}

pub fn question(name: &str, kind: Rtype, entropy: &Entropy) -> io::Result<QuestionBuilder<Vec<u8>>> {
    let (mut message, mut id) = (MessageBuilder::new_vec().question(), [0; 2]);
    entropy.fill(&mut id);
    message.header_mut().set_id(u16::from_be_bytes(id));
    message.push((parse_name(name)?, kind)).map_err(error)?;
    Ok(message)
}

pub async fn over_tcp(server: impl ToSocketAddrs, request: &[u8]) -> io::Result<Message<Vec<u8>>> {
    let length = u16::try_from(request.len()).map_err(error)?.to_be_bytes();
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&[&length[..], request].concat()).await?;
    let mut bytes = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut bytes).await?;
    Message::from_octets(bytes).map_err(error)
}

pub fn error(cause: impl ToString) -> io::Error {
    io::Error::other(cause.to_string())
}

// === impl Update ===

impl Update {
    pub fn new(zone: &str, entropy: &Entropy) -> io::Result<Self> {
        let mut zone = question(zone, Rtype::SOA, entropy)?;
        zone.header_mut().set_opcode(Opcode::UPDATE);
        Ok(Self(zone.authority()))
    }

    /// Adds a value to a TXT record, or removes the value if there is no `ttl`.
    pub fn edit_text(&mut self, name: &str, value: &str, ttl: Option<u32>) -> io::Result<()> {
        let text = Txt::<Vec<u8>>::build_from_slice(value.as_bytes()).map_err(error)?;
        let class = if ttl.is_some() { Class::IN } else { Class::NONE };
        self.0.push((parse_name(name)?, class, ttl.unwrap_or(0), text)).map_err(error)
    }

    /// Replaces the A and AAAA records of a name.
    pub fn set_addresses(&mut self, name: &str, addresses: &[IpAddr], ttl: u32) -> io::Result<()> {
        let removals = [Rtype::A, Rtype::AAAA].map(|kind| (Class::ANY, 0, kind, Vec::new()));
        let additions = addresses.iter().map(|address| match address {
            IpAddr::V4(address) => (Class::IN, ttl, Rtype::A, address.octets().to_vec()),
            IpAddr::V6(address) => (Class::IN, ttl, Rtype::AAAA, address.octets().to_vec()),
        });
        for (class, ttl, kind, octets) in removals.into_iter().chain(additions) {
            let data = UnknownRecordData::from_octets(kind, octets).map_err(error)?;
            self.0.push((parse_name(name)?, class, ttl, data)).map_err(error)?;
        }
        Ok(())
    }

    /// Sends the update, and verifies the signature of the response.
    pub async fn send(self, server: impl ToSocketAddrs, key: &Key, clock: &Clock) -> io::Result<()> {
        let now = || Time48::from_u64(u64::try_from(clock.unix_ms() / 1_000).unwrap_or(0));
        let mut request = self.0.additional();
        let signature = ClientTransaction::request(key.clone(), &mut request, now()).map_err(error)?;
        let mut response = timeout(UPDATE_TIMEOUT, over_tcp(server, &request.finish())).await??;
        match (response.header().rcode(), signature.answer(&mut response, now())) {
            (Rcode::NOERROR, Ok(())) => Ok(()),
            (code, Ok(())) => {
                Err(error(format!("it responded with {code}: check the zone and its update policy")))
            }
            (code, Err(cause)) => Err(error(format!("it responded with {code}, and TSIG failed: {cause}"))),
        }
    }
}

/// Returns whether a server says that `name` is an alias. It ignores addresses for such a name, and reports success.
pub async fn is_alias(server: impl ToSocketAddrs, name: &str, entropy: &Entropy) -> io::Result<bool> {
    let request = question(name, Rtype::CNAME, entropy)?.finish();
    Ok(timeout(UPDATE_TIMEOUT, over_tcp(server, &request)).await??.header_counts().ancount() > 0)
}

fn parse_name(name: &str) -> io::Result<Name<Vec<u8>>> {
    Name::vec_from_str(name).map_err(error)
}
