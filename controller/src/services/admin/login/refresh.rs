//! The job that refreshes login sessions with the identity provider, and ends those that are refused or have expired.
//!
//! Only this job uses refresh tokens. A provider that rotates them revokes one that is used twice.

use std::sync::Arc;
use std::time::Duration;

use berth_model::core::time::Timestamp;
use berth_model::iam::login::{Command, Provider, Session};
use berth_model::iam::validate::login::command;
use berth_model::state::View;

use crate::api::auth::login::provider::Remote;
use crate::api::error::Error;
use crate::api::handlers::Shared;
use crate::job::{Job, Outcome, Settings, Worker};

/// The shortest refresh interval that can be configured.
const RESYNC: Duration = Duration::from_secs(1);

pub(crate) struct Refresh(Arc<Shared>);

// === impl Refresh ===

impl Worker for Refresh {
    type Key = String;

    fn new(job: &Job) -> Self {
        Self(Arc::clone(job.handlers.shared()))
    }

    fn settings(&self) -> Settings {
        Settings::new("login-refresh", RESYNC)
    }

    fn keys(&self, view: &View, now: Timestamp) -> Vec<String> {
        let Some(provider) = view.login_provider() else { return Vec::new() };
        view.login_sessions()
            .values()
            .filter(|it| is_due(provider, it, now))
            .map(|it| it.id.clone())
            .collect()
    }

    async fn round(&self, id: String, now: Timestamp) -> Outcome {
        self.refresh(&id, now).await.unwrap_or_else(Outcome::failed)
    }
}

impl Refresh {
    async fn refresh(&self, id: &str, now: Timestamp) -> Result<Outcome, Error> {
        // A leader without a quorum must not use up a refresh token, because it could not store the next.
        let view = self.0.installation().await?;
        let found = view.login_provider().cloned().zip(view.login_sessions().get(id).cloned());
        drop(view);
        let Some((provider, stored)) = found.filter(|(provider, session)| is_due(provider, session, now))
        else {
            return Ok(Outcome::quiescent("the session is not due"));
        };
        if now >= stored.expires_at {
            return self.end(&stored, "it expired").await;
        }
        let mut session = Session::clone(&stored);
        let remote = Remote::new(&self.0, &provider)?;
        let error = match remote.refresh(&mut session).await {
            Err(failure) if failure.is_refusal() => return self.end(&stored, &failure.to_string()).await,
            Ok(()) if session.groups.is_empty() => {
                return self.end(&stored, "no group is mapped to a role").await;
            }
            result => result.err().map(|failure| failure.to_string()),
        };
        session.refresh_error.clone_from(&error);
        if session != *stored {
            self.0.commit(command(Command::UpdateSession(Box::new(session)))).await?;
        }
        Ok(error.map_or_else(|| Outcome::done(1, "refreshed the session"), Outcome::failed))
    }

    async fn end(&self, session: &Session, reason: &str) -> Result<Outcome, Error> {
        self.0.commit(command(Command::EndSessions(vec![session.id.clone()]))).await?;
        tracing::info!(session = session.id, person = session.name, reason, "a login session ended");
        Ok(Outcome::done(1, "ended the session"))
    }
}

fn is_due(provider: &Provider, session: &Session, now: Timestamp) -> bool {
    // The last refresh is in the future after the cluster's time was reset.
    let is_fresh = session.refreshed_at.since(now) < RESYNC && now < provider.refresh_at(session);
    now >= session.expires_at || !(is_fresh || session.sealed_refresh_token.is_empty())
}
