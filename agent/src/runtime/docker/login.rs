//! Pulls and checks an image with the right credentials: the task's, those that `docker login` stored in Docker's
//! configuration, or those from a credential helper, such as Amazon ECR's.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use berth_proto::agent::v1::{ImageAvailability, RegistryCredentials};
use bollard::auth::DockerCredentials;
use docker_credential::{CredentialRetrievalError, DockerCredential, get_credential_from_reader};
use futures::FutureExt as _;

use super::{Docker, image, registry, secrets};
use crate::limits;
use crate::runtime::Error;
use crate::runtime::progress::PullProgress;

/// The most characters of a credential helper's complaint that are passed on.
const COMPLAINT_LENGTH: usize = 300;

/// The credentials for one pull.
#[derive(Default)]
struct Login {
    credentials: Option<DockerCredentials>,
    /// Why there are none, although the host's configuration names some.
    failure: Option<String>,
}

/// Returns the Docker CLI's configuration directory.
pub(super) fn default_config() -> Option<PathBuf> {
    let home = || std::env::var_os("HOME").map(|home| Path::new(&home).join(".docker"));
    std::env::var_os("DOCKER_CONFIG").map(PathBuf::from).or_else(home)
}

/// Returns the credentials for an image's registry: the task's if it has any, and otherwise the host's.
async fn for_image(config: Option<PathBuf>, reference: &str, of_task: Option<&RegistryCredentials>) -> Login {
    if let Some(credentials) = of_task {
        return Login { credentials: Some(image::credentials(reference, credentials)), failure: None };
    }
    let Some(config) = config else { return Login::default() };
    let registry = image::registry(reference).to_owned();
    // This can block, because a credential helper is an external process that may make network calls.
    match tokio::task::spawn_blocking(move || read(&config.join("config.json"), &registry)).await {
        Ok(Ok(credentials)) => Login { credentials, failure: None },
        Ok(Err(failure)) => Login { credentials: None, failure: Some(failure) },
        Err(_) => Login::default(),
    }
}

// === impl Docker ===

impl Docker {
    pub(super) async fn check_with_login(
        &self,
        reference: &str,
        credentials: Option<&RegistryCredentials>,
    ) -> Result<ImageAvailability, Error> {
        let login = for_image(self.config.clone(), reference, credentials).await;
        let mut answer = registry::check(&self.client().await?, reference, login.credentials.clone()).await?;
        if answer.is_denied {
            login.explain(&mut answer.reason);
        }
        Ok(answer)
    }

    pub(super) async fn pull_with_login(
        &self,
        reference: &str,
        credentials: Option<&RegistryCredentials>,
        progress: &PullProgress,
    ) -> Result<(), Error> {
        let client = self.client_with_timeout(limits::PULL_TIMEOUT).await?;
        let login = for_image(self.config.clone(), reference, credentials).await;
        let pull = || image::pull(&client, reference, login.credentials.clone(), progress).boxed();
        let mut pulled = self.pull_durably(reference, None, progress, &pull).await;
        if let Err(Error::Rejected(reason) | Error::NotFound(reason)) = &mut pulled {
            login.explain(reason);
        }
        pulled.map_err(|error| secrets::masked(error, &secrets::of_login(login.credentials.clone())))
    }
}

// === impl Login ===

impl Login {
    /// Puts the failure of the host's login before the reason of a failed pull, which is only its consequence.
    fn explain(&self, reason: &mut String) {
        if let Some(failure) = &self.failure {
            *reason = format!("{failure}, so the pull had no login: {reason}");
        }
    }
}

fn read(path: &Path, registry: &str) -> Result<Option<DockerCredentials>, String> {
    let Ok(file) = File::open(path) else { return Ok(None) };
    let mut credentials =
        DockerCredentials { serveraddress: Some(registry.to_owned()), ..DockerCredentials::default() };
    let found = get_credential_from_reader(BufReader::new(file), registry);
    let ecr_error =
        std::env::var_os("AWS_ECR_CACHE_DIR").and_then(|folder| take_ecr_error(Path::new(&folder)));
    match found {
        Ok(DockerCredential::IdentityToken(token)) => credentials.identitytoken = Some(token),
        Ok(DockerCredential::UsernamePassword(username, password)) => {
            credentials.username = Some(username);
            credentials.password = Some(password);
        }
        Err(CredentialRetrievalError::NoCredentialConfigured) => return Ok(None),
        // The helper's stdout is left out, because it may contain a secret.
        Err(CredentialRetrievalError::HelperFailure { helper, stderr, .. }) => {
            let last_line =
                stderr.trim().lines().last().or(ecr_error.as_deref()).unwrap_or("it gave no reason");
            let complaint = String::from_iter(last_line.chars().take(COMPLAINT_LENGTH));
            return Err(format!("the host's credential helper {helper} failed ({complaint})"));
        }
        Err(error) => return Err(format!("the host's login in {} cannot be used ({error})", path.display())),
    }
    Ok(Some(credentials))
}

/// Amazon ECR's credential helper writes its errors only to a log, which it never shortens. This empties the log, and returns
/// its last error.
fn take_ecr_error(folder: &Path) -> Option<String> {
    let path = folder.join("log/ecr-login.log");
    let log = std::fs::read_to_string(&path).ok()?;
    // A log that cannot be emptied cannot grow either.
    let _ = std::fs::write(path, "");
    Some(log.rsplit_once(" error=\"")?.1.lines().next()?.trim_end_matches('"').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn docker_login_credentials_apply_only_to_their_registry() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.json");
        std::fs::write(&path, r#"{"auths": {"registry.example.com": {"auth": "YXBwOnMzY3JldA=="}}}"#)
            .unwrap();
        let found = read(&path, "registry.example.com").unwrap().unwrap();
        assert_eq!((found.username.as_deref(), found.password.as_deref()), (Some("app"), Some("s3cret")));
        assert_eq!(found.serveraddress.as_deref(), Some("registry.example.com"));
        assert_eq!(read(&path, "other.example.com"), Ok(None));
        assert_eq!(read(&dir.path().join("none.json"), "registry.example.com"), Ok(None));
    }

    #[test]
    fn the_log_of_ecr_gives_its_last_error_once() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("log")).unwrap();
        let log = "level=error error=\"earlier\"\nlevel=error msg=\"Error retrieving credentials\" error=\"no key\"\n";
        std::fs::write(dir.path().join("log/ecr-login.log"), log).unwrap();
        assert_eq!(take_ecr_error(dir.path()).as_deref(), Some("no key"));
        assert_eq!(take_ecr_error(dir.path()), None);
    }

    #[tokio::test]
    async fn a_login_that_cannot_be_read_is_named_before_the_denial() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("config.json"), r#"{"credHelpers": {"r.test": "absent"}}"#).unwrap();
        let mut reason = "no basic auth credentials".to_owned();
        for_image(Some(dir.path().to_owned()), "r.test/web", None).await.explain(&mut reason);
        assert!(reason.starts_with("the host's login in ") && reason.ends_with("credentials"), "{reason}");
    }
}
