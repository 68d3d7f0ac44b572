//! Decides which conditions are announced, repeated and reported as resolved.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_state::command::Command;
use berth_state::condition::view::{one_line, subscribers};
use berth_state::state::{Installation, State};
use berth_types::condition::limits::ROUND_BYTES;
use berth_types::condition::{
    Announced, Condition, DETAILS_LEVEL, Details, Kind, LEVEL, Record, Resource, Round, Severity, Tables,
    kind_of,
};
use berth_types::core::id::Region;
use berth_types::core::messagepack::encoded_len;
use berth_types::core::time::Timestamp;
use berth_types::ecs::boot::{Cause, Phase};
use berth_types::events::{CONDITION_TYPE, NOTIFY_NAME};

use self::message::{Entry, News};
use crate::events::upgrade_notify_rule;

mod message;

const REPEAT_AFTER: Duration = Duration::from_hours(24);

/// A message takes along the conditions that would be due within this time.
const GROUPED_WITHIN: Duration = Duration::from_secs(15);

/// How long a condition must be absent before it is resolved. A new leader has all its facts sooner.
const RESOLVED_AFTER: Duration = Duration::from_secs(30);

/// That time for a schedule, whose runs may fail and succeed in turn.
const SCHEDULE_RESOLVED_AFTER: Duration = Duration::from_mins(15);

/// The time that services and backups get to recover after the condition that covered them has ended.
pub const RECOVERY: Duration = Duration::from_mins(5);

/// Tasks may fail for this long after a host has returned, because the services that they need are still starting.
const AFTERMATH: Duration = Duration::from_secs(45);

/// How often the leader records that it has a quorum.
const STAMP_EVERY: Duration = Duration::from_secs(20);

/// A longer time between two such records is reported. An election or a restart takes less.
pub const GAP: Duration = Duration::from_secs(50);

const TITLE_LENGTH: usize = 160;

/// One check of the installation.
#[derive(Clone, Copy)]
pub struct Check<'a> {
    pub conditions: &'a [Condition],
    /// The ids that could not be checked. Their conditions neither begin nor end.
    pub unknown: &'a BTreeSet<String>,
    /// Whether this leader has not been checking until now. Otherwise a gap in the records is a jump of the clock.
    pub was_interrupted: bool,
}

/// Returns the command that records a check, unless nothing has to be recorded.
pub fn plan(whole: &Installation, check: Check<'_>, now: Timestamp) -> Option<Command> {
    if whole.level < LEVEL {
        return None;
    }
    if let Some(upgrade) = whole.every_region().find_map(|it| Some(it.addressed(upgrade_notify_rule(it)?))) {
        return Some(upgrade);
    }
    let tables = &whole.conditions;
    let gap = tables.checked_at.filter(|at| check.was_interrupted && now.since(*at) > GAP);
    let listeners: Vec<_> =
        whole.every_region().filter(|it| is_listening(it)).map(|it| it.region().cloned()).collect();
    let has_details = whole.level >= DETAILS_LEVEL;
    let mut planner = Planner {
        whole,
        tables,
        has_details,
        listeners,
        now,
        records: Vec::new(),
        news: BTreeMap::new(),
        bytes: 0,
    };
    planner.follow(check.conditions, gap.is_some());
    planner.resolve(check);
    if let Some(began) =
        gap.filter(|_| !is_rebooting(whole) && tables.silenced_until(Kind::NoLeader.name(), now).is_none())
    {
        planner.tell(&None, News::Gap, Entry::of_gap(began, now));
    }
    let checked_at = (!planner.listeners.is_empty()).then_some(now);
    let is_stamped = match tables.checked_at {
        Some(at) => at <= now && now.since(at) < STAMP_EVERY,
        None => checked_at.is_none(),
    };
    if is_stamped && planner.records.is_empty() {
        return None;
    }
    let name = whole.display_name();
    let events = planner
        .news
        .into_iter()
        .map(|((region, news), entries)| (region, message::detail(&name, news, &entries, check.conditions)));
    let round = Round {
        generation: tables.generation,
        checked_at,
        records: planner.records,
        events: events.collect(),
    };
    Some(Command::Condition(Box::new(berth_types::condition::Command::Record(round))))
}

