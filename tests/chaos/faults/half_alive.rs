//! The faults that leave a host's processes running and connected.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use berth_tests::harness::command::output;
use berth_tests::harness::daemon::Daemon;
use berth_tests::harness::wait::try_until;

use super::EFFECT_DEADLINE;
use crate::cluster::{Cluster, OPS_PORTS, SPARE, TASK_NETWORK, on_disk};
use crate::schedule::{HOSTS, Part, Program};
use crate::violation::Check;

const TABLE: &str = "bridge part";
const ADDRESS_STEP: u32 = 100;
const SNAPSHOT_AGE: Duration = Duration::from_secs(25);

/// What has to exist for as long as a fault lasts.
#[derive(Default)]
pub(super) struct Held {
    _frozen: Option<Frozen>,
    _copy: Vec<Daemon>,
}

/// A frozen file system. It thaws when this is dropped, because nothing can end the processes that wait for it.
struct Frozen(PathBuf);

pub(super) async fn inject(cluster: &mut Cluster, host: usize, part: Part) -> Result<Held> {
    let disk = cluster.disk(host, Program::Engine);
    let to_host = format!("oifname p{}", host + 1);
    // With the overlay, and with plain routes.
    let of_tasks = |more: &str| {
        let kinds = [
            "udp dport 4789".to_owned(),
            format!("ip saddr {TASK_NETWORK}"),
            format!("ip daddr {TASK_NETWORK}"),
        ];
        kinds.map(|kind| format!("{to_host} {kind} {more} counter drop;")).concat()
    };
    let rules = match part {
        Part::Path => of_tasks(&format!("iifname p{}", (host + 1) % HOSTS + 1)),
        Part::TaskNetwork => of_tasks(""),
        Part::LargePackets => of_tasks("ip length > 1300"),
        Part::PublicPort => {
            format!("{to_host} ip daddr {} tcp dport 8000 counter drop;", cluster.virtual_ip())
        }
        Part::HungDisk => {
            return on_disk(&disk, "fsfreeze --freeze $0")
                .map(|()| Held { _frozen: Some(Frozen(disk)), ..Held::default() });
        }
        Part::Copy => return Ok(Held { _copy: cluster.start_copy(host)?, ..Held::default() }),
        Part::Rollback => return roll_back(cluster, host).await.map(|()| Held::default()),
        Part::NewAddress => return renumber(cluster, host, [0, ADDRESS_STEP]).map(|()| Held::default()),
        Part::ReadOnlyDisk => {
            let script =
                "echo chaos >/sys/fs/ext4/$(basename $(findmnt -no source $0))/trigger_fs_error; ! touch $0";
            return on_disk(&disk, script).map(|()| Held::default());
        }
    };
    nft(
        cluster,
        &format!("table {TABLE} {{ chain cut {{ type filter hook forward priority 0; {rules} }}; }}"),
    )?;
    try_until(EFFECT_DEADLINE, async || {
        let listed = nft(cluster, &format!("list table {TABLE}"))?;
        ensure!(
            listed.split("counter packets ").skip(1).any(|it| !it.starts_with('0')),
            "nothing was dropped"
        );
        Ok(Held::default())
    })
    .await
}

pub(super) async fn heal(cluster: &mut Cluster, host: usize, part: Part) -> Result<()> {
    match part {
        Part::HungDisk => Ok(()),
        Part::NewAddress => renumber(cluster, host, [ADDRESS_STEP, 0]),
        Part::Copy => {
            let started =
                cluster.hosts.engine(SPARE).docker(&["ps", "--quiet", "--filter", "label=berth.task"])?;
            ensure!(started.trim().is_empty(), Check::Volume.violated("the copy of a host runs tasks"));
            Ok(())
        }
        Part::Rollback => {
            let status = cluster.berth()?.args(["status", "--output", "wide"]).output()?.stdout;
            let text = String::from_utf8_lossy(&status);
            for cure in text.split('`').filter(|it| it.starts_with("berth volume accept ")) {
                output(cluster.berth()?.args(cure.split(' ').skip(1)))?;
            }
            Ok(())
        }
        Part::ReadOnlyDisk => {
            cluster.power_off(host)?;
            cluster.power_on(host).await
        }
        Part::Path | Part::TaskNetwork | Part::LargePackets | Part::PublicPort => {
            nft(cluster, &format!("delete table {TABLE}")).map(drop)
        }
    }
}

async fn roll_back(cluster: &mut Cluster, host: usize) -> Result<()> {
    let folders = OPS_PORTS.map(|(server, _)| cluster.data_dir(host, server));
    // The host's counter rises when its agent starts.
    cluster.kill(host, Program::Agent);
    for folder in &folders {
        on_disk(folder, "cp -a $0 $0.snapshot || [ -d $0.snapshot ]; sync --file-system $0")?;
    }
    cluster.hold(SNAPSHOT_AGE).await?;
    cluster.power_off(host)?;
    for folder in &folders {
        on_disk(folder, "rm -rf $0; mv $0.snapshot $0; sync --file-system $0")?;
    }
    cluster.power_on(host).await
}

/// `steps` has the distances of the old and the new address from the host's usual one.
fn renumber(cluster: &Cluster, host: usize, steps: [u32; 2]) -> Result<()> {
    let [from, to] = steps.map(|step| Ipv4Addr::from_bits(cluster.hosts.address(host).to_bits() + step));
    let script = format!(
        "echo 1 >/proc/sys/net/ipv4/conf/eth0/promote_secondaries; \
         ip address add {to}/24 dev eth0; ip address delete {from}/24 dev eth0"
    );
    cluster.on_host(host, &script).map(drop)
}

fn nft(cluster: &Cluster, script: &str) -> Result<String> {
    output(cluster.hosts.on_switch().args(["nft", script]))
}

impl Drop for Frozen {
    fn drop(&mut self) {
        let _ = output(Command::new("fsfreeze").arg("--unfreeze").arg(&self.0));
    }
}
