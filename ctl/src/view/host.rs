//! Tables of hosts, join tokens and the controllers' keys.

use berth_process::version::with_commit;
use berth_proto::host::v1::{ControllerKeys, DiskSpace, Host, JoinToken, SharedKeySession};
use indicatif::BinaryBytes;

use crate::table::{Cell, Table, Visibility};
use crate::time::{age, date_time};

/// An agent with the shared key, as those of `berth dev` have it, has not joined, and so has only a name.
pub(crate) fn hosts(hosts: &[Host], shared: &[SharedKeySession], now_unix_ms: i64) -> Table {
    let mut table = Table::new(&[
        ("HOST", Visibility::Always),
        ("NAME", Visibility::Always),
        ("STATUS", Visibility::Always),
        ("CLUSTER", Visibility::Always),
        ("CONNECTED", Visibility::IfRoom(1)),
        ("KEY AGE", Visibility::IfRoom(2)),
        ("INSTANCE", Visibility::IfRoom(3)),
        ("REGION", Visibility::IfRoom(4)),
        ("VERSION", Visibility::IfRoom(1)),
    ]);
    for host in hosts {
        table.row([
            host.host_id.as_str().into(),
            host.name.as_str().into(),
            Cell::status(&host.status),
            host.cluster.as_str().into(),
            if host.agent_connected { "yes" } else { "no" }.into(),
            age(host.renewed_at.as_ref(), now_unix_ms).into(),
            host.container_instance_id.as_str().into(),
            host.region.as_str().into(),
            one_line(&with_commit(&host.version, &host.commit)).into(),
        ]);
    }
    for session in shared.iter().filter(|session| session.component == "agent") {
        table.row(["", session.host_name.as_str(), "SHARED_KEY", "", "yes", "", "", "", ""].map(Cell::from));
    }
    table
}

/// Formats the use of a file system, such as `91% full, 3.20 GiB left`.
pub(crate) fn disk_space(disk: DiskSpace) -> String {
    let left = disk.available_bytes.map(|bytes| format!(", {} left", BinaryBytes(bytes))).unwrap_or_default();
    format!("{:.0}% full{left}", disk.used_percent)
}

/// Replaces control characters, so that what a host reports can neither drive the terminal nor forge a line.
pub(crate) fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}

pub(crate) fn tokens(tokens: &[JoinToken]) -> Table {
    let mut table = Table::new(&[
        ("TOKEN", Visibility::Always),
        ("STATUS", Visibility::Always),
        ("CLUSTER", Visibility::Always),
        ("USES", Visibility::Always),
        ("EXPIRES", Visibility::IfRoom(1)),
        ("REGION", Visibility::IfRoom(3)),
        ("DESCRIPTION", Visibility::Wrapped(2)),
    ]);
    for token in tokens {
        table.row([
            token.token_id.as_str().into(),
            Cell::status(&token.status),
            token.cluster.as_str().into(),
            format!("{}/{}", token.uses, token.max_uses).into(),
            date_time(token.expires_at.as_ref()).into(),
            token.region.as_str().into(),
            token.description.as_str().into(),
        ]);
    }
    table
}

pub(crate) fn controller_keys(controllers: &[ControllerKeys]) -> Table {
    let mut table = Table::new(&[
        ("CONTROLLER", Visibility::Always),
        ("GENERATION", Visibility::Always),
        ("KEYS", Visibility::Always),
        ("NEW KEYS", Visibility::Always),
        ("DETAIL", Visibility::Wrapped(1)),
    ]);
    for keys in controllers {
        let is_known = keys.error.is_empty();
        table.row([
            keys.address.as_str().into(),
            if is_known { keys.active_generation.to_string() } else { "unknown".to_owned() }.into(),
            keys.fingerprint.as_str().into(),
            keys.next_fingerprint.as_str().into(),
            if is_known { keys.rotating.join(", ") } else { keys.error.clone() }.into(),
        ]);
    }
    table
}

/// Lists sessions by component and host, such as `agent on a, proxy on b and 7 more`.
pub(crate) fn sessions<'a>(sessions: impl IntoIterator<Item = &'a SharedKeySession>) -> String {
    const SHOWN: usize = 10;
    let mut sessions = sessions.into_iter();
    let name =
        |session: &SharedKeySession| format!("{} on {}", session.component, session.host_name.escape_debug());
    let shown = sessions.by_ref().take(SHOWN).map(name).collect::<Vec<_>>().join(", ");
    match sessions.count() {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}
