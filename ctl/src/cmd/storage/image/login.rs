//! `berth image login` and `logout`: a cluster's credentials for a private registry.

use berth_proto::admin::v1::ValidateRegistryLoginRequest;
use berth_proto::admin::v1::validate_registry_login_response::Verdict;
use berth_proto::convention::{login_secret, registry_of};
use berth_proto::secretsmanager::v1 as secrets;
use clap::Args;
use docker_credential::DockerCredential;

use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::names::short;
use berth_client::deploy::deployed::find;
use berth_client::{input, owner};

/// The name under which Docker stores the login for Docker Hub.
const DOCKER_HUB: &str = "https://index.docker.io/v1/";

#[derive(Debug, Args)]
pub(crate) struct Login {
    #[command(flatten)]
    registry: Registry,
    /// The user name [default: the login that `docker login` has stored on this machine]
    #[arg(short, long, requires = "password_stdin")]
    username: Option<String>,
    /// Read the password or token from standard input
    #[arg(long, requires = "username")]
    password_stdin: bool,
    /// Store the login without letting a host try it
    #[arg(long)]
    no_verify: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Registry {
    /// The registry, as in the names of its images
    #[arg(default_value = "docker.io", value_parser = host, value_name = "HOST[:PORT]")]
    registry: String,
}

// === impl Login ===

impl Login {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (registry, session) = (&self.registry.registry, context.connect()?);
        let (username, password) = match self.username {
            Some(username) => (username, input::value_of(None, None)?),
            None => stored_by_docker(registry)?,
        };
        if password.is_empty() {
            return Err(Failure::usage("the password is empty"));
        }
        if !self.no_verify {
            Box::pin(verify(context, &session, registry, &username, &password)).await?;
        }
        if let Some(lifetime) = lifetime(registry, &username, &password) {
            context.output.note(&format!(
                "warning: this token expires {lifetime}, and Berth does not renew it. No host can pull a private image \
                 after that; see docs/deploy/images.md#private-registries"
            ));
        }
        let secret_id = Some(self.registry.secret(&session));
        let secret_string = Some(serde_json::json!({"username": username, "password": password}).to_string());
        match find(&session, secrets::DescribeSecretRequest { secret_id: secret_id.clone() }).await? {
            Some(known) => {
                if known.deleted_date.is_some() {
                    session
                        .client
                        .call(secrets::RestoreSecretRequest { secret_id: secret_id.clone() })
                        .await?;
                }
                let request =
                    secrets::PutSecretValueRequest { secret_id, secret_string, ..Default::default() };
                session.client.call(request).await?;
            }
            None => {
                let (name, tags) = (secret_id, owner::secret(&session));
                let request =
                    secrets::CreateSecretRequest { name, secret_string, tags, ..Default::default() };
                session.client.call(request).await?;
            }
        }
        let cluster = short(&session.cluster);
        context
            .output
            .note(&format!("The hosts of cluster {cluster} now pull from {registry} as {username}."));
        Ok(())
    }
}

// === impl Registry ===

impl Registry {
    pub(super) async fn log_out(self, context: &Context) -> Result<(), Failure> {
        let session = context.connect()?;
        let (cluster, secret_id) = (short(&session.cluster), Some(self.secret(&session)));
        if find(&session, secrets::DescribeSecretRequest { secret_id: secret_id.clone() }).await?.is_none() {
            return Err(Failure::rejected(format!("cluster {cluster} has no login for {}", self.registry)));
        }
        let force_delete_without_recovery = Some(true);
        let request =
            secrets::DeleteSecretRequest { secret_id, force_delete_without_recovery, ..Default::default() };
        session.client.call(request).await?;
        context.output.note(&format!("Removed the login of cluster {cluster} for {}.", self.registry));
        Ok(())
    }

    fn secret(&self, session: &Session) -> String {
        login_secret(short(&session.cluster), &self.registry)
    }
}

/// Fails only if the registry denies the login. One that cannot be tried is stored, since its predecessor may have expired.
async fn verify(
    context: &Context,
    session: &Session,
    registry: &str,
    username: &str,
    password: &str,
) -> Result<(), Failure> {
    let request = ValidateRegistryLoginRequest {
        cluster: session.cluster.clone(),
        registry: registry.to_owned(),
        username: username.to_owned(),
        password: password.to_owned(),
    };
    let reason = match session.client.call(request).await {
        Ok(response) => match response.verdict() {
            Verdict::Accepted => return Ok(()),
            Verdict::Denied => {
                return Err(Failure::rejected(format!("{registry} denies this login: {}", response.reason))
                    .hint("nothing was changed. Check the user name and the token, or add `--no-verify`"));
            }
            Verdict::Unspecified => response.reason,
        },
        // The controllers are older, or the caller may only create the secret. A lasting fault fails the next call too.
        Err(failure) => failure.message,
    };
    context.output.note(&format!("warning: the login could not be tested: {reason}"));
    Ok(())
}

/// Says when a token expires, if it is of a kind that lasts only hours. No registry tells that when asked.
fn lifetime(registry: &str, username: &str, password: &str) -> Option<&'static str> {
    match username {
        "AWS" if registry.contains(".dkr.ecr.") || registry == "public.ecr.aws" => Some("within 12 hours"),
        "oauth2accesstoken" => Some("within an hour"),
        "00000000-0000-0000-0000-000000000000" => Some("within 3 hours"),
        "gitlab-ci-token" => Some("with its job"),
        _ if password.starts_with("ghs_") => Some("with its job, or within an hour"),
        // A JSON document in Base64, such as a JSON Web Token.
        _ if password.starts_with("eyJ") => Some("soon, by its form"),
        _ => None,
    }
}

/// Accepts a URL too, as `docker login` does.
fn host(text: &str) -> Result<String, String> {
    let name = text.split_once("://").map_or(text, |(_, rest)| rest).split('/').next().unwrap_or_default();
    if !name.contains(['.', ':']) && name != "localhost" {
        return Err("expected the host name of a registry, such as ghcr.io".to_owned());
    }
    Ok(registry_of(&format!("{name}/")).to_owned())
}

fn stored_by_docker(registry: &str) -> Result<(String, String), Failure> {
    match docker_credential::get_credential(if registry == "docker.io" { DOCKER_HUB } else { registry }) {
        Ok(DockerCredential::UsernamePassword(username, password)) => Ok((username, password)),
        // The error is left out, because it can quote the output of a credential helper.
        Ok(DockerCredential::IdentityToken(_)) | Err(_) => Err(Failure::usage(format!(
            "Docker has no password for {registry} on this machine"
        ))
        .hint(format!("run `docker login {registry}` first, or add `--username NAME --password-stdin`"))),
    }
}

#[cfg(test)]
mod tests {
    use super::lifetime;

    #[test]
    fn only_short_lived_tokens_get_a_warning() {
        let ecr = "123456789012.dkr.ecr.eu-west-1.amazonaws.com";
        assert_eq!(lifetime(ecr, "AWS", "eyJwYXlsb2FkIjoi"), Some("within 12 hours"));
        assert!(lifetime("ghcr.io", "shop", "ghs_0123").is_some());
        assert!(lifetime("europe-docker.pkg.dev", "oauth2accesstoken", "ya29.0").is_some());
        assert_eq!(lifetime("ghcr.io", "shop", "ghp_0123"), None);
        assert_eq!(lifetime("docker.io", "shop", "dckr_pat_0123"), None);
    }
}
