//! Asks the engine who writes to a volume. The controllers know only the tasks of this instance.

use std::path::Path;

use berth_proto::agent::v1::PersistentVolume;
use berth_types::volume::Source;

use crate::runtime::{Writer, label};

/// Fails if a container that this instance does not manage writes to the volume.
pub(crate) fn check_no_strangers(all: &[Writer], volume: &PersistentVolume) -> Result<(), String> {
    let Some(source) = Source::from_message(volume) else { return Ok(()) };
    // A host path such as Docker's socket is shared on purpose, so it counts only if it is mounted as this volume.
    let is_same_volume = |writer: &&Writer| {
        let names = writer.labels.get(label::VOLUMES).into_iter().flat_map(|names| names.split(','));
        !matches!(source, Source::Path(_))
            || (names.into_iter().any(|name| name == volume.name)
                && writer.labels.get(label::CLUSTER) == Some(&volume.cluster))
    };
    let Some(stranger) = of(all, &source).filter(|it| !it.is_own).find(is_same_volume) else { return Ok(()) };
    let (name, instance) = (&stranger.name, stranger.labels.get(label::CONTAINER_INSTANCE));
    let whose =
        instance.map_or_else(|| "outside Berth".to_owned(), |id| format!("of container instance {id}"));
    Err(format!(
        "the container {name} {whose} writes to volume {}; stop it with `docker stop` on the host",
        volume.name
    ))
}

/// Returns the containers that can write to a source, also through a directory above or below a host path.
pub(crate) fn of<'a>(all: &'a [Writer], source: &'a Source) -> impl Iterator<Item = &'a Writer> {
    let own = Path::new(source.as_str());
    let overlaps = move |other: &String| {
        !other.is_empty() && (own.starts_with(other) || Path::new(other).starts_with(own))
    };
    all.iter().filter(move |it| !it.labels.contains_key(label::TOOLBOX) && it.sources.iter().any(overlaps))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writers_of_an_earlier_instance_and_of_docker_compose_are_strangers() {
        let earlier =
            [(label::CONTAINER_INSTANCE, "old"), (label::CLUSTER, "default"), (label::VOLUMES, "a,db")];
        let (docker, path) = (Source::Docker("db".into()), Source::Path("/srv/db".into()));
        let rows = [
            (&docker, "db", &earlier[..], Some("of container instance old")),
            (&docker, "db", &[], Some("outside Berth")),
            (&docker, "db2", &[], None),
            (&docker, "db", &[(label::TOOLBOX, "db")], None),
            (&path, "/srv/db", &earlier, Some("of container instance old")),
            (&path, "/srv", &[], None),
        ];
        for (source, mounted, labels, expected) in rows {
            let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            let writer = Writer { labels, sources: vec![mounted.into()], ..Writer::default() };
            let source = Some(source.to_message());
            let volume = PersistentVolume {
                cluster: "default".into(),
                name: "db".into(),
                source,
                ..Default::default()
            };
            let error = check_no_strangers(&[writer], &volume).err();
            assert_eq!(error.is_some(), expected.is_some(), "{mounted}");
            assert!(error.unwrap_or_default().contains(expected.unwrap_or_default()));
        }
    }
}
