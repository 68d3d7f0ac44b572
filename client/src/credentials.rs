//! Keeps the caller's own credentials out of deployments, where viewers and the application could read them.
//!
//! `berth env` exports them under AWS's names, which many projects use for keys of their own. They are found by value,
//! so the route by which one got into a deployment does not matter, and other keys under those names pass.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use berth_process::identity::AdminIdentity;
use serde_json::Value;

use crate::failure::Failure;
use crate::profile::{Overrides, Profiles};

/// The secrets with which this user can call Berth, each with where it was found.
pub struct OwnCredentials(BTreeMap<String, String>);

/// The beginnings of the gRPC paths whose requests can define what a container gets. Secrets Manager and Parameter Store
/// are left out, because they are the way to pass a key on purpose.
const DEPLOYING_PATHS: [&str; 8] = [
    "/berth.admin.v1.Projects/",
    "/berth.admin.v1.ServiceSetup/",
    "/berth.cloudformation.",
    "/berth.ecs.",
    "/berth.events.",
    "/berth.jobs.",
    "/berth.scheduler.",
    "/berth.schedules.",
];
const BERTH_VARIABLES: [&str; 4] =
    ["BERTH_SECRET_ACCESS_KEY", "BERTH_SESSION_TOKEN", "BERTH_JOIN_TOKEN", "BERTH_BACKUP_PASSPHRASE"];
const AWS_VARIABLES: [&str; 3] = ["AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN"];
/// A shorter value could be part of a deployment by chance.
const SHORTEST_SECRET: usize = 16;
/// The lengths of the two parts of an access key. The ID of a temporary key is the shorter one.
const KEY_ID_LENGTHS: [usize; 2] = [19, 20];
const KEY_SECRET_LENGTH: usize = 40;

pub(crate) fn is_deploying(path: &str) -> bool {
    DEPLOYING_PATHS.iter().any(|start| path.starts_with(start))
}

// === impl OwnCredentials ===

impl OwnCredentials {
    /// Reads those of the environment and of all profiles.
    pub(crate) fn read(home: &Path, given: &Overrides) -> Self {
        let variables: BTreeMap<String, String> = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
            .collect();
        let (keys, mut secrets) = stored(home);
        let key_id = variables.get("AWS_ACCESS_KEY_ID");
        // If the key's secret is known, another value is the user's, who has replaced only that variable.
        let has_other_key = key_id.is_some_and(|id| is_key_id(id) && !keys.contains_key(id));
        secrets.extend(keys.into_values());
        secrets.extend(given.secret_access_key.iter().chain(&given.session_token).cloned());
        let is_own = |(name, value): &(&String, &String)| {
            BERTH_VARIABLES.contains(&name.as_str())
                || (has_other_key && AWS_VARIABLES.contains(&name.as_str()) && is_issued(value))
                || is_bearer_token(value)
        };
        secrets.extend(variables.iter().filter(is_own).map(|(_, value)| value.clone()));
        let with_source = |secret: String| {
            let names: Vec<&str> =
                variables.iter().filter(|it| *it.1 == secret).map(|it| it.0.as_str()).collect();
            let source = match names.as_slice() {
                [] => "a profile".to_owned(),
                names => format!("the variable {}", names.join(" or ")),
            };
            (secret, source)
        };
        Self(secrets.into_iter().filter(|it| it.len() >= SHORTEST_SECRET).map(with_source).collect())
    }

    /// Fails if `text` contains a credential. The error calls the text `place`, and never quotes it.
    pub fn check(&self, place: &str, text: &str) -> Result<(), Failure> {
        let Some((_, source)) = self.0.iter().find(|(secret, _)| text.contains(*secret)) else {
            return Ok(());
        };
        Err(Failure::usage(format!("{place} contains your own Berth credentials, from {source}")).hint(
            "the shell's variables override .env, and `eval \"$(berth env --unset)\"` removes those of `berth env`. \
             To let a task call Berth, give it a task role, or store a key as a secret and refer to that",
        ))
    }

    /// Checks every string of a document. The error has its path below `place`.
    pub fn check_document(&self, place: &str, document: &Value) -> Result<(), Failure> {
        match document {
            Value::String(text) => self.check(place, text),
            Value::Array(list) => list.iter().try_for_each(|item| self.check_document(place, item)),
            Value::Object(map) => map.iter().try_for_each(|(key, item)| {
                self.check(place, key)?;
                self.check_document(&format!("{place}.{key}"), item)
            }),
            Value::Null | Value::Bool(_) | Value::Number(_) => Ok(()),
        }
    }
}

/// Returns the secret access keys of all profiles by their IDs, and their session tokens. Unreadable files are skipped:
/// connecting reports the one that matters.
fn stored(home: &Path) -> (BTreeMap<String, String>, Vec<String>) {
    let (mut keys, mut tokens, mut identities) =
        (BTreeMap::new(), Vec::new(), vec![PathBuf::from("admin.json")]);
    for profile in Profiles::load(home).unwrap_or_default().profiles.into_values() {
        identities.extend(profile.identity);
        keys.extend(profile.access_key_id.zip(profile.secret_access_key));
        if let Some(login) = profile.login {
            keys.insert(login.access_key_id, login.secret_access_key);
            tokens.push(login.session_token);
        }
    }
    for identity in identities.iter().flat_map(|path| AdminIdentity::load(&home.join(path))) {
        keys.insert(identity.admin_key.access_key_id, identity.admin_key.secret_access_key);
    }
    (keys, tokens)
}

fn is_key_id(text: &str) -> bool {
    text.starts_with("BK") && KEY_ID_LENGTHS.contains(&text.len())
}

/// Returns whether a value has the form of Berth's secret access keys and session tokens: URL-safe Base64.
fn is_issued(text: &str) -> bool {
    text.len() >= KEY_SECRET_LENGTH
        && text.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
}

/// Returns whether a value is the output of `berth token`.
fn is_bearer_token(text: &str) -> bool {
    let token = text.trim_start_matches("Bearer ");
    token.starts_with("eyJ") && berth_process::token::access_key_id(token).is_ok_and(|id| is_key_id(&id))
}
