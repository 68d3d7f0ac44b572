//! Chooses or requests the certificate of a domain.

use berth_proto::acm::v1 as pb;
use berth_state::state::State;
use berth_types::acm::settings::is_localhost;
use berth_types::acm::{Certificate, Request, arn};
use berth_types::core::arn::uuid;
use berth_types::core::wire::Wire;

use super::{KEY_ALGORITHM, check_quota, needs_dns, put, settings};
use crate::{Admission, MaybeAccepted};

/// Returns the ARN of the certificate for a domain: a valid one that covers it, or else one of its own. If the last
/// order of its own has failed, the command asks for another.
pub(crate) fn ensure(
    name: &str,
    wants_dns: bool,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<String> {
    let now = admission.now;
    let is_own =
        |it: &&Certificate| it.request.as_ref().is_some_and(|it| it.is_for_domain && it.names == [name]);
    let is_valid =
        |it: &&Certificate| it.is_issued() && !it.is_private() && !it.has_expired(now) && it.covers(name);
    let current = view.gateways().domain(name).and_then(|domain| view.certificate(&domain.certificate));
    let valid = current.into_iter().chain(view.certificates()).find(is_valid);
    if let Some(other) = valid.filter(|found| !is_own(found)) {
        return Ok((arn(&other.id, view.scope()), None));
    }
    let is_private = !settings::is_enabled(admission) || is_localhost(name);
    let is_dns01 = wants_dns || name.starts_with("*.");
    if is_dns01 && !is_private && !settings::has_dns(admission) {
        return Err(needs_dns(name));
    }
    let known = valid.or_else(|| view.certificates().find(is_own));
    let mut next = match known {
        Some(known) => known.clone(),
        None => {
            check_quota(view)?;
            new(name, admission)
        }
    };
    let is_usable = next.is_issued() && !next.has_expired(now);
    let request = next.request.get_or_insert_default();
    (request.is_dns01, request.method) = (is_dns01, if is_dns01 { "DNS" } else { "HTTP" }.to_owned());
    if !is_usable {
        (request.is_private, request.directory) = (is_private, String::new());
    }
    request.failure.take_if(|failure| failure.retry_after.is_none_or(|at| at <= now));
    let (arn, is_changed) = (arn(&next.id, view.scope()), known != Some(&next));
    next.generation += 1;
    Ok((arn, is_changed.then(|| put(next))))
}

fn new(name: &str, admission: &mut Admission) -> Certificate {
    let spec = pb::CertificateDetail {
        domain_name: Some(name.to_owned()),
        subject_alternative_names: vec![name.to_owned()],
        key_algorithm: Some(KEY_ALGORITHM.to_owned()),
        ..pb::CertificateDetail::default()
    };
    Certificate {
        id: uuid(admission.ids.number()),
        spec: Wire::new(spec),
        created_at: admission.now,
        request: Some(Request { names: vec![name.to_owned()], is_for_domain: true, ..Request::default() }),
        ..Certificate::default()
    }
}
