//! The job that refreshes login sessions with the identity provider, and ends those that are refused or have expired.
//!
//! Only this job uses refresh tokens. A provider that rotates them revokes one that is used twice.
//!
//! Dex keeps one refresh token for each person and client, so a login invalidates the tokens of the person's other
//! sessions. Those then share the new token, which is why one round refreshes all sessions of a person in turn.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use berth_state::state::View;
use berth_types::core::time::Timestamp;
use berth_types::iam::login::{Command, Provider, Session};
use berth_validation::iam::login::command;

use crate::api::auth::login::provider::{Failure, Remote};
use crate::api::error::Error;
use crate::api::handlers::Shared;
use crate::background::{Job, Outcome, Settings, Worker};

/// The shortest refresh interval that can be configured.
const RESYNC: Duration = Duration::from_secs(1);

/// What was done with a session that was due, or why that failed.
type Report = Option<Result<&'static str, String>>;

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
        let due = view.login_sessions().values().filter(|it| is_due(provider, it, now));
        due.map(|it| it.subject.clone()).collect::<BTreeSet<_>>().into_iter().collect()
    }

    async fn round(&self, subject: String, now: Timestamp) -> Outcome {
        let (mut outcome, mut failure) = (Outcome::quiescent("no session is due"), None);
        let sessions = sessions_of(&self.0.parts.consensus.view(), &subject);
        for session in sessions {
            match Box::pin(self.refresh(&session.id, now))
                .await
                .unwrap_or_else(|error| Some(Err(error.to_string())))
            {
                Some(Ok(done)) => outcome = Outcome::done(1, done),
                Some(Err(error)) => failure = Some(error),
                None => {}
            }
        }
        failure.map_or(outcome, Outcome::failed)
    }
}

impl Refresh {
    async fn refresh(&self, id: &str, now: Timestamp) -> Result<Report, Error> {
        // A leader without a quorum must not use up a refresh token, because it could not store the next.
        let view = self.0.installation().await?;
        let found = view.login_provider().cloned().zip(view.login_sessions().get(id).cloned());
        drop(view);
        let Some((provider, stored)) = found.filter(|(provider, session)| is_due(provider, session, now))
        else {
            return Ok(None);
        };
        if now >= stored.expires_at {
            return self.end(&stored, "it expired").await;
        }
        let (mut session, mut source) = (Session::clone(&stored), &stored);
        let remote = Remote::new(&self.0, &provider)?;
        let mut result = remote.refresh(&mut session).await;
        let all = sessions_of(&self.0.parts.consensus.view(), &stored.subject);
        if let Some(newer) =
            successor(&stored, &all).filter(|_| result.as_ref().is_err_and(Failure::is_refusal))
        {
            remote.copy_refresh_token(newer, &mut session)?;
            (source, result) = (newer, remote.refresh(&mut session).await);
        }
        let is_rotated = !remote.have_one_refresh_token(&session, source);
        for sharer in
            all.iter().filter(|it| is_rotated && it.id != id && remote.have_one_refresh_token(it, source))
        {
            let mut sharer = Session::clone(sharer);
            remote.copy_refresh_token(&session, &mut sharer)?;
            self.0.commit(command(Command::UpdateSession(Box::new(sharer)))).await?;
        }
        let error = match result {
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
        Ok(Some(error.map_or(Ok("refreshed a session"), Err)))
    }

    async fn end(&self, session: &Session, reason: &str) -> Result<Report, Error> {
        self.0.commit(command(Command::EndSessions(vec![session.id.clone()]))).await?;
        tracing::info!(session = session.id, person = session.name, reason, "a login session ended");
        Ok(Some(Ok("ended a session")))
    }
}

fn sessions_of(view: &View, subject: &str) -> Vec<Arc<Session>> {
    view.login_sessions().values().filter(|it| it.subject == subject).cloned().collect()
}

/// Returns the session whose login may have replaced this session's refresh token. If the token has worked since that
/// login, the provider has revoked it for another reason.
fn successor<'a>(session: &Session, all: &'a [Arc<Session>]) -> Option<&'a Arc<Session>> {
    let newest =
        all.iter().filter(|it| !it.sealed_refresh_token.is_empty()).max_by_key(|it| it.created_at)?;
    (newest.created_at > session.created_at && session.refreshed_at.since(newest.created_at) < RESYNC)
        .then_some(newest)
}

fn is_due(provider: &Provider, session: &Session, now: Timestamp) -> bool {
    // The last refresh is in the future after the cluster's time was reset.
    let is_fresh = session.refreshed_at.since(now) < RESYNC && now < provider.refresh_at(session);
    now >= session.expires_at || !(is_fresh || session.sealed_refresh_token.is_empty())
}
