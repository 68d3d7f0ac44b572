//! Writes the events of conditions. Their `reason` is what a chat shows.

use std::time::Duration;

use berth_state::condition::view::span;
use berth_types::condition::{Condition, Kind, Record, Severity};
use berth_types::core::time::Timestamp;
use berth_types::events::CONDITION_EVENTS;
use serde::Serialize;
use serde_json::json;

/// A chat cuts a message after 1,800 characters, which must not remove the count of the remaining conditions.
const TEXT_BYTES: usize = 1_600;

/// How many of the conditions that one explains are named.
const EFFECTS_NAMED: usize = 5;

/// How many conditions an event lists.
const ENTRIES_LISTED: usize = 50;

/// In the order of [`CONDITION_EVENTS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum News {
    Start,
    Reminder,
    End,
    Gap,
}

/// One condition in a message.
#[derive(Serialize)]
pub(super) struct Entry {
    id: String,
    severity: &'static str,
    cause: String,
    cure: String,
    seconds: u64,
}

/// Returns the `detail` of an event. `all` are the current conditions.
pub(super) fn detail(installation: &str, news: News, entries: &[Entry], all: &[Condition]) -> String {
    let mut text = String::new();
    for (index, entry) in entries.iter().enumerate() {
        let line = entry.line(news, all);
        if index > 0 && text.len() + line.len() > TEXT_BYTES {
            text += &format!("And {} more; see `berth status`.", entries.len() - index);
            break;
        }
        text += &line;
    }
    let listed = &entries[..entries.len().min(ENTRIES_LISTED)];
    let name = CONDITION_EVENTS[news as usize];
    json!({"eventName": name, "installation": installation, "reason": text.trim_end(), "conditions": listed})
        .to_string()
}

// === impl Entry ===

impl Entry {
    pub(super) fn of(condition: &Condition, age: Duration) -> Self {
        let Condition { id, severity, cause, cure, .. } = condition.clone();
        Self { id, severity: severity.as_str(), cause, cure, seconds: age.as_secs() }
    }

    pub(super) fn of_end(id: &str, record: &Record, title: &str, ended_at: Timestamp) -> Self {
        let (severity, seconds) = (record.severity.as_str(), ended_at.since(record.since).as_secs());
        Self { id: id.to_owned(), severity, cause: title.to_owned(), cure: String::new(), seconds }
    }

    pub(super) fn of_gap(began: Timestamp, now: Timestamp) -> Self {
        let since = prost_types::Timestamp { nanos: 0, ..began.to_message() };
        Self {
            id: Kind::NoLeader.name().to_owned(),
            severity: Severity::Failed.as_str(),
            cause: format!(
                "the controllers were off or had no quorum since about {since}. Meanwhile no task was replaced, and \
                 services with atMostOne or recover were stopped"
            ),
            cure: "if this was not planned, check the controllers' machines and network with `berth doctor`"
                .to_owned(),
            seconds: now.since(began).as_secs(),
        }
    }

    fn line(&self, news: News, all: &[Condition]) -> String {
        let age = span(Duration::from_secs(self.seconds));
        let label = match news {
            News::Start if self.severity == Severity::Failed.as_str() => "Failed".to_owned(),
            News::Start => "Warning".to_owned(),
            News::Reminder => format!("Still failing after {age}"),
            News::End | News::Gap => format!("Resolved after {age}"),
        };
        let effects: Vec<&str> = all
            .iter()
            .filter(|it| it.caused_by.as_ref() == Some(&self.id))
            .map(|it| it.id.as_str())
            .collect();
        let effects = match effects.len() {
            0 => String::new(),
            1..=EFFECTS_NAMED => format!(" It causes {}.", effects.join(", ")),
            count => format!(
                " It causes {} and {} more.",
                effects[..EFFECTS_NAMED].join(", "),
                count - EFFECTS_NAMED
            ),
        };
        let cure = if self.cure.is_empty() { String::new() } else { format!(" Cure: {}.", self.cure) };
        format!("{label}: {}.{effects}{cure} ({})\n", self.cause.trim_end_matches('.'), self.id)
    }
}
