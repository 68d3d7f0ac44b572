//! What a controller is, in a file beside its data: whose it is, and who else takes part.
//!
//! Consensus needs none of it. It is for the moment before: data of another cluster is refused before it is opened, and
//! a controller whose data is damaged knows whom to ask.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use openraft::BasicNode;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tracing::warn;

use super::ControllerId;
use super::disk::sync_dir;
use super::leadership::ServerMetrics;

/// The contents of the file. Members are only ever added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Standing {
    /// The cluster whose data it is; empty when nobody said.
    pub(super) cluster_id: String,
    /// How often that cluster was begun again from what was left of it.
    pub(super) generation: u64,
    /// Where all controllers were last, this one included.
    pub(super) controllers: Vec<Place>,
}

/// Where a controller is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Place {
    /// Hexadecimal.
    pub(super) id: String,
    /// As `host:port`.
    pub(super) address: String,
}

pub(super) const FILE: &str = "standing.json";

// === impl Standing ===

impl Standing {
    /// What stands in `data_dir`; nothing when there is no such file, or none that can be read.
    pub(super) fn read(data_dir: &Path) -> Self {
        let path = data_dir.join(FILE);
        let read = fs::read(&path).and_then(|text| serde_json::from_slice(&text).map_err(io::Error::other));
        read.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                warn!(
                    path = %path.display(),
                    %error,
                    "cannot read this controller's membership file; using only its log"
                );
            }
            Self::default()
        })
    }

    /// Replaces the file, whole or not at all.
    pub(super) fn write(&self, data_dir: &Path) -> io::Result<()> {
        let path = data_dir.join(FILE);
        let draft = path.with_extension("tmp");
        let mut file = File::create(&draft)?;
        file.write_all(&serde_json::to_vec(self).map_err(io::Error::other)?)?;
        file.sync_all()?;
        fs::rename(&draft, &path)?;
        sync_dir(data_dir)
    }

    /// Addresses of the others.
    pub(super) fn others(&self, id: ControllerId) -> impl Iterator<Item = &str> {
        let id = id.to_string();
        self.controllers.iter().filter(move |place| place.id != id).map(|place| place.address.as_str())
    }
}

/// Keeps the file up to date until openraft ends.
pub(super) async fn follow(
    mut metrics: watch::Receiver<ServerMetrics>,
    data_dir: PathBuf,
    mut standing: Standing,
) {
    loop {
        let controllers: Vec<Place> = {
            let metrics = metrics.borrow_and_update();
            let place = |(id, place): (&ControllerId, &BasicNode)| Place {
                id: id.to_string(),
                address: place.addr.clone(),
            };
            metrics.membership_config.nodes().map(place).collect()
        };
        // Before it hears of anybody a controller knows less than the file.
        if !controllers.is_empty() && controllers != standing.controllers {
            standing.controllers = controllers;
            let (written, dir) = (standing.clone(), data_dir.clone());
            let written = tokio::task::spawn_blocking(move || written.write(&dir)).await;
            if let Err(error) = written.unwrap_or_else(|ended| Err(io::Error::other(ended))) {
                warn!(%error, "cannot save the membership file");
            }
        }
        // Cancel-safe; an error means that openraft is gone.
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_and_what_cannot_be_read_is_nothing() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Standing::read(dir.path()), Standing::default());
        let place =
            |id: u64| Place { id: ControllerId::from(id).to_string(), address: format!("10.0.0.{id}:7400") };
        let standing =
            Standing { cluster_id: "c".to_owned(), generation: 2, controllers: vec![place(1), place(2)] };
        standing.write(dir.path()).unwrap();
        assert_eq!(Standing::read(dir.path()), standing);
        assert_eq!(standing.others(ControllerId::from(1)).collect::<Vec<_>>(), ["10.0.0.2:7400"]);
        fs::write(dir.path().join(FILE), b"{\"clusterId\":").unwrap();
        assert_eq!(Standing::read(dir.path()), Standing::default());
    }
}
