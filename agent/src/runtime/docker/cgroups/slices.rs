//! Manages cgroups as systemd slice units, through `systemctl`, on hosts where systemd owns the cgroups.

use std::path::Path;

use crate::program::run;

/// The suffix of a slice unit's name.
pub(super) const SUFFIX: &str = ".slice";
/// The root systemd slice. Unlike other slices, its name is not a prefix of its children's names.
const ROOT: &str = "-.slice";
/// Where `systemctl set-property --runtime` stores the properties of a unit that is not transient.
const DROP_INS: &str = "/run/systemd/system.control";

/// Returns the unit name of a child slice. systemd derives a slice's parent from its name.
pub(super) fn child(parent: &str, name: &str) -> String {
    if parent == ROOT {
        return format!("{name}{SUFFIX}");
    }
    format!("{}-{name}{SUFFIX}", parent.trim_end_matches(SUFFIX))
}

/// Returns a slice's directory, relative to the root of a cgroup hierarchy.
pub(super) fn path(slice: &str) -> String {
    if slice == ROOT {
        return String::new();
    }
    let name = slice.trim_end_matches(SUFFIX);
    let ends = name.match_indices('-').map(|(at, _)| at).chain([name.len()]);
    ends.map(|end| format!("{}{SUFFIX}", &name[..end])).collect::<Vec<_>>().join("/")
}

/// Creates a slice with these properties. It is not an error if the slice exists. The slice is started before its
/// limits are set, so that a partly created slice can be found by its directory.
pub(super) async fn create(slice: &str, properties: &[String]) -> Result<(), String> {
    // This fails if the slice exists, or without D-Bus. `start` then creates an ordinary slice, if there is none.
    let _ = start_transient(slice).await;
    systemctl(&["start", slice]).await?;
    let properties = properties.iter().map(String::as_str);
    let set: Vec<&str> = ["set-property", "--runtime", slice].into_iter().chain(properties).collect();
    systemctl(&set).await
}

/// Removes a systemd slice and stops everything in it. Its directory is removed last.
pub(super) async fn remove(slice: &str) -> Result<(), String> {
    if Path::new(DROP_INS).join(format!("{slice}.d")).exists() {
        // Without `--no-reload`, systemd would needlessly reload all other units.
        systemctl(&["revert", "--no-reload", slice]).await?;
    }
    systemctl(&["stop", slice]).await
}

/// systemd discards the properties of a transient slice when the slice stops. An ordinary slice needs `revert`, after
/// which `systemctl` warns about every unit that it has changed on disk.
async fn start_transient(slice: &str) -> Result<String, String> {
    let systemd =
        ["org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager"];
    // By default, a shutdown would stop the slice and its containers before the agent has moved their traffic.
    let method = [
        "StartTransientUnit",
        "ssa(sv)a(sa(sv))",
        slice,
        "replace",
        "1",
        "DefaultDependencies",
        "b",
        "false",
        "0",
    ];
    run("busctl", &[&["--allow-interactive-authorization=no", "call"][..], &systemd, &method].concat(), "")
        .await
}

async fn systemctl(arguments: &[&str]) -> Result<(), String> {
    run("systemctl", &[&["--no-ask-password", "--quiet"], arguments].concat(), "").await.map(drop)
}
