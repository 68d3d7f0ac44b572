//! Persistent volumes as tables and text.

use berth_proto::volume::v1::{Volume, VolumeOperation};
use indicatif::HumanBytes;

use crate::details::Details;
use crate::names::short_id;
use crate::table::{Cell, Table, Visibility};
use crate::time::{age, date_time};

pub(crate) fn table(volumes: &[Volume], now_unix_ms: i64) -> Table {
    let mut table = Table::new(&[
        ("VOLUME", Visibility::Always),
        ("STATUS", Visibility::Always),
        ("INSTANCE", Visibility::IfRoom(2)),
        ("HOST", Visibility::Always),
        ("SERVICES", Visibility::IfRoom(1)),
        ("AGE", Visibility::IfRoom(3)),
        ("BACKUP", Visibility::Always),
    ]);
    for volume in volumes {
        table.row([
            volume.name.as_str().into(),
            Cell::status(&volume.status),
            short_id(&volume.container_instance_arn).into(),
            volume.host_name.as_str().into(),
            volume.services.join(",").into(),
            age(volume.created_at.as_ref(), now_unix_ms).into(),
            volume.backup.as_ref().map(|it| super::backup::brief(it, now_unix_ms)).unwrap_or_default().into(),
        ]);
    }
    table
}

pub(crate) fn details(volume: &Volume) -> Details {
    let mut details = Details::new();
    details
        .field("Volume", &volume.name)
        .field("Status", &volume.status)
        .field("Instance", short_id(&volume.container_instance_arn))
        .field("Host", &volume.host_name)
        .field("Source", &volume.source)
        .field("Services", volume.services.join(", "))
        .field("Writers", volume.writers.iter().map(|arn| short_id(arn)).collect::<Vec<_>>().join(", "))
        .field("Created", date_time(volume.created_at.as_ref()));
    if let Some(backup) = &volume.backup {
        let time = date_time(backup.latest.as_ref().and_then(|point| point.created_at.as_ref()));
        details
            .field("Backup", format!("{} {time}", backup.status).trim_end())
            .field("Backup error", super::backup::errors(backup).join("; "));
    }
    if let Some(last) = &volume.operation {
        details
            .field("Operation", operation(last))
            .field("SHA-256", &last.checksum)
            .field("Message", &last.message);
    }
    details
}

/// Formats the progress of a volume operation, such as `move copying, 1.00 GiB of about 4.00 GiB`.
pub(crate) fn operation(operation: &VolumeOperation) -> String {
    let text = format!("{} {}", operation.r#type, operation.status).to_lowercase().replace('_', " ");
    match (operation.copied_bytes, operation.total_bytes) {
        (0, _) => text,
        (copied, total) if copied < total && matches!(&*operation.status, "PREPARING" | "COPYING") => {
            format!("{text}, {} of about {}", HumanBytes(copied), HumanBytes(total))
        }
        (copied, _) => format!("{text}, {}", HumanBytes(copied)),
    }
}
