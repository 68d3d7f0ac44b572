//! Repositories and images as tables.

use berth_proto::ecr::v1::{ImageDetail, ImageUser};
use indicatif::HumanBytes;

use crate::names::{short_digest, short_id};
use crate::table::{Table, Visibility};
use crate::time::age;

pub(crate) fn table(images: &[ImageDetail], now_unix_ms: i64) -> Table {
    let mut table = Table::new(&[
        ("REPOSITORY", Visibility::Always),
        ("TAGS", Visibility::Always),
        ("DIGEST", Visibility::Always),
        ("SIZE", Visibility::IfRoom(2)),
        ("AGE", Visibility::IfRoom(3)),
        ("USED BY", Visibility::Wrapped(1)),
    ]);
    // Hide the untagged per-platform images of a multi-platform image: users do not think of them as separate images.
    for image in images.iter().filter(|image| !image.is_in_index() || !image.image_tags.is_empty()) {
        table.row([
            image.repository_name().into(),
            image.image_tags.join(",").into(),
            short_digest(image.image_digest()).into(),
            HumanBytes(u64::try_from(image.image_size_in_bytes()).unwrap_or(0)).to_string().into(),
            age(image.image_pushed_at.as_ref(), now_unix_ms).into(),
            users(image).into(),
        ]);
    }
    table
}

/// Lists the services and tasks that use an image, such as `default/web, default/api (rollback)`.
pub(crate) fn users(image: &ImageDetail) -> String {
    let one = |user: &ImageUser| match &user.service {
        Some(service) if user.is_rollback() => format!("{}/{service} (rollback)", user.cluster()),
        Some(service) => format!("{}/{service}", user.cluster()),
        None if user.schedule.is_some() => format!("schedule {}", user.schedule()),
        None if user.rule.is_some() => format!("rule {}", user.rule()),
        None => format!("task {}", short_id(user.task_id())),
    };
    image.used_by.iter().map(one).collect::<Vec<_>>().join(", ")
}
