//! Applies commands that change certificates and the private CA.

use std::sync::Arc;

use berth_types::acm::settings::Settings;
use berth_types::acm::{Command, PrivateCa, arn, in_use};

use crate::apply::{APPLIED, Context, UNCHANGED, not_regional};
use crate::command::{Rejection, Reply};
use crate::state::Installation;

pub(crate) fn create_ca(context: &mut Context<'_, Installation>, ca: &PrivateCa) -> Reply {
    if context.state.private_ca.is_some() {
        return UNCHANGED;
    }
    context.state.private_ca = Some(ca.clone());
    APPLIED
}

pub(crate) fn put_settings(context: &mut Context<'_, Installation>, settings: &Settings) -> Reply {
    let current = context.state.acme.as_ref().map_or(0, |known| known.generation);
    if settings.generation != current + 1 {
        return Err(Rejection::Stale { seen: settings.generation.saturating_sub(1), current });
    }
    context.state.acme = Some(Arc::new(settings.clone()));
    APPLIED
}

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    match command {
        Command::Put(certificate) => {
            let known = context.state.certificates.get(&certificate.id);
            let current = known.map_or(0, |known| known.generation);
            if certificate.generation != 0 && certificate.generation != current + 1 {
                return Err(Rejection::Stale { seen: certificate.generation.saturating_sub(1), current });
            }
            let kept = Arc::new((**certificate).clone());
            context.state.certificates.insert(certificate.id.clone(), kept);
            APPLIED
        }
        Command::CreateCa(_) | Command::PutSettings(_) => Err(not_regional()),
        Command::Delete(id) => {
            let arn = arn(id, &context.state.scope);
            if context.state.certificate_users(&arn).next().is_some() {
                return Err(in_use(&arn).into());
            }
            if context.state.certificates.remove(id).is_some() { APPLIED } else { UNCHANGED }
        }
    }
}