/// Messages wait until somebody gets them, so that a new webhook hears of what is already wrong.
fn is_listening(region: &State) -> bool {
    region.events.rules.values().any(|rule| {
        rule.spec.is_enabled
            && !rule.targets.is_empty()
            && rule
                .spec
                .pattern
                .as_ref()
                .is_some_and(|it| it.contains(CONDITION_TYPE) || it.contains("CONDITION_"))
            && (rule.key.name != NOTIFY_NAME
                || rule.targets.len() > 1
                || subscribers(region).next().is_some())
    })
}

/// A planned reboot of the only controller's host is no outage.
fn is_rebooting(whole: &Installation) -> bool {
    let mut hosts = whole.every_region().flat_map(State::instances);
    hosts.any(|host| {
        host.boot
            .reboot
            .as_ref()
            .is_some_and(|it| it.cause != Cause::Shutdown && it.phase >= Phase::Rebooting)
    })
}

struct Planner<'a> {
    whole: &'a Installation,
    tables: &'a Tables,
    has_details: bool,
    /// The regions in which somebody gets messages. The home region comes first.
    listeners: Vec<Option<Region>>,
    now: Timestamp,
    records: Vec<(String, Option<Record>)>,
    news: BTreeMap<(Option<Region>, News), Vec<Entry>>,
    /// The encoded size of `records` and `news`.
    bytes: u64,
}

// === impl Planner ===

