//! Applies the commands of single sign-on.

use std::cmp::Reverse;
use std::sync::Arc;

use berth_types::core::error::{ApiError, Exception};
use berth_types::iam::limits::{LOGIN_SESSIONS, LOGIN_SESSIONS_PER_PERSON};
use berth_types::iam::login::{Command, Session, Tables};

use crate::apply::{APPLIED, gone};
use crate::command::{Rejection, Reply};

pub(super) fn apply(tables: &mut Tables, command: &Command) -> Reply {
    match command {
        Command::PutProvider(provider) => {
            let current = tables.provider.as_ref().map_or(0, |known| known.generation);
            if provider.generation != current + 1 {
                return Err(Rejection::Stale { seen: provider.generation.saturating_sub(1), current });
            }
            if !has_client(tables, &provider.issuer, &provider.client_id) {
                tables.sessions.clear();
            }
            tables.provider = Some(Arc::from(provider.clone()));
        }
        Command::DeleteProvider => *tables = Tables::default(),
        Command::OpenSession { issuer, client_id, session } => {
            if !has_client(tables, issuer, client_id) {
                return Err(gone("identity provider", issuer));
            }
            return open(tables, session);
        }
        Command::UpdateSession(session) => {
            if let Some(known) = tables.sessions.get_mut(&session.id) {
                *known = Arc::from(session.clone());
            }
        }
        Command::EndSessions(ids) => {
            for id in ids {
                tables.sessions.remove(id);
            }
        }
    }
    APPLIED
}

fn has_client(tables: &Tables, issuer: &str, client_id: &str) -> bool {
    tables.provider.as_ref().is_some_and(|provider| provider.is_client(issuer, client_id))
}

fn open(tables: &mut Tables, session: &Session) -> Reply {
    if tables.sessions.contains_key(&session.id) {
        return Err(Rejection::Refused(ApiError::invalid("This login has already been completed.")));
    }
    let mut own: Vec<_> =
        tables.sessions.values().filter(|it| it.subject == session.subject).cloned().collect();
    own.sort_by_key(|it| Reverse(it.created_at));
    if let Some(oldest) = own.get(LOGIN_SESSIONS_PER_PERSON - 1) {
        tables.sessions.remove(&oldest.id);
    } else if tables.sessions.len() >= LOGIN_SESSIONS {
        let text = format!("At most {LOGIN_SESSIONS} login sessions are allowed.");
        return Err(Rejection::Refused(ApiError::new(Exception::LimitExceeded, text)));
    }
    tables.sessions.insert(session.id.clone(), Arc::new(session.clone()));
    APPLIED
}

#[cfg(test)]
mod tests {
    use berth_types::core::time::Timestamp;
    use berth_types::iam::limits::LOGIN_GRACE;
    use berth_types::iam::login::Provider;

    use super::*;

    fn put(issuer: &str, generation: u8) -> Command {
        let (issuer, generation) = (issuer.to_owned(), generation.into());
        Command::PutProvider(Box::new(Provider { issuer, generation, ..Provider::default() }))
    }

    fn session(number: i64) -> Box<Session> {
        Box::new(Session {
            id: number.to_string(),
            created_at: Timestamp::from_unix_ms(number),
            ..Session::default()
        })
    }

    fn opening(number: i64) -> Command {
        Command::OpenSession { issuer: "a".to_owned(), client_id: String::new(), session: session(number) }
    }

    fn after(commands: impl IntoIterator<Item = Command>) -> Tables {
        let mut tables = Tables::default();
        for command in [put("a", 1)].into_iter().chain(commands) {
            apply(&mut tables, &command).unwrap();
        }
        tables
    }

    #[test]
    fn a_refresh_in_flight_does_not_undo_a_logout() {
        let logout = Command::EndSessions(vec!["1".to_owned()]);
        assert!(after([opening(1), logout, Command::UpdateSession(session(1))]).sessions.is_empty());
    }

    #[test]
    fn only_another_provider_ends_sessions_and_logins_in_flight() {
        let mut tables = after([opening(1), put("a", 2)]);
        assert!(apply(&mut tables, &opening(1)).is_err() && apply(&mut tables, &put("b", 2)).is_err());
        apply(&mut tables, &put("b", 3)).unwrap();
        assert!(apply(&mut tables, &opening(2)).is_err() && tables.sessions.is_empty());
    }

    #[test]
    fn a_login_beyond_the_limit_ends_the_oldest_session_of_the_person() {
        let sessions = after((1..).take(LOGIN_SESSIONS_PER_PERSON + 1).map(opening)).sessions;
        assert_eq!((sessions.len(), sessions.contains_key("1")), (LOGIN_SESSIONS_PER_PERSON, false));
    }

    #[test]
    fn applications_get_no_refresh_token_from_dex() {
        for (device, expected) in [("a/device/code", "openid"), ("a/device/auth", "openid offline_access")] {
            let provider = Provider {
                issuer: "a".into(),
                authorization_endpoint: "a/auth".into(),
                device_endpoint: Some(device.into()),
                scope: "openid offline_access".into(),
                ..Provider::default()
            };
            assert_eq!(provider.application_scope(), expected);
        }
    }

    #[test]
    fn a_session_is_suspended_when_its_refresh_is_long_overdue() {
        let provider = Provider { refresh_s: 300, ..Provider::default() };
        let session = Session { expires_at: Timestamp::from_unix_ms(86_400_000), ..Session::default() };
        let is_active = |ms| provider.is_active(&session, Timestamp::from_unix_ms(ms).plus(LOGIN_GRACE));
        assert!(is_active(299_999) && !is_active(300_000));
    }
}
