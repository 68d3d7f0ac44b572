//! The kernel's IPv6 settings, in the network namespace of the calling thread.

use std::io::ErrorKind;

use crate::network::link::{OVERLAY, TUNNEL, is_ours};

const SETTINGS: &str = "/proc/sys/net/ipv6/conf";
/// The value of `all/forwarding` that says that only Berth needs it. The kernel treats it as 1. Other software writes 1,
/// and so takes the setting over. Old guides tell operators to write 2, and Docker reads only the first digit.
const FOR_TASKS: &str = "27";

/// Returns whether the kernel has IPv6 and the operator has not disabled it.
pub(crate) fn is_enabled() -> bool {
    ["all", "lo"].iter().all(|link| read(link, "disable_ipv6").is_ok_and(|value| value == "0"))
}

/// Enables IPv6 on a link, without autoconfiguration.
pub(crate) fn enable(link: &str) -> Result<(), String> {
    write(link, "accept_ra", "0")?;
    write(link, "disable_ipv6", "0")
}

pub(crate) fn disable(link: &str) -> Result<(), String> {
    write(link, "disable_ipv6", "1")
}

pub(super) fn disable_task_links() -> Result<(), String> {
    let is_of_task = |link: &&String| is_ours(link) && ![OVERLAY, TUNNEL].contains(&link.as_str());
    links()?.iter().filter(is_of_task).try_for_each(|link| disable(link))
}

/// Returns whether the operator or other software has switched forwarding on.
pub(super) fn forwards_for_others() -> Result<bool, String> {
    Ok(!["0", FOR_TASKS].contains(&read("all", "forwarding")?.as_str()))
}

/// Returns whether this process or an earlier one has switched forwarding on.
pub(super) fn forwards_for_tasks() -> bool {
    read("all", "forwarding").is_ok_and(|value| value == FOR_TASKS)
}

/// Switches forwarding on, and leaves every link as it was.
///
/// Writing `all/forwarding` also puts each link into router mode, in which it ignores router advertisements, and deletes
/// the routes learnt from them unless `accept_ra` is 2. Forwarding itself does not depend on a link's mode.
pub(super) fn start_forwarding() -> Result<(), String> {
    if read("all", "forwarding")? != "0" {
        return Ok(());
    }
    let has = |link: &str, name: &str, value: &str| read(link, name).is_ok_and(|found| found == value);
    let mut hosts = links()?;
    hosts.retain(|link| link != "all" && has(link, "forwarding", "0"));
    let listening: Vec<&String> = hosts.iter().filter(|link| has(link, "accept_ra", "1")).collect();
    listening.iter().try_for_each(|link| write(link, "accept_ra", "2"))?;
    write("all", "forwarding", FOR_TASKS)?;
    hosts.iter().try_for_each(|link| write(link, "forwarding", "0"))?;
    listening.iter().try_for_each(|link| write(link, "accept_ra", "1"))
}

pub(super) fn stop_forwarding() -> Result<(), String> {
    if forwards_for_tasks() { write("all", "forwarding", "0") } else { Ok(()) }
}

fn links() -> Result<Vec<String>, String> {
    let entries = std::fs::read_dir(SETTINGS).map_err(|error| format!("read {SETTINGS}: {error}"))?;
    Ok(entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect())
}

fn read(link: &str, name: &str) -> Result<String, String> {
    let path = format!("{SETTINGS}/{link}/{name}");
    let text = std::fs::read_to_string(&path).map_err(|error| format!("read {path}: {error}"))?;
    Ok(text.trim().to_owned())
}

/// Changes a setting if it differs. A link that is gone or cannot have IPv6 has no settings, and is skipped.
fn write(link: &str, name: &str, value: &str) -> Result<(), String> {
    if read(link, name).is_ok_and(|found| found == value) {
        return Ok(());
    }
    let path = format!("{SETTINGS}/{link}/{name}");
    match std::fs::write(&path, value) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(format!("write {path}: {error}")),
        _ => Ok(()),
    }
}
