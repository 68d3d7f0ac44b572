//! The flags that decide about volumes, and the volumes that images declare.

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as ecs;

use super::compose::image_volumes::Declared;
use super::manifest::Manifest;
use super::storage::Storage;
use crate::context::Session;
use crate::image;

/// The flags of `berth apply` that decide about volumes.
#[derive(Clone, Debug, Default)]
#[cfg_attr(feature = "clap", derive(clap::Args))]
pub struct VolumeArgs {
    /// Let services start on new storage in place of this volume
    #[cfg_attr(feature = "clap", arg(long, value_name = "NAME"))]
    pub replace_volume: Vec<String>,
    /// Put a new volume on this host [default: the host that already has its data, or any]
    #[cfg_attr(feature = "clap", arg(long, value_parser = volume_host, value_name = "NAME=INSTANCE"))]
    pub volume_host: Vec<(String, String)>,
}

/// Looks up the volumes of the images that a project runs now and is going to run.
pub(super) async fn of_images(session: &Session, desired: &Manifest, storage: &Storage) -> Declared {
    let running = storage.definitions.iter().filter(|(name, _)| storage.running.contains(*name));
    let running = running.flat_map(|(_, definition)| &definition.container_definitions);
    let wanted = desired.definitions.iter().flat_map(|definition| &definition.container_definitions);
    let images: BTreeSet<&str> = running.chain(wanted).map(ecs::ContainerDefinition::image).collect();

    let mut declared = desired.built_volumes.clone();
    for name in images {
        if !declared.contains_key(name)
            && let Some(paths) = image::volumes::declared(session, name).await
        {
            declared.insert(name.to_owned(), paths);
        }
    }
    declared
}

#[cfg(feature = "clap")]
fn volume_host(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(name, host)| !name.is_empty() && !host.is_empty());
    pair.map(|(name, host)| (name.to_owned(), host.to_owned()))
        .ok_or_else(|| "expected NAME=INSTANCE".to_owned())
}
