//! Looks up the secrets, parameters and files of a task definition in the state, as the task endpoint would. It decrypts
//! nothing.

use berth_proto::ecs::v1 as ecs;
use berth_state::s3::view::locate;
use berth_state::state::{Installation, RegionView, State};
use berth_types::archive::named_by;
use berth_types::ecs::task_definition::router_file;
use berth_validation::secretsmanager::find;
use berth_validation::secretsmanager::reference::{self, Source};

use super::{Missing, SecretCause};

/// Returns the first reference that does not resolve. `installation` supplies only S3 and the other regions.
pub(super) fn missing(
    installation: &Installation,
    home: &RegionView,
    definition: &ecs::TaskDefinition,
) -> Option<Missing> {
    let lookup = Lookup { installation, home };
    for container in &definition.container_definitions {
        if let Some(missing) = lookup.missing_secret(container).or_else(|| lookup.missing_file(container)) {
            return Some(missing);
        }
    }
    let archive = named_by(definition).find(|archive| !lookup.has_archive(archive.secret_id()))?;
    Some(Missing::Files { name: archive.volume().to_owned() })
}

struct Lookup<'a> {
    installation: &'a Installation,
    home: &'a RegionView,
}

// === impl Lookup ===

impl Lookup<'_> {
    fn missing_secret(&self, container: &ecs::ContainerDefinition) -> Option<Missing> {
        let log_options = container.log_configuration.iter().flat_map(|log| &log.secret_options);
        for secret in container.secrets.iter().chain(log_options) {
            let region = self.region_of(secret.value_from());
            if reference::resolve(secret.value_from(), &region).is_err() {
                return Some(explain(Source::of_value(secret.value_from()), &region));
            }
        }
        let login = container.repository_credentials.as_ref()?.credentials_parameter();
        if self.has_secret(login) {
            return None;
        }
        Some(explain(Source::of_credentials(login), &self.region_of(login)))
    }

    fn missing_file(&self, container: &ecs::ContainerDefinition) -> Option<Missing> {
        for file in container.docker_options.iter().flat_map(|options| &options.files) {
            let Some(id) = file.secret_ids.iter().find(|id| !self.has_secret(id)) else { continue };
            return Some(match explain(Source::of_credentials(id), &self.region_of(id)) {
                // Restoring the secret is the better cure.
                missing @ Missing::Secret { cause: SecretCause::ScheduledForDeletion, .. } => missing,
                _ => Missing::Files { name: file.path().to_owned() },
            });
        }
        let environment_files = container.environment_files.iter().map(ecs::EnvironmentFile::value);
        let name = environment_files.chain(router_file(container)).find(|name| !self.has_file(name))?;
        Some(Missing::Files { name: name.to_owned() })
    }

    fn has_secret(&self, id: &str) -> bool {
        reference::resolve_credentials(id, &self.region_of(id)).is_ok()
    }

    fn has_file(&self, name: &str) -> bool {
        let is_object = matches!(Source::of_file(name), Source::Object(_));
        (is_object && locate(name, self.installation).is_some())
            || reference::resolve_file(name, &self.region_of(name)).is_ok()
    }

    fn has_archive(&self, secret_id: &str) -> bool {
        let region = self.region_of(secret_id);
        let Ok((secret, _)) = berth_validation::archive::key(secret_id, &region) else { return false };
        secret.archive.as_ref().is_some_and(|archive| archive.stored_bytes() == archive.size_bytes)
    }

    fn region_of(&self, reference: &str) -> RegionView {
        self.installation.region_of_reference(reference, self.home)
    }
}

/// Says why a reference does not resolve.
fn explain(source: Source<'_>, region: &State) -> Missing {
    match source {
        Source::Secret(id) => match find(&id, region) {
            Ok(secret) if secret.delete_at.is_some() => {
                Missing::Secret { name: secret.name.clone(), cause: SecretCause::ScheduledForDeletion }
            }
            Ok(secret) => Missing::Secret { name: secret.name.clone(), cause: SecretCause::NoVersion },
            Err(_) => absent(&id),
        },
        Source::Parameter(name) => Missing::Secret { name: name.to_owned(), cause: SecretCause::NoParameter },
        Source::Object(name) => Missing::Files { name: name.to_owned() },
    }
}

