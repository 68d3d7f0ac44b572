//! The container labels that say how volumes are backed up and recovered.

use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use serde::{Deserialize, Serialize};

use super::limits::{LONGEST_BACKUP_INTERVAL, SHORTEST_BACKUP_INTERVAL};
use super::{Claim, Source};

pub const PREFIX: &str = "berth.backup.";
const EVERY: &str = "berth.backup.every";
const COMMAND: &str = "berth.backup.command";
const RECOVER: &str = "berth.backup.recover";

/// How long a host must be lost before `true` starts a recovery. A reboot must not discard the writes since the backup.
const RECOVER_AFTER: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Interval {
    Off,
    Seconds(u32),
}

/// Whether a task definition has any of these labels.
pub fn are_in(definition: &pb::TaskDefinition) -> bool {
    labels(definition).next().is_some()
}

/// Checks the labels of a task definition that has these persistent volumes.
pub fn check(definition: &pb::TaskDefinition, volumes: &[Claim]) -> Result<(), String> {
    for (key, value) in labels(definition) {
        let volume = key.strip_prefix(EVERY).and_then(|rest| rest.strip_prefix('.'));
        let expected = match key.as_str() {
            COMMAND if value.trim().is_empty() => "must be a command",
            COMMAND if recover_after(definition).is_some() => {
                "cannot be combined with berth.backup.recover, because Berth cannot load a dump"
            }
            RECOVER if value != "false" && parse_recover(value).is_none() => {
                "must be true, false or a time such as 5m"
            }
            COMMAND | RECOVER => continue,
            _ if key != EVERY && volume.is_none() => "is not known",
            _ if volume.is_some_and(|name| volumes.iter().all(|claim| claim.name != name)) => {
                "names no persistent volume of the task"
            }
            _ if parse_interval(value).is_none() => "must be off, or a time from 5m to 366d",
            _ => continue,
        };
        return Err(format!("The label {key:.300} {expected}."));
    }
    Ok(())
}

/// Returns the interval that a task definition chooses for the persistent volume `name`.
pub fn interval(definition: &pb::TaskDefinition, name: &str, source: &Source) -> Option<Interval> {
    let own = labels(definition).find(|(key, _)| **key == format!("{EVERY}.{name}")).map(|(_, value)| value);
    parse_interval(own.or_else(|| writers(definition, source).find_map(|it| it.docker_labels.get(EVERY)))?)
}

/// Returns whether a task definition declares a Docker volume as the data folder of a Compose project.
pub fn is_data_folder(definition: &pb::TaskDefinition, source: &Source) -> bool {
    let own =
        definition.volumes.iter().filter(|it| matches!(source, Source::Docker(name) if name == it.name()));
    own.filter_map(|it| it.docker_volume_configuration.as_ref())
        .any(|it| it.labels.contains_key("berth-compose.folder"))
}

/// Returns the container that has a dump command for a volume, and that command.
pub fn dump_command<'a>(
    definition: &'a pb::TaskDefinition,
    source: &'a Source,
) -> Option<(&'a str, &'a str)> {
    writers(definition, source).find_map(|it| Some((it.name(), it.docker_labels.get(COMMAND)?.as_str())))
}

/// Returns how long after the loss of its host a task's volumes are to be recovered, if at all.
pub fn recover_after(definition: &pb::TaskDefinition) -> Option<Duration> {
    labels(definition).filter(|(key, _)| *key == RECOVER).find_map(|(_, value)| parse_recover(value))
}

fn labels(definition: &pb::TaskDefinition) -> impl Iterator<Item = (&String, &String)> {
    let all = definition.container_definitions.iter().flat_map(|container| &container.docker_labels);
    all.filter(|(key, _)| key.starts_with(PREFIX))
}

fn writers<'a>(
    definition: &'a pb::TaskDefinition,
    source: &'a Source,
) -> impl Iterator<Item = &'a pb::ContainerDefinition> {
    let is_it = move |name: &str| {
        definition.volumes.iter().any(|it| it.name() == name && Source::of(it).as_ref() == Some(source))
    };
    let containers = definition.container_definitions.iter();
    containers.filter(move |it| {
        it.mount_points.iter().any(|mount| !mount.read_only() && is_it(mount.source_volume()))
    })
}

pub fn parse_interval(text: &str) -> Option<Interval> {
    if text == "off" {
        return Some(Interval::Off);
    }
    let time = parse_time(text)
        .filter(|time| (SHORTEST_BACKUP_INTERVAL..=LONGEST_BACKUP_INTERVAL).contains(time))?;
    Some(Interval::Seconds(u32::try_from(time.as_secs()).ok()?))
}

fn parse_recover(text: &str) -> Option<Duration> {
    if text == "true" { Some(RECOVER_AFTER) } else { parse_time(text) }
}

fn parse_time(text: &str) -> Option<Duration> {
    [('s', 1), ('m', 60), ('h', 3_600), ('d', 86_400)].into_iter().find_map(|(unit, seconds)| {
        Some(Duration::from_secs(u64::from(text.strip_suffix(unit)?.parse::<u32>().ok()?) * seconds))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn an_interval_is_accepted_only_within_its_limits(minutes in prop_oneof![0..10_u32, any::<u32>()], rest in "\\PC*[^smhdf]") {
            let expected = (5..=366 * 1_440).contains(&minutes).then(|| Interval::Seconds(minutes * 60));
            prop_assert_eq!(parse_interval(&format!("{minutes}m")), expected);
            prop_assert_eq!(parse_interval(&rest), None);
        }
    }
}
