//! Validates Certificate Manager requests. The caller parses an imported certificate before passing it to this module.

use std::collections::BTreeMap;

use berth_proto::acm::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::acm::limits::CERTIFICATES;
use berth_types::acm::settings::challenge_name;
use berth_types::acm::{self, Certificate, arn, in_use};
use berth_types::core::arn::fnv128;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::{self, Order, Page};
use berth_types::core::tag::{self, TAGS_PER_RESOURCE, of_pairs};
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;

use crate::{Accepted, Admission, ListResult, MaybeAccepted};

pub(crate) mod domain;
pub mod settings;

/// The maximum number of domain names in a certificate. Source: ACM user guide, "Quotas".
const MAX_DOMAIN_NAMES: usize = 10;
/// The key algorithm of a requested certificate, unless the request names AWS's default, `AWS_KEY_ALGORITHM`.
const KEY_ALGORITHM: &str = "EC_prime256v1";
const AWS_KEY_ALGORITHM: &str = "RSA_2048";
const NOT_EXPORTABLE: &str = "DISABLED";
const LOGGED: &str = "ENABLED";

/// The maximum page size. Source: ACM API, `ListCertificates.MaxItems`.
const MAX_PAGE_SIZE: i32 = 1_000;

/// A certificate to import, already parsed and with its private key encrypted.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ImportedCertificate {
    /// The certificate's id, which is part of the encryption context of its private key.
    pub id: String,
    /// The details parsed from the certificate.
    pub spec: pb::CertificateDetail,
    /// The certificate in PEM format.
    pub body_pem: String,
    /// The chain of CA certificates, in PEM format.
    pub chain_pem: String,
    /// The private key, encrypted with the installation's encryption key (the sealing key).
    pub sealed_key: Vec<u8>,
}

/// Validates ImportCertificate and returns the certificate's ARN. If the request names an existing certificate, that
/// certificate is replaced.
pub fn import(
    request: &pb::ImportCertificateRequest,
    imported_certificate: &ImportedCertificate,
    view: &State,
    admission: &Admission,
) -> Accepted<String> {
    let tags = of_pairs(request.tags.iter().map(|tag| (tag.key(), tag.value())))?;
    let known = if request.certificate_arn().is_empty() {
        check_quota(view)?;
        None
    } else {
        if !tags.is_empty() {
            let text = "You cannot specify tags when you reimport a certificate.";
            return Err(ApiError::new(Exception::Validation, text));
        }
        let known = find(request.certificate_arn(), view)?;
        if known.request.is_some() {
            let text = "A requested certificate is renewed automatically and cannot be reimported.";
            return Err(ApiError::new(Exception::Validation, text));
        }
        Some(known)
    };
    let certificate = Certificate {
        id: imported_certificate.id.clone(),
        spec: Wire::new(imported_certificate.spec.clone()),
        body_pem: imported_certificate.body_pem.clone(),
        chain_pem: imported_certificate.chain_pem.clone(),
        sealed_key: imported_certificate.sealed_key.clone(),
        created_at: known.map_or(admission.now, |known| known.created_at),
        imported_at: admission.now,
        tags: known.map_or(tags, |known| known.tags.clone()),
        generation: known.map_or(0, |known| known.generation) + 1,
        request: None,
    };
    let arn = arn(&certificate.id, view.scope());
    Ok((arn, put(certificate)))
}

