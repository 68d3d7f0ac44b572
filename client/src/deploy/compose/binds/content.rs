//! Finds the content of each bind mount's volume: the project's files, or the seed of a new data folder.

use std::collections::BTreeMap;
use std::path::Path;

use berth_proto::ecs::v1::DockerArchive;

use super::super::Scope;
use super::{Bind, Binds, Kind};
use crate::deploy::manifest::Seed;
use crate::deploy::tarball::Tree;

pub(super) struct Content {
    /// It names no secret until `local` is packed.
    archive: DockerArchive,
    local: Option<Tree>,
    seed: Option<Seed>,
}

// === impl Binds ===

impl Binds {
    /// Returns what has to be packed, by volume name.
    pub(in crate::deploy::compose) fn trees(&self) -> BTreeMap<String, Tree> {
        let all = self.0.values().filter_map(|bind| bind.content.as_ref());
        all.filter_map(|content| Some((content.archive.volume().to_owned(), content.local.clone()?)))
            .collect()
    }

    pub(in crate::deploy::compose) fn seeds(&self) -> Vec<Seed> {
        self.0.values().filter_map(|bind| bind.content.as_ref()?.seed.clone()).collect()
    }

    pub(in crate::deploy::compose) fn archive(&self, volume: &str) -> Option<DockerArchive> {
        let mut all = self.0.values().filter_map(|bind| bind.content.as_ref());
        all.find(|content| content.archive.volume() == volume).map(|content| content.archive.clone())
    }

    pub(super) fn find_content(&mut self, scope: &Scope<'_>) {
        let found: Vec<_> = self.0.iter().map(|(path, bind)| self.content(scope, path, bind)).collect();
        for (bind, content) in self.0.values_mut().zip(found) {
            bind.content = content;
        }
    }

    fn content(&self, scope: &Scope<'_>, path: &Path, bind: &Bind) -> Option<Content> {
        let storage = &scope.target.storage;
        let (volume, _) = self.volume(&path.to_string_lossy());
        let volume = volume.name?;
        let mut tree = Tree {
            path: path.to_owned(),
            shown: bind.shown.clone(),
            project_dir: scope.project.dir.clone(),
            ..Tree::default()
        };

        match bind.kind {
            Kind::Host => return None,
            Kind::Data if bind.is_docker_volume => return None,
            Kind::Files => {
                let inner =
                    self.0.iter().filter(|(other, inner)| inner.name.is_some() && other.starts_with(path));
                tree.mount_points = inner.map(|(other, _)| other.clone()).collect();
            }
            Kind::Data => {
                let existing = bind.name.as_ref().and_then(|name| storage.volumes.get(name));
                // A seed stays in the task definition, because removing it would deploy the service again.
                let earlier =
                    if existing.is_some() || bind.name.is_none() { storage.archive(&volume) } else { None };
                let is_new = match existing {
                    Some(existing) => existing.unused(),
                    None => earlier.is_none(),
                };
                tree.is_data = true;

                if !is_new || matches!(path.try_exists(), Ok(false)) {
                    let archive = earlier?.clone();
                    let seed = match existing {
                        Some(volume) if !bind.is_chosen => Some(Seed {
                            tree,
                            volume: volume.name.clone(),
                            secret_id: archive.secret_id().to_owned(),
                            host_with_path: (Path::new(&volume.source) == path)
                                .then(|| volume.host_name.clone()),
                        }),
                        _ => None,
                    };
                    return Some(Content { archive, local: None, seed });
                }
            }
        }

        Some(Content {
            archive: DockerArchive { volume: Some(volume), ..Default::default() },
            local: Some(tree),
            seed: None,
        })
    }
}
