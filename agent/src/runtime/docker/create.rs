//! Creates a container, adapting the request to what this Docker daemon supports.

use std::sync::atomic::Ordering::Relaxed;

use bollard::query_parameters::CreateContainerOptions;

use super::error::{is_disk_limit_error, is_log_buffer_error, is_status, to_runtime_error};
use super::{Docker, container, defaults, links, open_files, options, port_ranges, sysctls};
use crate::limits;
use crate::runtime::{ContainerSpec, Error, label};

// === impl Docker ===

impl Docker {
    pub(super) async fn create_container(&self, container_spec: &ContainerSpec) -> Result<String, Error> {
        let client = self.client_with_timeout(limits::CREATE_TIMEOUT).await?;
        options::check_image(&client, container_spec).await?;
        let open_files = self.open_files.default_limit(&client, container_spec, self.is_local()).await?;
        let defaults = match self.open_files.defaults.get(&client, container_spec.definition.image()).await {
            Err(error @ Error::Unavailable(_)) => return Err(error),
            // The container's own creation reports what is wrong with its image.
            found => found.unwrap_or_default(),
        };
        let ceiling = self.cgroups.ceiling(&client, self.socket()).await?;
        let link_variables = links::variables(&client, container_spec).await?;
        let options =
            CreateContainerOptions { name: Some(container_spec.name.clone()), ..Default::default() };
        let promise = self.choose_ranges(container_spec).await?;
        let published = promise.as_ref().map(|promise| &*promise.published).unwrap_or_default();
        let create = async |limits_disk| {
            let mut body = container::body(container_spec, published, limits_disk);
            options::apply(container_spec, &mut body);
            open_files::apply(open_files, &mut body);
            defaults::bound_log(&defaults, &mut body);
            ceiling.iter().for_each(|ceiling| ceiling.apply(container_spec, &mut body));
            links::apply(&link_variables, &mut body);
            sysctls::apply(client.client_version().minor_version, &mut body);
            let created = client.create_container(Some(options.clone()), body.clone()).await;
            let created = match created {
                Err(error) if is_log_buffer_error(&error) && container::buffer_log(&mut body) => {
                    client.create_container(Some(options.clone()), body.clone()).await
                }
                created => created,
            };
            created.inspect(|created| self.cgroups.note_container(&created.id, Some((&body).into())))
        };
        let limits_disk = container_spec.disk_limit_mib.is_some() && self.can_limit_disk.load(Relaxed);
        let mut created = create(limits_disk).await;
        if limits_disk && let Some(error) = created.as_ref().err().filter(|error| is_disk_limit_error(error))
        {
            // Support for disk limits depends on the host, not on the container. So log this once and stop requesting
            // disk limits.
            tracing::info!(error = %error, "this engine does not support container disk limits");
            self.can_limit_disk.store(false, Relaxed);
            created = create(false).await;
        }
        match created {
            Ok(created) => {
                promise.into_iter().for_each(|promise| promise.transfer_to(&created.id));
                Ok(created.id)
            }
            Err(error) if is_status(&error, 409) => match self.find_existing(container_spec).await? {
                Some(id) => Ok(id),
                None => Err(to_runtime_error(error)),
            },
            Err(error) => Err(to_runtime_error(error)),
        }
    }

    /// Chooses host ports for a container's port ranges, if it publishes any.
    async fn choose_ranges(
        &self,
        container_spec: &ContainerSpec,
    ) -> Result<Option<port_ranges::RangeReservation>, Error> {
        if !port_ranges::are_needed(container_spec) {
            return Ok(None);
        }
        // Free ports on a remote host cannot be checked from here. That host's Docker reports any conflict.
        let is_here = self.is_local();
        let (chooser, container_spec) = (self.ranges.clone(), container_spec.clone());
        let choose = move || {
            let is_free = move |udp, port| !is_here || port_ranges::is_free(udp, port);
            let choice = port_ranges::PortConstraints {
                dynamic: port_ranges::dynamic(),
                taken: &container_spec.taken_ports,
                is_free: &is_free,
            };
            chooser.choose(&container_spec, &choice)
        };
        let chosen = tokio::task::spawn_blocking(choose).await;
        chosen.map_err(|error| Error::Unavailable(format!("choose host ports: {error}")))?.map(Some)
    }

    /// Returns the id of the container that an earlier attempt created under this name, if it belongs to the same task.
    async fn find_existing(&self, container_spec: &ContainerSpec) -> Result<Option<String>, Error> {
        let Some(found) = self.inspect_any(&container_spec.name).await? else { return Ok(None) };
        let labels = found.config.and_then(|config| config.labels).unwrap_or_default();
        let is_same = [label::CONTAINER_INSTANCE, label::TASK, label::CONTAINER_NAME]
            .iter()
            .all(|key| labels.get(*key) == container_spec.labels.get(*key));
        Ok(found.id.filter(|_| is_same))
    }
}
