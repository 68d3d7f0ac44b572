//! Validates changes to the ACME settings.

use core::net::{IpAddr, SocketAddr};

use berth_proto::admin::v1 as pb;
use berth_state::command::Command;
use berth_state::state::Installation;
use berth_types::acm;
use berth_types::acm::limits::{ACME_CA_BYTES, ACME_SETTING_BYTES};
use berth_types::acm::settings::{Settings, is_localhost};
use berth_types::core::error::ApiError;
use berth_types::core::http_url;
use berth_types::core::wire::Wire;

use super::domain_name;
use crate::{Accepted, Admission};

const TSIG_ALGORITHMS: [&str; 3] = ["hmac-sha256", "hmac-sha384", "hmac-sha512"];
const DNS_PORT: u16 = 53;
/// Leaves room for the label of a delegated name within the 253 characters of a domain name.
const MAX_ZONE_LENGTH: usize = 219;

/// The secrets of a request, already encrypted. `None` keeps the stored value, and an empty one removes it.
#[derive(Clone, Debug, Default)]
pub struct SealedSecrets {
    pub eab_key: Option<Vec<u8>>,
    pub tsig_secret: Option<Vec<u8>>,
}

/// Validates UpdateAcmeSettings. `flag` is the controller's `--acme-directory`.
pub fn update(
    request: &pb::UpdateAcmeSettingsRequest,
    secrets: &SealedSecrets,
    flag: Option<&str>,
    view: &Installation,
) -> Accepted<()> {
    let (known, before) = (view.stored_acme().cloned().unwrap_or_default(), view.acme(flag));
    let spec = merged(request, &before)?;
    let secret = |given: &Option<Vec<u8>>, stored: Vec<u8>, is_used: bool| {
        given.clone().unwrap_or_else(|| if is_used { stored } else { Vec::new() })
    };
    let next = Settings {
        sealed_eab_key: secret(&secrets.eab_key, known.sealed_eab_key, spec.eab_key_id == before.eab_key_id),
        sealed_tsig_secret: secret(
            &secrets.tsig_secret,
            known.sealed_tsig_secret,
            !spec.dns_server.is_empty(),
        ),
        generation: known.generation + 1,
        spec: Wire::new(spec),
    };
    check_server(&next)?;
    check_dns(&next)?;
    Ok(((), Command::Acm(acm::Command::PutSettings(Box::new(next)))))
}

/// Parses `ADDRESS[:PORT]` of a DNS server.
pub fn dns_address(text: &str) -> Option<SocketAddr> {
    text.parse().ok().or_else(|| Some(SocketAddr::new(text.parse::<IpAddr>().ok()?, DNS_PORT)))
}

/// Parses `HOST[:PORT]` of a DNS server.
pub fn dns_host(text: &str) -> Option<(String, u16)> {
    if let Some(address) = dns_address(text) {
        return Some((address.ip().to_string(), address.port()));
    }
    let (host, port) = match text.split_once(':') {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (text, DNS_PORT),
    };
    is_plain_name(host).then(|| (host.to_owned(), port))
}

/// Returns whether certificates are ordered from an ACME server.
pub(crate) fn is_enabled(admission: &Admission) -> bool {
    admission.installation.stored_acme().map_or(admission.has_issuer, |stored| stored.spec.enabled)
}

/// Returns whether certificates are ordered for the generated host names of gateways. Under `localhost` such orders
/// fail, so only `--acme-directory` asks for them, as it always has.
pub(crate) fn is_enabled_for_gateways(admission: &Admission) -> bool {
    is_enabled(admission) && (admission.has_issuer || !is_localhost(&admission.domain))
}

/// Returns whether DNS-01 records can be written.
pub(crate) fn has_dns(admission: &Admission) -> bool {
    admission.installation.stored_acme().is_some_and(|stored| !stored.spec.dns_zone.is_empty())
}

