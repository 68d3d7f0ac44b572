//! Derives the settings of the controller's components from its configuration.

use berth_planners::Policy;
use berth_raft::RecoverySource;
use berth_types::ec2::network::{Addressing, AddressingFlags, Block};
use berth_types::elbv2::address::Pool;

use super::Config;
use crate::backup::Schedule;

impl Config {
    /// Returns the settings of the planners.
    pub fn policy(&self) -> Policy {
        Policy {
            healthy_after: self.task_healthy_after.get(),
            instance_lost_after: self.instance_lost_after.get(),
            retention: self.stopped_task_retention.get(),
            rebalance_after: self.rebalance_after.get(),
            ..Policy::default()
        }
    }

    /// Returns the source of data for disaster recovery, or `None` unless `--recover` or `--restore` is set.
    pub fn recovery_source(&self) -> Option<RecoverySource> {
        match (self.recover, self.restore.clone()) {
            (true, Some(backup)) => Some(RecoverySource::Either(backup)),
            (false, Some(backup)) => Some(RecoverySource::Backup(backup)),
            (true, None) => Some(RecoverySource::Survivor),
            (false, None) => None,
        }
    }

    /// Returns the backup schedule, or `None` if periodic backups are disabled.
    pub fn backups(&self) -> Option<Schedule> {
        let (interval, retained) = (self.backup_every.get(), self.backups_kept);
        self.backup_dir.clone().map(|dir| Schedule { dir, interval, retained, images: self.backup_images })
    }

    /// Returns the addressing settings of the task network.
    pub fn addressing(&self) -> Result<AddressingFlags, String> {
        let range = self.task_network.as_deref().map(str::parse::<Block>).transpose();
        let flags = AddressingFlags {
            range: range.map_err(|error| error.to_string())?,
            block_prefix: self.task_network_block,
            overlay_only: self.task_network_overlay,
            encrypted: self.task_network_encryption,
        };
        flags.over(Addressing::DEFAULT).validation_error().map_or(Ok(flags), Err)
    }

    /// Returns the pool of virtual IPs for load balancers.
    pub fn pool(&self) -> Result<Pool, String> {
        Pool::parse(&self.traffic_addresses)
    }

    /// Returns the Raft settings.
    pub fn consensus(&self) -> berth_raft::Config {
        let defaults = berth_raft::Config::with_election_timeout(self.election_timeout);
        berth_raft::Config {
            snapshot_every_entries: self.snapshot_entries,
            snapshot_every_mib: self.snapshot_mib,
            keep_entries: defaults.keep_entries.min(self.snapshot_entries),
            ..defaults
        }
    }

    /// Returns the host names and addresses for this controller's certificate. Every controller's certificate also has
    /// the DNS name `berth`, which is not listed here.
    pub fn certificate_names(&self) -> Vec<String> {
        let host =
            self.advertise.rsplit_once(':').map(|(host, _port)| host.trim_matches(['[', ']']).to_owned());
        host.into_iter().chain([self.listen.ip().to_string()]).collect()
    }
}
