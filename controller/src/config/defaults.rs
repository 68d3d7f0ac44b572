//! The default of each of the controller's settings.

use super::*;

impl Default for Config {
    fn default() -> Self {
        Self {
            identity: PathBuf::new(),
            data_dir: PathBuf::new(),
            listen: SocketAddr::from(([0, 0, 0, 0], 7400)),
            advertise: String::new(),
            bootstrap: false,
            join: Vec::new(),
            recover: false,
            drop_after: None,
            restore: None,
            backup_dir: None,
            backup_every: NonZeroDuration::from_secs(24 * 3600),
            backups_kept: 7,
            backup_images: false,
            ops_listen: SocketAddr::from(([127, 0, 0, 1], 7401)),
            aws_listen: SocketAddr::from(([127, 0, 0, 1], 7402)),
            aws_tls: false,
            aws_tls_certificate: None,
            aws_tls_key: None,
            aws_trust_loopback: false,
            host_key_renewal: NonZeroDuration::from_secs(7 * 24 * 3600),
            regions: Vec::new(),
            calls_per_key: CALLS_PER_KEY,
            state_budget_mib: share_of_memory(crate::limits::STATE_BUDGET_MIB, 8),
            task_network: None,
            task_network_block: None,
            task_network_overlay: None,
            task_network_encryption: false,
            ready_file: None,
            instance_lost_after: NonZeroDuration::from_secs(10),
            task_healthy_after: NonZeroDuration::from_secs(5),
            rebalance_after: NonZeroDuration::from_secs(15),
            stopped_task_retention: NonZeroDuration::from_secs(7 * 24 * 3600),
            webhook_ca: None,
            time_zones: None,
            remote_write: None,
            traffic_domain: "localhost".to_owned(),
            traffic_addresses: Vec::new(),
            acme_directory: None,
            acme_eab_file: None,
            acme_dns_dir: "/etc/berth/acme-dns".into(),
            ingress_dir: "/etc/berth/ingress".into(),
            registry_host: None,
            registry: None,
            registry_secret: None,
            election_timeout: berth_raft::Config::default().election_timeout_min,
            snapshot_entries: 20_000,
            snapshot_mib: LOG_MIB_BEFORE_SNAPSHOT,
            log_archive_mib: LOG_ARCHIVE_MIB,
            audit_mib: AUDIT_MIB,
            drivers: None,
            // openraft logs every retry, so it is turned off. `raft::peers` and `raft::leadership` log the important
            // events instead.
            log: "info,openraft=off,fjall=warn,lsm_tree=warn,rustic_core=off".into(),
            log_json: false,
            otlp_endpoint: None,
            blob: blobs::Config::default(),
            smtp: crate::web::mail::Config::default(),
        }
    }
}

/// Lowers a default to a share of the host's memory. The controller's systemd unit hides /proc/meminfo.
fn share_of_memory(most_mib: u64, divisor: u64) -> u64 {
    let system = rustix::system::sysinfo();
    most_mib.min(((system.totalram * u64::from(system.mem_unit)) >> 20) / divisor)
}
