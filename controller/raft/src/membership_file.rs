//! The membership file in the data directory: the id of the cluster that the data belongs to, and that cluster's
//! controllers.
//!
//! Raft does not need it. It serves the startup check before Raft runs: data of another cluster is rejected before it
//! is opened, and a controller with corrupt data still knows which peers to contact.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use berth_process::checked_json;
use openraft::BasicNode;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tracing::warn;

use crate::ControllerId;
use crate::disk::sync_dir;
use crate::leadership::ServerMetrics;

/// The contents of the membership file. For compatibility, fields are only ever added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct MembershipFile {
    /// The id of the cluster that the data belongs to. Empty if it is unknown.
    pub(super) cluster_id: String,
    /// The number of times that the cluster has been recovered.
    pub(super) generation: u64,
    /// The last known ids and addresses of all controllers, including this one.
    pub(super) controllers: Vec<ControllerAddress>,
    /// The id that this controller had before its data was quarantined. It replaces that member even after a restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) former_id: Option<u64>,
}

/// The id and address of one controller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ControllerAddress {
    /// The controller id in hexadecimal.
    pub(super) id: String,
    /// The controller's address, as `host:port`.
    pub(super) address: String,
}

pub(super) const FILE: &str = "standing.json";

/// Returns the last known addresses of all controllers, without opening Raft's data.
pub fn stored_addresses(data_dir: &Path) -> Vec<String> {
    let file = fs::read(data_dir.join(FILE)).and_then(|text| checked_json::decode::<MembershipFile>(&text));
    file.unwrap_or_default().controllers.into_iter().map(|it| it.address).collect()
}

// === impl MembershipFile ===

impl MembershipFile {
    /// Reads the membership file in `data_dir`. Returns the default if it is missing or unreadable.
    pub(super) fn read(data_dir: &Path) -> Self {
        let path = data_dir.join(FILE);
        let read = fs::read(&path).and_then(|text| checked_json::decode(&text));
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

    /// Replaces the membership file atomically.
    pub(super) fn write(&self, data_dir: &Path) -> io::Result<()> {
        let path = data_dir.join(FILE);
        let draft = path.with_extension("tmp");
        let mut file = File::create(&draft)?;
        file.write_all(&checked_json::encode(self)?)?;
        file.sync_all()?;
        fs::rename(&draft, &path)?;
        sync_dir(data_dir)
    }

    /// Returns the addresses of all controllers except `id`.
    pub(super) fn others(&self, id: ControllerId) -> impl Iterator<Item = &str> {
        let id = id.to_string();
        self.controllers.iter().filter(move |place| place.id != id).map(|place| place.address.as_str())
    }
}

/// Updates the membership file whenever the Raft membership changes, until openraft stops.
pub(super) async fn follow(
    mut metrics: watch::Receiver<ServerMetrics>,
    data_dir: PathBuf,
    mut membership_file: MembershipFile,
) {
    loop {
        let controllers: Vec<ControllerAddress> = {
            let metrics = metrics.borrow_and_update();
            let place = |(id, place): (&ControllerId, &BasicNode)| ControllerAddress {
                id: id.to_string(),
                address: place.addr.clone(),
            };
            metrics.membership_config.nodes().map(place).collect()
        };
        // Do not overwrite the membership file with an empty Raft membership, which means that the controller has not
        // loaded or received one yet.
        if !controllers.is_empty() && controllers != membership_file.controllers {
            membership_file.controllers = controllers;
            let (written, dir) = (membership_file.clone(), data_dir.clone());
            let written = tokio::task::spawn_blocking(move || written.write(&dir)).await;
            if let Err(error) = written.unwrap_or_else(|ended| Err(io::Error::other(ended))) {
                warn!(%error, "cannot save the membership file");
            }
        }
        // Cancel-safe. An error means that openraft has stopped.
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_round_trips_and_an_unreadable_one_gives_the_default() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(MembershipFile::read(dir.path()), MembershipFile::default());
        let place = |id: u64| ControllerAddress {
            id: ControllerId::from(id).to_string(),
            address: format!("10.0.0.{id}:7400"),
        };
        let standing = MembershipFile {
            cluster_id: "c".to_owned(),
            generation: 2,
            controllers: vec![place(1), place(2)],
            former_id: Some(3),
        };
        standing.write(dir.path()).unwrap();
        assert_eq!(MembershipFile::read(dir.path()), standing);
        assert_eq!(standing.others(ControllerId::from(1)).collect::<Vec<_>>(), ["10.0.0.2:7400"]);
        fs::write(dir.path().join(FILE), b"{\"clusterId\":").unwrap();
        assert_eq!(MembershipFile::read(dir.path()), MembershipFile::default());
    }
}
