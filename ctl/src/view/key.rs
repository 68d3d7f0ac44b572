//! Formats access keys as tables and text.

use berth_proto::admin::v1::AccessKey;

use crate::table::{Cell, Table, Visibility};
use crate::time::{age, span_ms, unix_ms};

/// Returns a table with one row per access key.
pub(crate) fn keys(keys: &[AccessKey], now_unix_ms: i64) -> Table {
    let mut table = Table::new(&[
        ("ACCESS KEY", Visibility::Always),
        ("ROLE", Visibility::Always),
        ("ENABLED", Visibility::Always),
        ("EXPIRES", Visibility::Always),
        ("LAST USED", Visibility::IfRoom(1)),
        ("AGE", Visibility::IfRoom(2)),
        ("DESCRIPTION", Visibility::Wrapped(3)),
    ]);
    for key in keys {
        table.row([
            key.access_key_id.as_str().into(),
            role(key).into(),
            Cell::status(if key.enabled { "yes" } else { "no" }),
            expiry(key, now_unix_ms).into(),
            age(key.last_used_at.as_ref(), now_unix_ms).into(),
            age(key.created_at.as_ref(), now_unix_ms).into(),
            key.description.as_str().into(),
        ]);
    }
    table
}

/// Formats the role of an access key, with the cluster or the user that determines the key's permissions.
pub(crate) fn role(key: &AccessKey) -> String {
    match (&key.cluster, &key.user) {
        (Some(cluster), _) => format!("{} ({cluster})", key.role),
        (None, Some(user)) if key.role == "user" => format!("user ({user})"),
        (None, _) => key.role.clone(),
    }
}

/// Formats the time until a key expires: `never`, `expired`, or `in` and a duration.
pub(crate) fn expiry(key: &AccessKey, now_unix_ms: i64) -> String {
    match key.expires_at.as_ref().map(|at| unix_ms(at) - now_unix_ms) {
        None => "never".to_owned(),
        Some(..=0) => "expired".to_owned(),
        Some(left_ms) => format!("in {}", span_ms(left_ms)),
    }
}

/// Returns a table with a newly created key. This is the only time that its secret is shown.
pub(crate) fn created(id: &str, secret: &str) -> Table {
    let mut table =
        Table::new(&[("ACCESS KEY", Visibility::Always), ("SECRET ACCESS KEY", Visibility::Always)]);
    table.row([id.into(), secret.into()]);
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::RenderOptions;

    #[test]
    fn a_key_is_shown_with_its_description() {
        let key = AccessKey {
            access_key_id: "BKU1".into(),
            role: "admin".into(),
            enabled: false,
            description: "pipeline".into(),
            ..AccessKey::default()
        };
        let text = keys(&[key], 0).render(RenderOptions::default());
        assert!(text.contains("BKU1") && text.contains("no") && text.contains("pipeline"), "{text}");
    }
}
