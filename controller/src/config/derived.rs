//! What the parts of a controller are told, derived from its settings.

use berth_model::ec2::network::{Addressing, Block, ParseBlockError};
use berth_model::elbv2::address::Pool;
use berth_model::plan::Policy;

use super::Config;
use crate::backup::Schedule;
use crate::raft::Salvage;

impl Config {
    /// What planners are told.
    pub fn policy(&self) -> Policy {
        Policy {
            healthy_after: self.task_healthy_after.get(),
            instance_lost_after: self.instance_lost_after.get(),
            retention: self.stopped_task_retention.get(),
            rebalance_after: self.rebalance_after.get(),
            ..Policy::default()
        }
    }

    /// What the cluster is to begin again with, if it is to.
    pub fn salvage(&self) -> Option<Salvage> {
        match (self.recover, self.restore.clone()) {
            (true, Some(backup)) => Some(Salvage::Either(backup)),
            (false, Some(backup)) => Some(Salvage::Backup(backup)),
            (true, None) => Some(Salvage::Survivor),
            (false, None) => None,
        }
    }

    /// When backups are written, if they are.
    pub fn backups(&self) -> Option<Schedule> {
        let (every, kept) = (self.backup_every.get(), self.backups_kept);
        self.backup_dir.clone().map(|dir| Schedule { dir, every, kept, images: self.backup_images })
    }

    /// Where tasks get addresses from.
    pub fn addressing(&self) -> Result<Addressing, String> {
        let range = self.task_network.parse().map_err(|error: ParseBlockError| error.to_string())?;
        let addressing = Addressing {
            range,
            block_prefix: self.task_network_block,
            overlay_only: self.task_network_overlay,
            encrypted: self.task_network_encryption,
        };
        addressing.mistake().map_or(Ok(addressing), Err)
    }

    /// What load balancers get addresses from.
    pub fn pool(&self) -> Result<Pool, ParseBlockError> {
        let block = |text: &String| match text.contains('/') {
            true => text.parse::<Block>(),
            false => format!("{text}/32").parse(),
        };
        self.traffic_addresses.iter().map(block).collect::<Result<_, _>>().map(Pool::new)
    }

    /// What consensus is told.
    pub fn consensus(&self) -> crate::raft::Config {
        let defaults = crate::raft::Config::with_election_timeout(self.election_timeout);
        crate::raft::Config {
            snapshot_every_entries: self.snapshot_entries,
            snapshot_every_mib: self.snapshot_mib,
            keep_entries: defaults.keep_entries.min(self.snapshot_entries),
            ..defaults
        }
    }

    /// Names and addresses that the certificate is for, beyond the one that every certificate has.
    pub fn certificate_names(&self) -> Vec<String> {
        let host =
            self.advertise.rsplit_once(':').map(|(host, _port)| host.trim_matches(['[', ']']).to_owned());
        host.into_iter().chain([self.listen.ip().to_string()]).collect()
    }
}
