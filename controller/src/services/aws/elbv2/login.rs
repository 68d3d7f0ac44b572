//! Seals the client secrets of `authenticate-oidc` actions, and creates a region's login key on first use.

use std::time::Duration;

use berth_process::telemetry::chain;
use berth_proto::elb::v2 as pb;
use berth_state::command::Command;
use berth_state::elbv2::view;
use berth_state::state::{State, View};
use berth_types::core::time::Timestamp;
use berth_types::elbv2;
use berth_types::elbv2::login::{KEY_SUBJECT, SECRET_SUBJECT};
use berth_validation::elbv2 as validate;

use crate::api::error::Error;
use crate::api::handlers::Handlers;
use crate::background;
use crate::background::{Job, Outcome, RegionalKey, Settings, WholeRegion, Worker};

/// The minimum and the maximum interval between two checks for a missing key.
const MIN_INTERVAL: Duration = Duration::from_millis(250);
const PERIOD: Duration = Duration::from_secs(60);

/// The job that creates login keys.
pub(super) struct KeyCreator(Job);

pub(super) fn seal_secrets(handlers: &Handlers, actions: &mut [pb::Action]) -> Result<(), Error> {
    let shared = handlers.shared();
    let seal = |secret: &str| shared.authenticator.seal(SECRET_SUBJECT, secret, &shared.parts.entropy);
    Ok(validate::login::seal_secrets(actions, seal)?)
}

impl Worker for KeyCreator {
    type Key = RegionalKey<WholeRegion>;

    fn new(job: &Job) -> Self {
        Self(job.clone())
    }

    fn settings(&self) -> Settings {
        Settings { on_change: Some(MIN_INTERVAL), ..Settings::new("login-key", PERIOD) }
    }

    fn keys(&self, view: &View, _: Timestamp) -> Vec<Self::Key> {
        background::in_regions(view, |state| is_due(state).then_some(WholeRegion).into_iter().collect())
    }

    async fn round(&self, key: Self::Key, _: Timestamp) -> Outcome {
        let (state, shared) = (self.0.feed.view().in_region(key.region.as_ref()), self.0.handlers.shared());
        if !is_due(&state) {
            return Outcome::quiescent("no key is needed");
        }
        let sealed = match berth_process::crypto::generate_key() {
            Ok(pair) => shared.authenticator.seal(KEY_SUBJECT, &pair.serialize_pem(), &shared.parts.entropy),
            Err(error) => return Outcome::failed(chain(&error)),
        };
        let command = state.addressed(Command::Elb(elbv2::Command::CreateLoginKey(sealed)));
        match self.0.proposer.propose(command).await {
            Ok(_) => Outcome::done(1, "created a login key"),
            Err(error) => Outcome::failed(chain(&error)),
        }
    }
}

fn is_due(state: &State) -> bool {
    state.elb().sealed_login_key().is_empty() && view::login::is_used(state)
}
