//! Validates a driver's results before they reach the replicated state, an event or a terminal.

use std::collections::BTreeSet;

use crate::contract::{Code, Description, Error, Machine, Shape, State};
use crate::limits;

/// Returns whether `text` is a valid machine token. A token names files, domains and hosts, so it has the syntax of a
/// host name label.
pub(crate) fn is_token(text: &str) -> bool {
    (1..=limits::TOKEN_BYTES).contains(&text.len())
        && !text.starts_with('-')
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

pub(crate) fn token(text: &str) -> Result<(), Error> {
    let message = || format!("the token {:?} is not 1 to 63 letters, digits and hyphens", line(text));
    is_token(text).then_some(()).ok_or_else(|| Error::new(Code::Invalid, message()))
}

pub(crate) fn description(description: &Description) -> Result<(), String> {
    name("name", &description.name)?;
    if !description.version.is_empty() {
        name("version", &description.version)?;
    }
    for (field, names) in [("images", &description.images), ("features", &description.features)] {
        at_most(field, names.len(), limits::IMAGES)?;
        names.iter().try_for_each(|text| name(field, text))?;
    }
    shapes(&description.shapes)
}

pub(crate) fn shapes(shapes: &[Shape]) -> Result<(), String> {
    at_most("shapes", shapes.len(), limits::SHAPES)?;
    let mut seen = BTreeSet::new();
    for one in shapes {
        name("a shape's name", &one.name)?;
        shape(one).map_err(|problem| format!("shape {}: {problem}", one.name))?;
        if !seen.insert((&one.name, &one.zone)) {
            return Err(format!("shape {} is listed twice for one zone", one.name));
        }
    }
    Ok(())
}

/// Validates a machine that a driver returned, and truncates its `reason`.
pub(crate) fn machine(machine: &mut Machine) -> Result<(), String> {
    name("id", &machine.id)?;
    let may_lack_token = machine.state == State::Gone && machine.token.is_empty();
    if !may_lack_token && !is_token(&machine.token) {
        return Err(format!("machine {} lacks the token with which it was created", machine.id));
    }
    machine.address = machine.address.take().filter(|address| !address.is_empty());
    machine.address.iter().try_for_each(|address| name("address", address))?;
    machine.notice.iter().try_for_each(|notice| name("notice.kind", &notice.kind))?;
    at_most("tags", machine.tags.len(), limits::TAGS)?;
    if machine.tags.iter().any(|(key, value)| key.len() + value.len() > limits::TAG_BYTES) {
        return Err(format!("a tag of machine {} is longer than {} bytes", machine.id, limits::TAG_BYTES));
    }
    machine.reason = machine.reason.as_deref().map(line).filter(|reason| !reason.is_empty());
    Ok(())
}

/// Validates a list of machines, and drops deleted machines from it. Also drops the machines of other installations, so
/// that no caller can delete them.
pub(crate) fn machines(mut machines: Vec<Machine>, cluster: &str) -> Result<Vec<Machine>, String> {
    at_most("machines", machines.len(), limits::MACHINES)?;
    machines.retain(|one| one.state != State::Gone);
    // Reject machines without the owner tag. Silently dropping them would make a faulty driver appear to have no
    // machines.
    if let Some(one) = machines.iter().find(|one| !one.tags.contains_key(crate::contract::CLUSTER_TAG)) {
        return Err(format!("machine {} lacks the tag berth:cluster", line(&one.id)));
    }
    machines.retain(|one| one.belongs_to(cluster));
    machines.iter_mut().try_for_each(machine)?;
    // Remove duplicates: pages can overlap while machines are being created and deleted.
    let mut seen = BTreeSet::new();
    machines.retain(|one| seen.insert(one.id.clone()));
    Ok(machines)
}

pub(crate) fn error(error: Error) -> Error {
    let message = Some(line(&error.message)).filter(|message| !message.is_empty());
    Error {
        code: error.code,
        message: message.unwrap_or_else(|| format!("the driver reported the error {}", error.code)),
        retry_after: error.retry_after.map(|seconds| seconds.min(limits::RETRY_AFTER_S)),
    }
}

/// Returns the end of a console log, without control characters other than line feeds and tabs.
pub(crate) fn console(text: &str) -> String {
    let start = text.ceil_char_boundary(text.len().saturating_sub(limits::CONSOLE_BYTES));
    text[start..].replace(|char: char| char.is_control() && !matches!(char, '\n' | '\t'), "")
}

/// Truncates text to the message limit and makes it one line, by replacing control characters with spaces.
pub(crate) fn line(text: &str) -> String {
    text[..text.floor_char_boundary(limits::MESSAGE_BYTES)].replace(char::is_control, " ").trim().to_owned()
}

fn shape(shape: &Shape) -> Result<(), String> {
    shape.zone.iter().try_for_each(|zone| name("zone", zone))?;
    let rules = [
        ((0.125..=4096.0).contains(&shape.cpu), "cpu must be 0.125 to 4096 vCPUs"),
        ((16..=1 << 26).contains(&shape.mem_mib), "memory must be 16 MiB to 64 TiB"),
        (shape.disk_gib <= 1 << 20, "the disk must be at most 1 PiB"),
        (shape.gpus <= 64, "gpus must be at most 64"),
        (matches!(shape.arch.as_str(), "x86_64" | "arm64"), "arch must be x86_64 or arm64"),
        (shape.price.is_none_or(|price| (0.0..=1e9).contains(&price)), "price must be 0 to 1000000000"),
    ];
    rules.into_iter().find(|(holds, _)| !holds).map_or(Ok(()), |(_, rule)| Err(rule.to_owned()))
}

fn name(field: &str, text: &str) -> Result<(), String> {
    let is_valid = (1..=limits::NAME_BYTES).contains(&text.len()) && !text.contains(char::is_control);
    let rule = || format!("{field} must be 1 to {} bytes without control characters", limits::NAME_BYTES);
    is_valid.then_some(()).ok_or_else(rule)
}

fn at_most(field: &str, count: usize, limit: usize) -> Result<(), String> {
    (count <= limit).then_some(()).ok_or_else(|| format!("{field} has more than {limit} entries"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_shape_outside_the_limits_is_rejected_with_a_reason() {
        let rows = [
            ("cpu", json!(0), "cpu must"),
            ("memMiB", json!(0), "memory must"),
            ("arch", json!("amd64"), "arch must"),
            ("price", json!(-1), "price must"),
            ("zone", json!("a\n"), "zone must"),
            ("name", json!("x".repeat(256)), "name must"),
            ("gpus", json!(0), "listed twice"),
        ];
        for (field, value, expected) in rows {
            let good = json!({ "name": "s", "cpu": 1, "memMiB": 512 });
            let mut bad = good.clone();
            bad[field] = value;
            let both: Vec<Shape> = serde_json::from_value(json!([good, bad])).unwrap();
            assert_eq!(shapes(&both[..1]), Ok(()));
            let problem = shapes(&both).unwrap_err();
            assert!(problem.contains(expected), "{problem}");
        }
    }

    #[test]
    fn a_list_has_each_of_our_machines_once() {
        let one = |id: &str, state: &str, owner: &str| json!({ "id": id, "token": id, "state": state, "tags": { "berth:cluster": owner } });
        let list = |all: Value| machines(serde_json::from_value(all).unwrap(), "us");
        let ours = one("a", "running", "us");
        let listed = list(json!([ours, one("?", "running", "them"), one("c", "gone", "us"), ours])).unwrap();
        assert_eq!(listed.iter().map(|machine| machine.id.as_str()).collect::<Vec<_>>(), ["a"]);
        assert!(list(json!([one("../a", "running", "us")])).unwrap_err().contains("lacks the token"));
        let untagged = json!([{ "id": "a", "token": "a", "state": "running" }]);
        assert!(list(untagged).unwrap_err().contains("lacks the tag"));
    }

    #[test]
    fn text_is_bounded_and_cannot_control_a_terminal() {
        let message = format!("a\u{1b}[2J\n{}", "€".repeat(1000));
        let bounded = error(Error { code: Code::Quota, message, retry_after: Some(u32::MAX) });
        assert!(bounded.message.starts_with("a [2J €") && bounded.message.len() <= limits::MESSAGE_BYTES);
        assert_eq!(bounded.retry_after, Some(3600));
        let log = console(&format!("{}\u{1b}end\r\n", "€".repeat(30_000)));
        assert!(log.ends_with("€end\n") && log.len() <= limits::CONSOLE_BYTES);
    }
}
