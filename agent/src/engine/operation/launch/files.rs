//! Writes the files that a container mounts: its secrets, and the configuration of a log router.

use std::collections::BTreeMap;
use std::path::PathBuf;

use berth_proto::ecs::v1 as ecs;

use super::Launcher;
use crate::firelens;
use crate::runtime::{self, ContainerSpec, Mount};
use crate::task::hooks::firelens::{Router, SOCKET_DIR};
use crate::task_files::TaskFiles;

/// The error when a container needs secret files or routes logs, but this host cannot mount files into containers.
const NO_FILES: &str = "\
    ResourceInitializationError: cannot provide files to containers: this instance has no tmpfs, or its \
     container engine is remote";

// === impl Launcher ===

impl Launcher {
    /// Writes a container's file secrets on the host, and adds read-only mounts for them to the container's launch
    /// configuration.
    pub(super) async fn add_secret_files(
        &self,
        container_spec: &mut ContainerSpec,
        files: BTreeMap<String, String>,
    ) -> Result<(), String> {
        for (number, (path, content)) in files.into_iter().enumerate() {
            let name = format!("{}-{number}", container_spec.definition.name());
            let mut declared =
                container_spec.definition.docker_options.iter().flat_map(|options| &options.files);
            let settings = declared.find(|file| file.path() == path).cloned().unwrap_or_default();
            let source = self
                .create_task_file(move |files, task| files.write_as(task, &name, content, &settings))
                .await?;
            container_spec.files.push(Mount { source, container_path: path, read_only: true });
        }
        Ok(())
    }

    /// Gives the task's FireLens log router its configuration files, its socket directory, and the secrets of its
    /// outputs.
    pub(super) async fn add_router_files(
        &self,
        container_spec: &mut ContainerSpec,
        router: Router,
    ) -> Result<(), String> {
        for (position, container) in router.secrets_of {
            let found = self.secrets(&container).await?.log_options;
            runtime::secret_names::add(
                container_spec,
                found.keys().map(|option| firelens::variable(option, position)),
            );
            let variables = found.into_iter().map(|(option, value)| ecs::KeyValuePair {
                name: Some(firelens::variable(&option, position)),
                value: Some(value),
            });
            container_spec.definition.environment.extend(variables);
        }

        if let Some(path) = router.external_path {
            let content =
                self.secrets(container_spec.definition.name()).await?.log_router_configuration.ok_or(
                    "ResourceInitializationError: the controller is too old to read a FireLens file from S3",
                )?;
            let name = format!("{}-firelens-external", container_spec.definition.name());
            let source = self
                .create_task_file(move |files, task| files.write(task, &name, content.as_bytes()))
                .await?;
            container_spec.files.push(Mount { source, container_path: path.to_owned(), read_only: true });
        }

        let name = format!("{}-firelens", container_spec.definition.name());
        let content = router.configuration;
        let source =
            self.create_task_file(move |files, task| files.write(task, &name, content.as_bytes())).await?;
        container_spec.files.push(Mount { source, container_path: router.path.to_owned(), read_only: true });

        let source = self.create_task_file(|files, task| files.create_directory(task, SOCKET_DIR)).await?;
        let container_path = firelens::SOCKET_DIR.to_owned();
        container_spec.files.push(Mount { source, container_path, read_only: false });
        Ok(())
    }

    /// Creates a file or directory for the task with `make`, and returns its path on the host.
    async fn create_task_file<F>(&self, make: F) -> Result<String, String>
    where
        F: FnOnce(&TaskFiles, &str) -> std::io::Result<PathBuf> + Send + 'static,
    {
        let Some(files) = self.operator.files.clone() else {
            let is_simulated = self.operator.runtime().is_simulated();
            return if is_simulated { Ok(String::new()) } else { Err(NO_FILES.to_owned()) };
        };

        let id = self.id.clone();
        let made = tokio::task::spawn_blocking(move || make(&files, &id)).await;
        let made = made.map_err(std::io::Error::other).flatten();
        let path = made.map_err(|error| {
            format!("ResourceInitializationError: cannot write a file for the container: {error}")
        })?;
        Ok(path.display().to_string())
    }
}