fn merged(
    request: &pb::UpdateAcmeSettingsRequest,
    before: &pb::AcmeSettings,
) -> Result<pb::AcmeSettings, ApiError> {
    let mut spec = pb::AcmeSettings { from_flags: false, ..before.clone() };
    spec.enabled = request.enabled.unwrap_or(spec.enabled);
    // A binding is valid at one CA only.
    if request.directory.as_ref().is_some_and(|given| *given != spec.directory) {
        spec.eab_key_id.clear();
    }
    let ends_dns = request.dns_zone.as_deref() == Some("");
    if ends_dns || !request.dns_program().is_empty() {
        (spec.dns_server, spec.tsig_key_name, spec.tsig_algorithm) = Default::default();
    }
    if ends_dns || !request.dns_server().is_empty() {
        spec.dns_program.clear();
    }
    let mut addresses = spec.public_addresses.join(",");
    for (name, given, field) in [
        ("directory", &request.directory, &mut spec.directory),
        ("email address", &request.email, &mut spec.email),
        ("EAB key id", &request.eab_key_id, &mut spec.eab_key_id),
        ("DNS zone", &request.dns_zone, &mut spec.dns_zone),
        ("DNS server", &request.dns_server, &mut spec.dns_server),
        ("TSIG key name", &request.tsig_key_name, &mut spec.tsig_key_name),
        ("TSIG algorithm", &request.tsig_algorithm, &mut spec.tsig_algorithm),
        ("DNS program", &request.dns_program, &mut spec.dns_program),
        ("resolver", &request.resolver, &mut spec.resolver),
        ("list of public addresses", &request.public_addresses, &mut addresses),
    ] {
        let Some(given) = given else { continue };
        require(
            given.len() <= ACME_SETTING_BYTES && given.bytes().all(|byte| byte.is_ascii_graphic()),
            &format!("The {name} must be at most {ACME_SETTING_BYTES} ASCII characters, without spaces."),
        )?;
        field.clone_from(given);
    }
    spec.public_addresses = addresses.split_terminator(',').map(str::to_owned).collect();
    spec.ca_pem = request.ca_pem.clone().unwrap_or(spec.ca_pem);
    spec.dns_zone = spec.dns_zone.trim_end_matches('.').to_lowercase();
    if !spec.dns_server.is_empty() && spec.tsig_algorithm.is_empty() {
        spec.tsig_algorithm = TSIG_ALGORITHMS[0].to_owned();
    }
    Ok(spec)
}

fn check_server(Settings { spec, sealed_eab_key, .. }: &Settings) -> Result<(), ApiError> {
    let is_url = http_url::parse(&spec.directory).is_some_and(|url| !url.authority.contains('@'));
    require(
        is_url || (!spec.enabled && spec.directory.is_empty()),
        "The ACME directory must be an http or https URL, without a user name.",
    )?;
    let is_email =
        spec.email.split_once('@').is_some_and(|(user, host)| !user.is_empty() && is_plain_name(host));
    require(spec.email.is_empty() || is_email, "The email address must be of the form you@example.com.")?;
    require(
        spec.ca_pem.len() <= ACME_CA_BYTES && !spec.ca_pem.contains("PRIVATE KEY"),
        &format!("The CA certificates must be at most {ACME_CA_BYTES} bytes, without a private key."),
    )?;
    require(
        spec.eab_key_id.is_empty() == sealed_eab_key.is_empty(),
        "External account binding needs both a key id and an HMAC key.",
    )
}

fn check_dns(Settings { spec, sealed_tsig_secret, .. }: &Settings) -> Result<(), ApiError> {
    require(
        spec.resolver.is_empty() || dns_address(&spec.resolver).is_some(),
        "The resolver must be an IP address, with an optional port.",
    )?;
    require(
        spec.public_addresses.iter().all(|text| text.parse::<IpAddr>().is_ok()),
        "The public addresses must be IP addresses.",
    )?;
    let (zone, has_server, has_program) =
        (&spec.dns_zone, !spec.dns_server.is_empty(), !spec.dns_program.is_empty());
    require(
        if zone.is_empty() { !has_server && !has_program } else { has_server != has_program },
        "DNS-01 needs a zone, and either a DNS server or a DNS program.",
    )?;
    require(
        zone.is_empty() || (zone.len() <= MAX_ZONE_LENGTH && domain_name(&format!("a.{zone}")).is_ok()),
        &format!("The DNS zone must be a name such as example.com, of at most {MAX_ZONE_LENGTH} characters."),
    )?;
    // Only a plain file name, so that a caller can run nothing but what the operator has put there.
    require(
        !has_program || is_plain_name(&spec.dns_program),
        "The DNS program must be the name of a file in the controllers' --acme-dns-dir, not a path.",
    )?;
    if !has_server {
        let has_key = !spec.tsig_key_name.is_empty() || !sealed_tsig_secret.is_empty();
        return require(!has_key && spec.tsig_algorithm.is_empty(), "A TSIG key needs a DNS server.");
    }
    require(dns_host(&spec.dns_server).is_some(), "The DNS server must be of the form HOST[:PORT].")?;
    require(
        is_plain_name(&spec.tsig_key_name) && !sealed_tsig_secret.is_empty(),
        "A DNS server needs the name and the secret of a TSIG key.",
    )?;
    require(
        TSIG_ALGORITHMS.contains(&spec.tsig_algorithm.as_str()),
        &format!("The TSIG algorithm must be one of {}.", TSIG_ALGORITHMS.join(", ")),
    )
}

pub(crate) fn is_plain_name(text: &str) -> bool {
    !text.is_empty()
        && !text.starts_with('.')
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

pub(crate) fn require(is_valid: bool, text: &str) -> Result<(), ApiError> {
    if is_valid { Ok(()) } else { Err(ApiError::invalid(text)) }
}
