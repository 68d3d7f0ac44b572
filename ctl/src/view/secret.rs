//! Formats SSM parameters and secrets as tables. Their values are never shown.

use berth_proto::secretsmanager::v1::SecretListEntry;
use berth_proto::ssm::v1::ParameterMetadata;

use crate::table::{Cell, Table, Visibility};
use crate::time::age;

/// Returns a table with one row per parameter.
pub(crate) fn parameters(parameters: &[ParameterMetadata], now_unix_ms: i64) -> Table {
    let mut table = Table::new(&[
        ("NAME", Visibility::Always),
        ("TYPE", Visibility::Always),
        ("VERSION", Visibility::IfRoom(1)),
        ("CHANGED", Visibility::IfRoom(2)),
        ("DESCRIPTION", Visibility::Wrapped(3)),
    ]);
    for parameter in parameters {
        table.row([
            parameter.name().into(),
            parameter.r#type().into(),
            parameter.version().to_string().into(),
            age(parameter.last_modified_date.as_ref(), now_unix_ms).into(),
            parameter.description().into(),
        ]);
    }
    table
}

/// Returns a table with one row per secret.
pub(crate) fn secrets(secrets: &[SecretListEntry], now_unix_ms: i64) -> Table {
    let mut table = Table::new(&[
        ("NAME", Visibility::Always),
        ("STATUS", Visibility::Always),
        ("CHANGED", Visibility::IfRoom(1)),
        ("DESCRIPTION", Visibility::Wrapped(2)),
        ("ARN", Visibility::IfRoom(3)),
    ]);
    for secret in secrets {
        table.row([
            secret.name().into(),
            Cell::status(if secret.deleted_date.is_some() { "DELETED" } else { "ACTIVE" }),
            age(secret.last_changed_date.as_ref(), now_unix_ms).into(),
            secret.description().into(),
            secret.arn().into(),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::RenderOptions;

    #[test]
    fn a_deleted_secret_is_shown_as_deleted() {
        let secret = SecretListEntry {
            name: Some("db".into()),
            deleted_date: Some(prost_types::Timestamp::default()),
            ..SecretListEntry::default()
        };
        let text = secrets(&[secret], 0).render(RenderOptions::default());
        assert!(text.contains("db") && text.contains("DELETED"), "{text}");
    }
}
