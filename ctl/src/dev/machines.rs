//! The `local` machine driver of a dev cluster.
//!
//! The driver's network exists as long as the cluster does, because the cluster's own agents register with an address
//! in that network. With 127.0.0.1, the proxies on the machines could not reach those agents' tasks.

use std::path::{Path, PathBuf};

use berth_driver::Code;
use berth_driver::local::{self, Subnet};

use super::state::State;
use crate::failure::{Failure, OrUsage as _};
use crate::profile::write_private;

pub(super) const DRIVERS_FILE: &str = "drivers.toml";

/// How many subnets are tried in the search for a free one.
const SUBNETS: u8 = 200;

/// Creates the driver's network in a free subnet, for a new dev cluster. The error explains why the cluster cannot have
/// the driver.
pub(super) async fn choose_subnet(state: &State, dir: &Path) -> Result<Subnet, String> {
    if state.runtime != "docker" {
        return Err("the local driver needs --runtime docker".to_owned());
    }
    if dir.starts_with("/run") || dir.starts_with("/var/run") {
        return Err("the local driver needs a --dir outside /run".to_owned());
    }
    local::check_requirements().await?;
    for subnet in (0..SUBNETS).map(Subnet::numbered) {
        match local::pin_network(&directory(dir), subnet).await {
            Ok(()) => return Ok(subnet),
            Err(error) if error.code == Code::Conflict => {}
            Err(error) => {
                let _ = local::remove_all(&directory(dir), subnet).await;
                return Err(error.message);
            }
        }
    }
    Err("the local driver needs a free subnet in 10.251.0.0/16".to_owned())
}

/// Recreates the driver's network, which a reboot removes, and writes the driver configuration unless it exists.
pub(super) async fn prepare(subnet: Subnet, dir: &Path) -> Result<(), Failure> {
    let pinned = local::pin_network(&directory(dir), subnet).await;
    pinned.or_usage(|| "creating the network of the local driver".to_owned())?;
    let file = dir.join(DRIVERS_FILE);
    if file.exists() {
        return Ok(());
    }
    write_private(&file, &configuration(subnet)).or_usage(|| format!("writing {}", file.display()))
}

/// Deletes the driver's machines and returns their number. The controllers must have stopped, or they would create new
/// machines.
pub(super) async fn remove(subnet: Subnet, dir: &Path) -> Result<usize, Failure> {
    let removed = local::remove_all(&directory(dir), subnet).await;
    let count = removed.or_usage(|| "deleting the machines".to_owned())?;
    let _ = std::fs::remove_file(dir.join(DRIVERS_FILE));
    Ok(count)
}

fn directory(dir: &Path) -> PathBuf {
    dir.join("machines")
}

fn configuration(subnet: Subnet) -> String {
    format!(
        r#"# The controllers read this file when they start. Do not change directory and subnet.
[local]
kind = "local"
directory = "machines"
subnet = "{subnet}"
# Each new machine gets the images of this computer that match these patterns.
preload_images = ["berth-app"]
"#
    )
}
