//! `berth compose down`. Each step finds what is left, so it can be repeated, also with `--volumes` after one without.

use std::collections::BTreeSet;

use berth_proto::admin::v1::DeleteSecurityGroupRequest;
use berth_proto::ecs::v1 as ecs;
use berth_proto::volume::v1::{DeleteVolumeRequest, DescribeVolumesRequest};
use clap::Args;

use super::super::compose::entries;
use super::super::compose::load::text;
use super::super::condition::Waiter;
use super::super::deployed::{self, OWNER, tag};
use super::super::{stopped, storage};
use super::Files;
use super::lifecycle::Stop;
use super::members::{Members, stop_task};
use crate::context::Context;
use crate::failure::Failure;
use crate::names::short;
use crate::{api, service_tasks};

#[derive(Debug, Args)]
pub(crate) struct Down {
    /// Also delete named and anonymous volumes with their data; external volumes and bind mounts stay
    #[arg(short, long)]
    pub(crate) volumes: bool,
    /// Also delete services that are no longer in the file, or whose profile is not active
    #[arg(long)]
    pub(crate) remove_orphans: bool,
    #[command(flatten)]
    pub(crate) stop: Stop,
}

// === impl Down ===

impl Down {
    pub(crate) async fn run(mut self, context: &Context, files: &Files) -> Result<(), Failure> {
        let mut members = Members::find(context, files, &self.stop.services).await?.at_rest(context).await?;
        // As in Compose, a name without a file means everything that the project has.
        self.remove_orphans |=
            !self.stop.services.is_empty() || (files.project_name.is_some() && files.file.is_empty());
        self.stop.discard_image_volumes |= self.volumes;
        let (services, orphans): (Vec<_>, Vec<_>) = std::mem::take(&mut members.services)
            .into_iter()
            .partition(|it| self.covers(&members, it.service_name()));
        members.services = services;
        for name in orphans.iter().map(ecs::Service::service_name) {
            context.output.note(&format!(
                "Kept {name}, which is not an active service of the file; --remove-orphans deletes it."
            ));
        }
        if let Err(absent) = members.require_deployed() {
            context.output.note(&absent.message);
        }
        if self.volumes {
            Box::pin(self.check_permission(&members)).await?;
        }
        Box::pin(self.delete_services(context, &members)).await?;
        if self.stop.services.is_empty() && orphans.is_empty() {
            delete_networks(context, &members).await?;
        }
        if self.volumes {
            Box::pin(self.delete_volumes(context, &members)).await?;
        }
        Ok(())
    }

    fn covers(&self, members: &Members, name: &str) -> bool {
        members.includes(name) && (self.remove_orphans || !members.settings(name).is_null())
    }

    async fn delete_services(&self, context: &Context, members: &Members) -> Result<(), Failure> {
        let (session, deadline) = (&members.session, self.stop.begin(context, members).await?);
        let waiter = Waiter::new(context, session, self.stop.timeout());
        let one_off = members.one_off_tasks().await?;
        for task in &one_off {
            stop_task(session, task, "down").await?;
        }
        let mut deleted = members.draining.clone();
        for group in members.in_start_order().into_iter().rev() {
            let names: Vec<String> = group.iter().filter_map(|it| it.service_name.clone()).collect();
            let mut tasks = Vec::new();
            for name in &names {
                tasks.extend(service_tasks::list(session, name, true).await?);
            }
            for name in &names {
                Box::pin(stopped::remove(context, session, name)).await?;
            }
            members.until_stopped(context, tasks, deadline).await?;
            deleted.extend(
                group.iter().filter(|it| it.lost_count() == 0).filter_map(|it| it.service_name.clone()),
            );
        }
        for name in &deleted {
            waiter.until_not_draining(name).await?;
        }
        members.until_stopped(context, one_off, deadline).await
    }

    /// Fails if the caller may not delete the volumes, so that the services stay too.
    async fn check_permission(&self, members: &Members) -> Result<(), Failure> {
        let Ok(client) = members.session.client.begin_dry_run().await else { return Ok(()) };
        let own = self.own_volumes(members).await?;
        let existing = deployed::volumes(&members.session, own.clone()).await?;
        let is_freed = |name: &String| {
            existing.get(name).is_some_and(|it| {
                it.services.iter().all(|user| members.services.iter().any(|it| it.service_name() == user))
            })
        };
        for name in own.into_iter().filter(is_freed) {
            let result = client
                .call(DeleteVolumeRequest {
                    cluster: members.session.cluster.clone(),
                    name,
                    data_folder: false,
                })
                .await;
            if let Some(denial) = result.err().filter(|it| it.is("AccessDeniedException")) {
                return Err(denial.hint(
                    "nothing was deleted. Leave out --volumes, or use a key of the cluster's administrator",
                ));
            }
        }
        Ok(())
    }