/// Validates RequestCertificate and returns the certificate's ARN. A repeated request with the same idempotency token
/// returns the existing certificate.
pub fn request(
    request: &pb::RequestCertificateRequest,
    id: &str,
    view: &State,
    admission: &Admission,
) -> MaybeAccepted<String> {
    let hosted = admission.installation.route53();
    let is_private = !settings::is_enabled(admission);
    let has_dns = !is_private && settings::has_dns(admission);
    let names = names(request, is_private || has_dns)?;
    let unsupported =
        |what: &str| Err(ApiError::new(Exception::Validation, format!("{what} is not supported.")));
    if request.validation_method() == "EMAIL" {
        // Reporting EMAIL would claim an approval that nobody gave. With another method in the response, Terraform
        // would replace the certificate at every apply.
        let text = "Validation method EMAIL is not supported: Berth sends no approval emails. Use DNS.";
        return Err(ApiError::new(Exception::Validation, text));
    }
    if !["", "DNS", "HTTP"].contains(&request.validation_method()) {
        return unsupported(&format!("Validation method {}", request.validation_method()));
    }
    if !["", KEY_ALGORITHM, AWS_KEY_ALGORITHM].contains(&request.key_algorithm()) {
        return unsupported(&format!("Key algorithm {} (use {KEY_ALGORITHM})", request.key_algorithm()));
    }
    let is_logged = |given: &pb::CertificateOptions| {
        ["", LOGGED].contains(&given.certificate_transparency_logging_preference())
    };
    if !request.options.as_ref().is_none_or(is_logged) {
        return unsupported("Disabling certificate transparency logging");
    }
    if request.options.as_ref().is_some_and(|given| !["", NOT_EXPORTABLE].contains(&given.export())) {
        return unsupported("Exporting a certificate");
    }
    let token = request.idempotency_token();
    let is_same = |known: &&Certificate| {
        let made = known.request.as_ref();
        made.is_some_and(|made| !token.is_empty() && made.token == token && made.names == names)
    };
    if let Some(known) = view.certificates().find(is_same) {
        return Ok((arn(&known.id, view.scope()), None));
    }
    check_quota(view)?;
    let spec = pb::CertificateDetail {
        domain_name: names.first().cloned(),
        subject_alternative_names: names.clone(),
        key_algorithm: Some(KEY_ALGORITHM.to_owned()),
        ..pb::CertificateDetail::default()
    };
    let method = if request.validation_method() == "HTTP" { "HTTP" } else { "DNS" };
    let is_hosted = hosted.zones().any(|zone| names.iter().any(|name| zone.contains(name)));
    // The ACME server cannot see a record in a hosted zone, so such names stay with HTTP-01 if they can.
    let wants_dns = request.validation_method() == "DNS" && !is_hosted;
    let requested = acm::Request {
        is_dns01: has_dns && (wants_dns || names.iter().any(|name| name.starts_with("*."))),
        names,
        method: method.to_owned(),
        token: token.to_owned(),
        is_private,
        has_token_records: is_private || is_hosted,
        key_algorithm: request.key_algorithm.clone().filter(|name| name == AWS_KEY_ALGORITHM),
        ..acm::Request::default()
    };
    let certificate = Certificate {
        id: id.to_owned(),
        spec: Wire::new(spec),
        created_at: admission.now,
        tags: of_pairs(request.tags.iter().map(|tag| (tag.key(), tag.value())))?,
        generation: 1,
        request: Some(requested),
        ..Certificate::default()
    };
    Ok((arn(&certificate.id, view.scope()), Some(put(certificate))))
}

/// Validates the domain names of a certificate request, and returns them in lower case without duplicates.
fn names(request: &pb::RequestCertificateRequest, allows_wildcards: bool) -> Result<Vec<String>, ApiError> {
    let refuse = |text: String| Err(ApiError::new(Exception::Validation, text));
    let mut names: Vec<String> = Vec::new();
    for name in std::iter::once(request.domain_name())
        .chain(request.subject_alternative_names.iter().map(String::as_str))
    {
        if name.starts_with("*.") && !allows_wildcards {
            return Err(needs_dns(name));
        }
        let name = domain_name(name)?;
        if !names.contains(&name) {
            names.push(name);
        }
    }
    if names.len() > MAX_DOMAIN_NAMES {
        return refuse(format!("A certificate can have at most {MAX_DOMAIN_NAMES} names."));
    }
    Ok(names)
}

/// Validates a domain name, which may be a wildcard, and returns it in lower case.
pub(crate) fn domain_name(name: &str) -> Result<String, ApiError> {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let host = name.strip_prefix("*.").unwrap_or(name);
    if name.len() > 253 || !host.contains('.') || !host.split('.').all(is_label) {
        let text = format!("'{}' is not a valid domain name, such as shop.example.com.", name.escape_debug());
        return Err(ApiError::new(Exception::Validation, text));
    }
    Ok(name.to_lowercase())
}

fn needs_dns(name: &str) -> ApiError {
    let why = match name.starts_with("*.") {
        true => "HTTP-01 validation does not support wildcard names",
        false => "no DNS zone is configured",
    };
    let text = format!(
        "{name} cannot be requested: {why}. Set up DNS-01 with `berth acme set --dns-zone`, or import a certificate."
    );
    ApiError::new(Exception::Validation, text)
}