impl Planner<'_> {
    fn follow(&mut self, conditions: &[Condition], has_gap: bool) {
        let now = self.now;
        let current: Vec<_> = conditions.iter().map(|it| (it, self.advance(it, has_gap))).collect();
        let due = current.iter().filter_map(|(condition, record)| self.next_message(condition, record));
        let due: BTreeSet<News> = due.filter(|(_, at)| *at <= now).map(|(news, _)| news).collect();
        for (condition, mut record) in current {
            if self.bytes >= ROUND_BYTES {
                return;
            }
            let is_sent = |(news, at): &(News, Timestamp)| {
                // Failures that began at different times of day end up in one daily message.
                let early = if *news == News::Reminder { REPEAT_AFTER / 2 } else { GROUPED_WITHIN };
                due.contains(news) && *at <= now.plus(early)
            };
            if let Some((news, _)) = self.next_message(condition, &record).filter(is_sent) {
                let rank = condition.rank().max(record.announced.as_ref().map_or(0, |it| it.rank));
                let title = one_line(condition.cause.split(". ").next().unwrap_or_default(), TITLE_LENGTH);
                (record.announced, record.is_lasting) = (Some(Announced { at: now, rank, title }), true);
                self.tell(&condition.region, news, Entry::of(condition, now.since(record.since)));
            }
            if self.tables.records.get(&condition.id) != Some(&record) {
                self.store(&condition.id, Some(record));
            }
        }
    }

    /// Returns the record of a condition that holds now.
    fn advance(&self, condition: &Condition, has_gap: bool) -> Record {
        let (now, is_covered) = (self.now, condition.caused_by.is_some());
        let new =
            || Record { region: condition.region.clone(), since: now, waits_from: now, ..Record::default() };
        let mut record = self.tables.records.get(&condition.id).cloned().unwrap_or_else(new);
        // Nobody has watched the condition during a gap. A later time was recorded by a clock that was ahead.
        if has_gap || record.waits_from > now.plus(RECOVERY) {
            record.waits_from = now;
        }
        let has_new_cause = condition.kind == Kind::ServiceUnhealthy
            && (record.ended_at.is_some() || self.fails_by_itself(condition, &record));
        if has_new_cause && !is_covered && (record.is_covered || record.waits_from > now) {
            record.waits_from = now;
        } else if record.is_covered && !is_covered {
            record.waits_from = now.plus(self.limited(RECOVERY));
        } else if condition.rank() > record.peak {
            record.waits_from = record.waits_from.max(now);
        }
        let is_news = record.ended_at.is_some()
            || record.severity != condition.severity
            || condition.rank() > record.peak;
        if self.has_details && (is_news || record.details.is_none()) {
            let Condition { resource, cause, cure, .. } = condition.clone();
            record.details = Some(Details { resource, cause, cure });
        }
        record.announced.iter_mut().for_each(|last| last.at = last.at.min(now));
        Record {
            since: record.since.min(now),
            severity: condition.severity,
            peak: record.peak.max(condition.rank()),
            is_lasting: record.is_lasting || (!is_covered && self.lasts_from(condition, &record) <= now),
            is_covered,
            ended_at: None,
            ..record
        }
    }

    /// Returns whether a task of a service that has been given time to recover has failed well into that time.
    fn fails_by_itself(&self, condition: &Condition, record: &Record) -> bool {
        let Resource::Service(key) = &condition.resource else { return false };
        let region = self.whole.in_region(condition.region.as_ref());
        let failure = region.service(key).and_then(|it| it.primary()?.trouble.last_failure.as_ref());
        let excused_until = record.waits_from.minus(self.limited(RECOVERY)).plus(AFTERMATH);
        !record.is_covered && failure.is_some_and(|it| it.at > excused_until)
    }

    /// Returns whether a service is still down that the condition of a host has covered.
    fn is_recovering(&self, condition: &Condition) -> bool {
        let has_no_message = |it: &Record| {
            it.is_covered
                || it.waits_from > self.now
                || (condition.is_worse && it.announced.is_none() && !it.is_lasting)
        };
        (condition.kind, condition.severity, &condition.caused_by)
            == (Kind::ServiceUnhealthy, Severity::Failed, &None)
            && self.tables.records.get(&condition.id).is_some_and(has_no_message)
    }

    fn next_message(&self, condition: &Condition, record: &Record) -> Option<(News, Timestamp)> {
        if record.is_covered
            || self.listeners.is_empty()
            || self.tables.silenced_until(&condition.id, self.now).is_some()
        {
            return None;
        }
        // A failed schedule is only a warning, because it has never decided the exit code of `berth status`.
        let is_failure = condition.severity == Severity::Failed || condition.kind == Kind::ScheduleFailed;
        match &record.announced {
            Some(last) if last.rank >= condition.rank() => {
                is_failure.then(|| (News::Reminder, last.at.plus(REPEAT_AFTER)))
            }
            _ => Some((News::Start, self.lasts_from(condition, record))),
        }
    }

    fn resolve(&mut self, check: Check<'_>) {
        let (now, present): (_, BTreeSet<&String>) =
            (self.now, check.conditions.iter().map(|it| &it.id).collect());
        let absent = self
            .tables
            .records
            .iter()
            .filter(|(id, _)| !present.contains(id) && !check.unknown.contains(*id));
        let is_any_recovering = check.conditions.iter().any(|it| self.is_recovering(it));
        for (id, record) in absent {
            if self.bytes >= ROUND_BYTES {
                return;
            }
            let is_schedule = kind_of(id) == Kind::ScheduleFailed.name();
            let wait = self.limited(if is_schedule { SCHEDULE_RESOLVED_AFTER } else { RESOLVED_AFTER });
            let ended_at = record.ended_at.unwrap_or(now).min(now);
            // The host's message was the only one about its services, so its end must not read as their recovery.
            let is_early = is_any_recovering
                && [Kind::HostLost.name(), Kind::HostImpaired.name()].contains(&kind_of(id));
            if now.since(ended_at) >= wait && !is_early {
                self.store(id, None);
                if let Some(last) = &record.announced {
                    self.tell(&record.region, News::End, Entry::of_end(id, record, &last.title, ended_at));
                }
            } else if record.ended_at != Some(ended_at) {
                self.store(id, Some(Record { ended_at: Some(ended_at), ..record.clone() }));
            }
        }
    }

    fn store(&mut self, id: &str, record: Option<Record>) {
        self.bytes += encoded_len(self.records.push_mut((id.to_owned(), record)));
    }

    /// Adds to the message for `region`, or for another region if nobody listens there.
    fn tell(&mut self, region: &Option<Region>, news: News, entry: Entry) {
        if let Some(listener) =
            self.listeners.iter().find(|it| *it == region).or_else(|| self.listeners.first())
        {
            self.bytes += encoded_len(&entry);
            self.news.entry((listener.clone(), news)).or_default().push(entry);
        }
    }

    fn lasts_from(&self, condition: &Condition, record: &Record) -> Timestamp {
        record.waits_from.plus(self.limited(condition.delay))
    }

    fn limited(&self, delay: Duration) -> Duration {
        self.tables
            .longest_delay_seconds
            .map_or(delay, |longest| delay.min(Duration::from_secs(longest.into())))
    }
}
