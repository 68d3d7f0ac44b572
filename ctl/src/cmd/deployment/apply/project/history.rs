//! Renders releases for `berth compose history`. Controllers of 0.6.0 leave out names, subjects, plans and what ran.

use berth_proto::admin::v1 as pb;

use super::super::plan::{difference_lines, section, step_lines, with_short_digests};
use crate::names::{short, short_digest};
use crate::table::Table;
use crate::table::Visibility::Always;
use crate::terminal::one_line;
use crate::time::date_time;

/// The differences that a row of the history shows.
const SHOWN_DIFFERENCES: usize = 3;
/// The characters of a commit's subject that a row shows. Source: git-commit(1), which recommends no more.
const SUBJECT_WIDTH: usize = 50;

pub(super) fn table(releases: &[pb::Release]) -> Table {
    let mut table = Table::new(&[
        ("RELEASE", Always),
        ("STATUS", Always),
        ("CREATED", Always),
        ("BY", Always),
        ("COMMIT", Always),
        ("CHANGES", Always),
    ]);
    for release in releases {
        let cells = [
            release.number.to_string(),
            release.status.clone(),
            date_time(release.created_at.as_ref()),
            caller(release).to_owned(),
            commit(release),
            changes(release),
        ];
        table.row(cells.map(Into::into));
    }
    table
}

pub(super) fn details(release: &pb::Release) -> String {
    let number = |number: i32| if number > 0 { number.to_string() } else { String::new() };
    let by = match release.created_by_name.as_str() {
        "" => release.created_by.clone(),
        name => format!("{name} ({})", release.created_by),
    };
    let facts = [
        ("Release", release.number.to_string()),
        ("Status", release.status.clone()),
        ("Reason", release.reason.clone()),
        ("Hint", release.hint.clone()),
        ("Created", date_time(release.created_at.as_ref())),
        ("By", by),
        ("Commit", release.commit.clone()),
        ("Subject", release.commit_subject.clone()),
        if release.undoes > 0 {
            ("Undoes", number(release.undoes))
        } else {
            ("Restores", number(release.rollback_to))
        },
    ];
    let given = facts.iter().filter(|(_, value)| !value.is_empty());
    let mut lines = Vec::from_iter(given.map(|(label, value)| format!("{label:<10}{}", one_line(value))));
    lines.extend(section("Changes", &difference_lines(&release.differences)));
    lines.extend(section("Plan", &step_lines(&release.plan)));
    lines.extend(section("Ran afterwards", &left_lines(release)));
    lines.extend(section("Notes", &release.notes));
    lines.join("\n") + "\n"
}

fn caller(release: &pb::Release) -> &str {
    match release.created_by_name.as_str() {
        "" => release.created_by.splitn(6, ':').last().unwrap_or_default(),
        name => name,
    }
}

fn commit(release: &pb::Release) -> String {
    let subject = &release.commit_subject;
    let subject = if subject.chars().count() > SUBJECT_WIDTH {
        format!("{subject:.kept$}…", kept = SUBJECT_WIDTH - 1)
    } else {
        subject.clone()
    };
    format!("{:.12} {subject}", release.commit).trim().to_owned()
}

fn changes(release: &pb::Release) -> String {
    let mut changes = Vec::new();
    if release.undoes > 0 {
        changes.push(format!("undoes {}", release.undoes));
    } else if release.rollback_to > 0 {
        changes.push(format!("rollback to {}", release.rollback_to));
    }
    changes.extend(release.differences.iter().take(SHOWN_DIFFERENCES).map(|line| with_short_digests(line)));
    if release.differences.len() > SHOWN_DIFFERENCES {
        changes.push(format!("{} more", release.differences.len() - SHOWN_DIFFERENCES));
    }
    changes.join("; ")
}

fn left_lines(release: &pb::Release) -> Vec<String> {
    // A newer release has nothing here either if it is still running or has no services, but it has a plan.
    if release.applied && release.left.is_empty() && release.plan.is_empty() {
        return vec!["Unknown: Berth 0.6.0 or earlier did not record what ran.".to_owned()];
    }
    let width = release.left.iter().map(|service| service.name.len()).max().unwrap_or(0);
    let mut lines = Vec::new();
    for service in &release.left {
        let mut words = vec![format!("{:<width$}", service.name), short(&service.task_definition).to_owned()];
        for (container, digest) in &service.image_digests {
            words.push(format!("{container}@{}", short_digest(digest)));
        }
        if service.completed {
            words.push("completed".to_owned());
        }
        lines.push(words.join("  "));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_prefers_what_newer_controllers_send() {
        let old = pb::Release {
            created_by: "arn:aws:iam::1:user/KEY".to_owned(),
            commit: "0123456789abcdef".to_owned(),
            rollback_to: 2,
            ..Default::default()
        };
        assert_eq!(
            [caller(&old), &commit(&old), &changes(&old)],
            ["user/KEY", "0123456789ab", "rollback to 2"]
        );

        let new = pb::Release {
            created_by_name: "ada".to_owned(),
            commit_subject: "é".repeat(60),
            undoes: 3,
            ..old
        };
        let cut = format!("0123456789ab {}…", "é".repeat(49));
        assert_eq!([caller(&new), &commit(&new), &changes(&new)], ["ada", cut.as_str(), "undoes 3"]);
    }

    #[test]
    fn details_say_what_ran_or_that_it_is_unknown() {
        let old = pb::Release { applied: true, ..Default::default() };
        assert!(details(&old).contains("0.6.0 or earlier did not record what ran"));

        let web = pb::RunningService {
            name: "shop-web".to_owned(),
            task_definition: "arn:aws:ecs:local:1:task-definition/shop-web:3".to_owned(),
            image_digests: [("web".to_owned(), format!("sha256:{}", "a".repeat(64)))].into(),
            ..Default::default()
        };
        let text = details(&pb::Release { left: vec![web], commit_subject: "a\nBy\u{1b}".to_owned(), ..old });
        assert!(text.ends_with("Ran afterwards\n  shop-web  shop-web:3  web@aaaaaaaaaaaa\n"), "{text}");
        assert!(text.contains("Subject   a By\u{fffd}\n"), "{text}");
    }
}