    async fn delete_volumes(&self, context: &Context, members: &Members) -> Result<(), Failure> {
        let (session, own) = (&members.session, self.own_volumes(members).await?);
        let request = DescribeVolumesRequest { cluster: session.cluster.clone(), ..Default::default() };
        for volume in
            session.client.call(request).await?.volumes.into_iter().filter(|it| own.contains(&it.name))
        {
            let name = volume.name;
            if !volume.services.is_empty() {
                context
                    .output
                    .note(&format!("Kept volume {name}, which is used by {}.", volume.services.join(", ")));
                continue;
            }
            session
                .client
                .call(DeleteVolumeRequest {
                    cluster: session.cluster.clone(),
                    name: name.clone(),
                    data_folder: false,
                })
                .await?;
            crate::cmd::storage::volume::wait(
                context,
                session,
                std::slice::from_ref(&name),
                self.stop.timeout(),
            )
            .await?;
            context.output.note(&format!("Deleted volume {name}."));
        }
        Ok(())
    }

    /// Returns the Docker volumes that the project's task definitions create. The definitions outlive their services.
    async fn own_volumes(&self, members: &Members) -> Result<BTreeSet<String>, Failure> {
        let (session, mut own) = (&members.session, BTreeSet::new());
        let declared = || entries(&members.project.model["volumes"]).map(|(_, volume)| volume);
        let mut external: BTreeSet<String> =
            declared().filter(|it| it["external"] == true).map(|it| text(&it["name"]).to_owned()).collect();
        let request = ecs::ListTaskDefinitionFamiliesRequest {
            family_prefix: Some(format!("{}-", members.prefix)),
            ..Default::default()
        };
        for family in
            api::list_all(&session.client, request).await?.iter().filter(|it| self.covers(members, it))
        {
            let service = members.services.iter().find(|it| it.service_name() == family);
            let found = match service {
                Some(service) => Some(deployed::definition(session, service.task_definition()).await?),
                None => deployed::newest(session, family)
                    .await?
                    .filter(|(_, tags)| tag(tags, OWNER) == Some(&members.prefix)),
            };
            let Some((definition, _)) = found else { continue };
            for volume in &definition.volumes {
                let name = storage::persistent_name(&definition.container_definitions, volume);
                let Some((name, docker)) = name.zip(volume.docker_volume_configuration.as_ref()) else {
                    continue;
                };
                // The newest definition may be that of another cluster, so it is not enough for a custom name.
                let is_certain = service.is_some()
                    || name.starts_with(&format!("{}_", members.project.name))
                    || declared().any(|it| it["name"] == name);
                // Compose keeps a data folder, also if a Docker volume stands in for it.
                if !docker.autoprovision() || docker.labels.contains_key(storage::FOLDER_LABEL) {
                    external.insert(name.to_owned());
                } else if is_certain {
                    own.insert(name.to_owned());
                }
            }
        }
        Ok(&own - &external)
    }
}

/// Deletes the security groups that carry the project's name, unless something else uses them.
async fn delete_networks(context: &Context, members: &Members) -> Result<(), Failure> {
    let folder = format!("compose/{}/", short(&members.session.cluster));
    let joined = members
        .services
        .iter()
        .filter_map(|it| it.network_configuration.as_ref()?.awsvpc_configuration.as_ref());
    let mut names: BTreeSet<&str> =
        joined.flat_map(|it| &it.security_groups).filter_map(|it| it.strip_prefix(&folder)).collect();
    names.retain(|it| {
        it.starts_with(&format!("{}_", members.project.name))
            || it.starts_with(&format!("{}/", members.prefix))
    });
    for (_, network) in entries(&members.project.model["networks"]) {
        if network["external"] == true {
            names.remove(text(&network["name"]));
        } else {
            names.insert(text(&network["name"]));
        }
    }
    for name in names {
        match deployed::find(
            &members.session,
            DeleteSecurityGroupRequest { group: format!("{folder}{name}") },
        )
        .await
        {
            Ok(Some(_)) => context.output.note(&format!("Deleted network {name}.")),
            Ok(None) => {}
            Err(failure) if failure.exit == crate::failure::Exit::Rejected => {
                context.output.note(&format!("Did not delete network {name}: {failure}"));
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(())
}