fn check_quota(view: &State) -> Result<(), ApiError> {
    if view.certificates().count() < CERTIFICATES {
        return Ok(());
    }
    let text = format!("The limit of {CERTIFICATES} certificates is reached.");
    Err(ApiError::new(Exception::LimitExceeded, text))
}

fn put(certificate: Certificate) -> Command {
    Command::Acm(acm::Command::Put(Box::new(certificate)))
}

/// Returns the certificate with this ARN, or a `ResourceNotFound` error.
pub fn find<'a>(arn: &str, view: &'a State) -> Result<&'a Certificate, ApiError> {
    view.certificate(arn).ok_or_else(|| {
        let text = format!("Could not find certificate {arn}.");
        ApiError::new(Exception::ResourceNotFound, text)
    })
}

/// Returns the certificate details for DescribeCertificate.
pub fn describe(
    request: &pb::DescribeCertificateRequest,
    view: &State,
    now: Timestamp,
) -> Result<pb::CertificateDetail, ApiError> {
    find(request.certificate_arn(), view).map(|found| render(found, view, now))
}

/// Returns the validation status and DNS record for each domain name of a requested certificate. HTTP-01 only
/// needs each name to resolve to a proxy host; the record is for clients that expect to create one.
fn validations(certificate: &Certificate, now: Timestamp) -> Vec<pb::DomainValidation> {
    let status = match certificate.is_issued() {
        true => "SUCCESS",
        false if certificate.has_timed_out(now) => "FAILED",
        false => "PENDING_VALIDATION",
    };
    let one = |(request, name): (&acm::Request, &String)| pb::DomainValidation {
        domain_name: Some(name.clone()),
        validation_status: Some(status.to_owned()),
        validation_method: Some(request.method.clone()),
        resource_record: Some(validation_record(request, name)),
    };
    let requested = certificate.request.iter();
    requested.flat_map(|request| request.names.iter().map(move |name| (request, name))).map(one).collect()
}