fn absent(id: &str) -> Missing {
    let in_arn = id.split_once(":secret:").map(|(_, name)| name);
    // A complete ARN ends with six random characters.
    match in_arn.and_then(|name| name.rsplit_once('-')).filter(|(_, suffix)| suffix.len() == 6) {
        Some((name, _)) => Missing::Secret { name: name.to_owned(), cause: SecretCause::Deleted },
        None => Missing::Secret { name: in_arn.unwrap_or(id).to_owned(), cause: SecretCause::NoSecret },
    }
}

#[cfg(test)]
mod tests {
    use berth_state::command::Command;
    use berth_state::fixture::{Machine, START};
    use berth_types::secretsmanager::command::ChangeSecret;
    use berth_types::secretsmanager::{CURRENT, SecretVersion};

    use super::*;

    const SECRETS: &str = "arn:aws:secretsmanager:us-east-1:000000000000:secret";

    /// Checks a container in a state that has only the secret `db`.
    fn complaint(container: ecs::ContainerDefinition) -> Option<String> {
        let version = SecretVersion {
            id: "1".to_owned(),
            sealed_value: vec![1],
            is_binary: false,
            stages: vec![CURRENT.to_owned()],
            created_at: START,
        };
        let mut machine = Machine::new();
        machine.must_apply(Command::ChangeSecret(Box::new(ChangeSecret {
            evicted: None,
            name: "db".to_owned(),
            seen: 0,
            suffix: "AbCdEf".to_owned(),
            description: None,
            key_id: None,
            version: Some(version),
            deletion: None,
            tags: None,
        })));
        let definition = ecs::TaskDefinition { container_definitions: vec![container], ..Default::default() };
        missing(&machine.state, &machine.state.in_region(None), &definition)
            .map(|missing| missing.to_string())
    }

    #[test]
    fn a_missing_secret_or_parameter_is_named() {
        let rows = [
            (format!("{SECRETS}:db-AbCdEf"), None),
            (format!("{SECRETS}:gone-AbCdEf"), Some("its secret gone has been deleted")),
            (format!("{SECRETS}:gone"), Some("its secret gone does not exist")),
            (format!("{SECRETS}:db-AbCdEf:::2"), Some("its secret db lacks the version that it uses")),
            ("/shop/key".to_owned(), Some("its parameter /shop/key does not exist")),
        ];
        for (value_from, expected) in rows {
            let secret = ecs::Secret { name: Some("KEY".to_owned()), value_from: Some(value_from) };
            let container = ecs::ContainerDefinition { secrets: vec![secret], ..Default::default() };
            assert_eq!(complaint(container).as_deref(), expected);
        }
    }

    #[test]
    fn a_file_needs_all_its_parts_and_an_archive_more_than_its_secret() {
        let complaint_about = |options: ecs::DockerOptions| {
            complaint(ecs::ContainerDefinition { docker_options: Some(options), ..Default::default() })
        };
        let file = ecs::DockerFile {
            path: Some("/etc/app.conf".to_owned()),
            secret_ids: vec!["db".to_owned(), "gone".to_owned()],
            ..Default::default()
        };
        assert_eq!(
            complaint_about(ecs::DockerOptions { files: vec![file], ..Default::default() }).as_deref(),
            Some("the content of its file or folder /etc/app.conf is not stored")
        );
        let archive = ecs::DockerArchive {
            volume: Some("site".to_owned()),
            secret_id: Some("db".to_owned()),
            ..Default::default()
        };
        assert_eq!(
            complaint_about(ecs::DockerOptions { archives: vec![archive], ..Default::default() }).as_deref(),
            Some("the content of its file or folder site is not stored")
        );
    }
}
