//! Finds the host's registry credentials: those that `docker login` stored in Docker's configuration, or those from a
//! credential helper, such as Amazon ECR's.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use berth_proto::agent::v1::RegistryCredentials;
use bollard::auth::DockerCredentials;
use docker_credential::{CredentialRetrievalError, DockerCredential, get_credential_from_reader};

use super::image;

/// Returns the Docker CLI's configuration directory.
pub(super) fn default_config() -> Option<PathBuf> {
    let home = || std::env::var_os("HOME").map(|home| Path::new(&home).join(".docker"));
    std::env::var_os("DOCKER_CONFIG").map(PathBuf::from).or_else(home)
}

/// Returns the credentials for an image's registry: the task's if it has any, and otherwise the host's.
pub(super) async fn for_image(
    config: Option<PathBuf>,
    reference: &str,
    of_task: Option<&RegistryCredentials>,
) -> Option<DockerCredentials> {
    match of_task {
        Some(credentials) => Some(image::credentials(reference, credentials)),
        None => find(config, image::registry(reference).to_owned()).await,
    }
}

/// Returns the host's credentials for a registry, or `None` if it has none.
async fn find(config: Option<PathBuf>, registry: String) -> Option<DockerCredentials> {
    let path = config?.join("config.json");
    // This can block, because a credential helper is an external process that may make network calls.
    let read = tokio::task::spawn_blocking(move || read(&path, &registry)).await;
    read.ok().flatten()
}

fn read(path: &Path, registry: &str) -> Option<DockerCredentials> {
    let file = File::open(path).ok()?;
    let mut credentials =
        DockerCredentials { serveraddress: Some(registry.to_owned()), ..DockerCredentials::default() };
    match get_credential_from_reader(BufReader::new(file), registry) {
        Ok(DockerCredential::IdentityToken(token)) => credentials.identitytoken = Some(token),
        Ok(DockerCredential::UsernamePassword(username, password)) => {
            credentials.username = Some(username);
            credentials.password = Some(password);
        }
        Err(CredentialRetrievalError::NoCredentialConfigured) => return None,
        // Do not log the helper's stdout, which may contain a secret.
        Err(CredentialRetrievalError::HelperFailure { helper, stderr, .. }) => {
            tracing::warn!(registry, helper, error = stderr.trim(), "a Docker credential helper failed");
            return None;
        }
        Err(error) => {
            tracing::warn!(registry, config = %path.display(), %error, "cannot read Docker's credentials");
            return None;
        }
    }
    Some(credentials)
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
        let found = read(&path, "registry.example.com").unwrap();
        assert_eq!((found.username.as_deref(), found.password.as_deref()), (Some("app"), Some("s3cret")));
        assert_eq!(found.serveraddress.as_deref(), Some("registry.example.com"));
        assert!(read(&path, "other.example.com").is_none());
        assert!(read(&dir.path().join("none.json"), "registry.example.com").is_none());
    }
}