/// Returns the DNS validation record for a domain name. As on AWS, a `_TOKEN` record is the same for a name and its
/// wildcard, and for every certificate. Only the record of DNS-01 is looked up. The handler adds a missing value.
fn validation_record(request: &acm::Request, name: &str) -> pb::ResourceRecord {
    if request.is_dns01 {
        let name = Some(format!("{}.", challenge_name(name)));
        return pb::ResourceRecord { name, r#type: Some("CNAME".to_owned()), value: None };
    }
    let host = name.strip_prefix("*.").unwrap_or(name);
    let token = format!("_{:032x}", fnv128(host.as_bytes()));
    pb::ResourceRecord {
        name: Some(if request.has_token_records { format!("{token}.{host}.") } else { format!("{name}.") }),
        r#type: Some("CNAME".to_owned()),
        value: request.has_token_records.then(|| format!("{token}.acm-validations.berth.invalid.")),
    }
}

fn render(certificate: &Certificate, view: &State, now: Timestamp) -> pb::CertificateDetail {
    let arn = arn(&certificate.id, view.scope());
    let spec = certificate.spec.to_owned_message();
    let is_over = certificate.has_expired(now);
    let status = match certificate.is_issued() {
        true if is_over => "EXPIRED",
        true => "ISSUED",
        false if certificate.has_timed_out(now) => "VALIDATION_TIMED_OUT",
        false => "PENDING_VALIDATION",
    };
    let is_requested = certificate.request.is_some();
    let requested_algorithm = certificate.request.as_ref().and_then(|request| request.key_algorithm.clone());
    let changed_at = certificate.is_issued().then(|| certificate.imported_at.to_message());
    pb::CertificateDetail {
        in_use_by: view.certificate_users(&arn).map(|balancer| balancer.arn(view.scope())).collect(),
        certificate_arn: Some(arn),
        created_at: Some(certificate.created_at.to_message()),
        imported_at: changed_at.filter(|_| !is_requested),
        issued_at: changed_at.filter(|_| is_requested),
        status: Some(status.to_owned()),
        r#type: Some(if is_requested { "AMAZON_ISSUED" } else { "IMPORTED" }.to_owned()),
        renewal_eligibility: Some(if is_requested { "ELIGIBLE" } else { "INELIGIBLE" }.to_owned()),
        failure_reason: certificate.failure().map(|failure| failure.reason.clone()),
        domain_validation_options: validations(certificate, now),
        options: is_requested.then(|| pb::CertificateOptions {
            certificate_transparency_logging_preference: Some(LOGGED.to_owned()),
            export: Some(NOT_EXPORTABLE.to_owned()),
        }),
        key_algorithm: requested_algorithm.or_else(|| spec.key_algorithm.clone()),
        ..spec
    }
}

/// Returns a page of certificate summaries for ListCertificates.
pub fn list(
    request: &pb::ListCertificatesRequest,
    view: &State,
    now: Timestamp,
) -> ListResult<pb::CertificateSummary> {
    let size = request.max_items.unwrap_or(MAX_PAGE_SIZE);
    let allowed = usize::try_from(size).ok().filter(|_| (1..=MAX_PAGE_SIZE).contains(&size));
    let allowed = allowed.ok_or_else(|| {
        let text = format!("MaxItems must be between 1 and {MAX_PAGE_SIZE}, is {size}.");
        ApiError::new(Exception::Validation, text)
    })?;
    let is_wanted = |given: &[String], value: &str| given.is_empty() || given.iter().any(|one| one == value);
    let kinds = request.includes.as_ref().map(|includes| includes.key_types.as_slice()).unwrap_or_default();
    let all = view.certificates().map(|one| render(one, view, now));
    let wanted = all.filter(|one| {
        is_wanted(&request.certificate_statuses, one.status()) && is_wanted(kinds, one.key_algorithm())
    });
    let summary = |one: pb::CertificateDetail| pb::CertificateSummary {
        in_use: Some(!one.in_use_by.is_empty()),
        certificate_arn: one.certificate_arn,
        domain_name: one.domain_name,
        subject_alternative_names: one.subject_alternative_names,
        status: one.status,
        r#type: one.r#type,
        key_algorithm: one.key_algorithm,
        not_before: one.not_before,
        not_after: one.not_after,
        imported_at: one.imported_at,
    };
    let bounds = page::parse(request.next_token.as_deref(), None, allowed)?;
    let order = match (request.sort_by(), request.sort_order()) {
        ("", "") | ("CREATED_AT", "ASCENDING") => Order::Ascending,
        ("CREATED_AT", "DESCENDING") => Order::Descending,
        _ => {
            let text =
                "SortBy must be CREATED_AT, and SortOrder ASCENDING or DESCENDING. Give both or neither.";
            return Err(ApiError::new(Exception::Validation, text));
        }
    };
    let key = |one: &pb::CertificateDetail| match one.created_at.filter(|_| !request.sort_by().is_empty()) {
        Some(at) => format!("{:012}.{:09} {}", at.seconds, at.nanos, one.certificate_arn()),
        None => one.certificate_arn().to_owned(),
    };
    let Page { items, next_token } = bounds.paginate(wanted, order, key);
    Ok(Page { items: items.into_iter().map(summary).collect(), next_token })
}

/// Validates DeleteCertificate. A certificate that a listener uses cannot be deleted.
pub fn delete(request: &pb::DeleteCertificateRequest, view: &State) -> Accepted<()> {
    let arn = request.certificate_arn();
    let certificate = find(arn, view)?;
    if view.certificate_users(arn).next().is_some() {
        return Err(in_use(arn));
    }
    Ok(((), Command::Acm(acm::Command::Delete(certificate.id.clone()))))
}

/// Validates AddTagsToCertificate and RemoveTagsFromCertificate. If a tag to remove has a value, it is removed only if
/// the stored value matches.
pub fn change_tags(arn: &str, add: &[pb::Tag], remove: &[pb::Tag], view: &State) -> Accepted<()> {
    let certificate = find(arn, view)?;
    let mut tags: BTreeMap<String, String> = certificate.tags.clone();
    tags.retain(|key, value| {
        let goes = |tag: &pb::Tag| tag.key() == key && tag.value.as_ref().is_none_or(|said| said == value);
        !remove.iter().any(goes)
    });
    let tags = tag::update(&tags, of_pairs(add.iter().map(|tag| (tag.key(), tag.value())))?, &[], |_| {
        let text = format!("A certificate can have at most {TAGS_PER_RESOURCE} tags.");
        ApiError::new(Exception::Validation, text)
    })?;
    Ok(((), put(Certificate { tags, generation: certificate.generation + 1, ..certificate.clone() })))
}

#[cfg(test)]
mod tests;
