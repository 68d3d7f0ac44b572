//! Decides which cluster owns a secret or a parameter, whose name and tag can each name one.

use berth_types::core::id::ClusterName;
use berth_types::iam::preset::CLUSTER_TAG;

use crate::state::{Installation, State};

/// The prefix under which all clusters store the files of Compose projects.
const COMPOSE: &str = "compose";

/// The number of conflicts that [`warnings`] lists.
const LISTED: usize = 50;

/// Returns the one owner: the cluster that the name begins with if it exists, or else the one in the tag.
pub fn of<'a>(name: &'a str, tag: Option<&'a str>, view: &State) -> Option<&'a str> {
    let prefix = name.trim_start_matches('/').split_once('/').map(|(prefix, _)| prefix);
    prefix.filter(|prefix| *prefix != COMPOSE && view.cluster(&ClusterName::new(prefix)).is_some()).or(tag)
}

/// Lists the secrets and parameters whose tag is overruled by their name.
pub fn warnings(installation: &Installation) -> Vec<String> {
    let conflicts = installation.every_region().flat_map(|view| {
        let secrets = view.secrets.values().map(|it| ("secret", &it.name, &it.tags));
        let parameters = view.parameters.values().map(|it| ("parameter", &it.name, &it.tags));
        secrets.chain(parameters).filter_map(move |(kind, name, tags)| {
            let tag = tags.get(CLUSTER_TAG)?.as_str();
            let owner = of(name, Some(tag), view).filter(|owner| *owner != tag)?;
            Some(format!(
                "The {kind} {name} in {} is tagged for the cluster {tag}, but belongs to {owner} by its name. \
                 Rename it, or change its tag and its value.",
                view.scope().region
            ))
        })
    });
    conflicts.take(LISTED).collect()
}
