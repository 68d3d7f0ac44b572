//! Applies GuardDuty's commands. Repeats and duplicates are recognised here, because hosts report concurrently.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use berth_types::core::error::ApiError;
use berth_types::core::id::InstanceId;
use berth_types::core::tag;
use berth_types::core::time::Timestamp;
use berth_types::events::inbox::EventPayload;
use berth_types::guardduty::finding::Finding;
use berth_types::guardduty::limits::{FILTERS, FINDINGS, SIMILAR_FINDINGS};
use berth_types::guardduty::{Action, Command, CoverageChange, Filter, Tables, Tags};

use crate::apply::{APPLIED, Context};
use crate::change::Change;
use crate::command::{Rejection, Reply};
use crate::state::State;

pub(crate) fn apply(context: &mut Context<'_>, Command { detector, action }: &Command) -> Reply {
    let (tables, now) = (&mut context.state.guardduty, context.now);
    if !matches!(action, Action::CreateDetector(_)) {
        tables.detector(detector)?;
    }
    match action {
        Action::CreateDetector(_) if !tables.is_empty() => {
            return Err(Rejection::Stale { seen: 0, current: 1 });
        }
        Action::CreateDetector(new) => tables.detector = Some(Arc::new(new.clone())),
        Action::UpdateDetector(settings) => {
            tables.detector.iter_mut().for_each(|detector| Arc::make_mut(detector).update(settings, now));
        }
        Action::DeleteDetector => *tables = Tables::default(),
        Action::PutFilter(filter) => put_filter(tables, filter)?,
        Action::DeleteFilter(name) => drop(tables.filters.remove(name)),
        Action::Tag { filter, put, remove } => retag(tables, filter.as_deref(), put, remove)?,
        Action::SetArchived(ids, is_archived) => edit(tables, ids, &|it| it.is_archived = *is_archived),
        Action::SetFeedback(ids, feedback) => edit(tables, ids, &|it| it.feedback = Some(feedback.clone())),
        Action::AddSamples(samples) => {
            for sample in samples {
                // Samples exist to test rules, so their repeats do not wait.
                let finding = store(context, sample);
                send_repeats(context, &finding.id);
            }
        }
        Action::Report { instance, status, batch, occurrences } => {
            let sensor = Arc::make_mut(tables.sensors.entry(*instance).or_default());
            if sensor.status != *status {
                (sensor.status, sensor.changed_at) = (status.clone(), now);
            }
            if let Some(batch) = batch {
                record(context, *instance, *batch, occurrences);
            }
        }
        Action::Publish(ids) => ids.iter().for_each(|id| send_repeats(context, id)),
        Action::Expire(before) => expire(context.state, *before),
        Action::SetCoverage(changes) => changes.iter().for_each(|change| set_coverage(context, change)),
    }
    context.changed(Change::GuardDuty);
    APPLIED
}

fn put_filter(tables: &mut Tables, filter: &Filter) -> Result<(), Rejection> {
    let known = tables.filters.get(&filter.name);
    let current = known.map_or(0, |known| known.version);
    if filter.version != current + 1 {
        return Err(Rejection::Stale { seen: filter.version.saturating_sub(1), current });
    }
    if known.is_none() && tables.filters.len() >= FILTERS {
        return Err(ApiError::invalid(format!("A detector can have at most {FILTERS} filters.")).into());
    }
    let tags = known.map_or(&filter.tags, |known| &known.tags).clone();
    tables.filters.insert(filter.name.clone(), Arc::new(Filter { tags, ..filter.clone() }));
    Ok(())
}

fn retag(tables: &mut Tables, filter: Option<&str>, put: &Tags, remove: &[String]) -> Result<(), ApiError> {
    let tags = match filter {
        Some(name) => tables.filters.get_mut(name).map(|filter| &mut Arc::make_mut(filter).tags),
        None => tables.detector.as_mut().map(|detector| &mut Arc::make_mut(detector).tags),
    };
    let Some(tags) = tags else { return Ok(()) };
    *tags = tag::update(tags, put.clone(), remove, |count| {
        ApiError::invalid(format!("A resource can have {} tags, not {count}.", tag::TAGS_PER_RESOURCE))
    })?;
    Ok(())
}

fn edit(tables: &mut Tables, ids: &[String], change: &dyn Fn(&mut Finding)) {
    for id in ids {
        if let Some(finding) = tables.findings.get_mut(id) {
            change(Arc::make_mut(finding));
        }
    }
}

fn record(context: &mut Context<'_>, instance: InstanceId, batch: (u64, u64), occurrences: &[Finding]) {
    let tables = &mut context.state.guardduty;
    if tables.has_batch(instance, batch) {
        return;
    }
    Arc::make_mut(tables.sensors.entry(instance).or_default()).last_batch = Some(batch);
    for occurrence in occurrences {
        let finding = store(context, occurrence);
        if let Some(task) = occurrence.task.filter(|_| finding.filter.is_none()) {
            context.state.consider_quarantine(
                context.now,
                task,
                finding.severity,
                &finding.id,
                &finding.detection.finding_type,
            );
        }
    }
}

/// Adds an occurrence to the finding that it repeats, or else stores it as a new finding and sends its event.
fn store(context: &mut Context<'_>, occurrence: &Finding) -> Arc<Finding> {
    let tables = &mut context.state.guardduty;
    let similar = tables.findings().filter(|it| it.is_similar(occurrence)).cloned();
    let (overflow, similar): (Vec<_>, Vec<_>) = similar.partition(|it| it.is_overflow);
    let mut known = similar.iter().find(|it| it.actor() == occurrence.actor());
    let mut is_overflow = false;
    if known.is_none() && similar.len() >= SIMILAR_FINDINGS {
        // A finding that somebody has dealt with makes room, so that a later incident is reported in full.
        match similar.iter().filter(|it| it.is_archived && it.filter.is_none()).min_by_key(|it| it.updated_at)
        {
            Some(archived) => drop(tables.findings.remove(&archived.id)),
            None => (known, is_overflow) = (overflow.first(), true),
        }
    }
    let finding = Arc::new(match known {
        Some(known) => known.repeated(occurrence),
        None => Finding { is_overflow, ..occurrence.clone() },
    });
    tables.findings.insert(finding.id.clone(), Arc::clone(&finding));
    let evicted = if tables.findings.len() > FINDINGS { evict(tables, &finding) } else { None };
    if known.is_some() || finding.filter.is_some() {
        return finding;
    }
    let is_peer = |it: &Arc<Finding>| {
        it.workload() == finding.workload() && it.severity == finding.severity && !it.is_archived
    };
    // Findings that replace each other would be new every time, and flood the rules. So they count as repeats.
    if let Some(peer) = evicted.filter(is_peer) {
        edit(tables, std::slice::from_ref(&finding.id), &|it| {
            (it.sent_at, it.has_unsent_repeats) = (peer.sent_at, true);
        });
    } else {
        send(context, Arc::clone(&finding));
    }
    finding
}

/// Deletes the least important finding of the workload that has the most. So a workload takes room only from one that
/// has more than itself, except for its first finding. The deleted one may be `new`, so that noise erases no evidence.
fn evict(tables: &mut Tables, new: &Finding) -> Option<Arc<Finding>> {
    let (mut workloads, mut clusters) = (BTreeMap::new(), BTreeMap::new());
    for finding in tables.findings() {
        *workloads.entry(finding.workload()).or_insert(0_usize) += 1;
        *clusters.entry(&finding.cluster).or_insert(0_usize) += 1;
    }
    let is_first = workloads[&new.workload()] == 1;
    let victim = tables.findings().filter(|it| !is_first || it.id != new.id).max_by_key(|it| {
        let share = (workloads[&it.workload()], it.workload() == new.workload(), clusters[&it.cluster]);
        (share, it.is_archived, Reverse((it.severity, it.id == new.id, it.updated_at)))
    });
    let id = victim?.id.clone();
    tables.findings.remove(&id)
}

fn send_repeats(context: &mut Context<'_>, id: &str) {
    let findings = &mut context.state.guardduty.findings;
    let Some(finding) = findings.get_mut(id).filter(|it| it.has_unsent_repeats) else { return };
    let sent = Arc::make_mut(finding);
    (sent.sent_at, sent.has_unsent_repeats) = (context.now, false);
    let finding = Arc::clone(finding);
    send(context, finding);
}

fn send(context: &mut Context<'_>, finding: Arc<Finding>) {
    let detector = context.state.guardduty.detector.as_ref().map(|it| it.id.clone()).unwrap_or_default();
    context.state.events.emit_to_all(
        context.revision,
        context.now,
        EventPayload::Finding { detector, finding },
    );
}

fn expire(state: &mut State, before: Timestamp) {
    let old = state.guardduty.clone();
    for finding in old.findings().filter(|it| it.updated_at < before) {
        state.guardduty.findings.remove(&finding.id);
    }
    for id in old.sensors.keys() {
        if state.instance(*id).is_none() {
            state.guardduty.sensors.remove(id);
        }
    }
}

fn set_coverage(context: &mut Context<'_>, change: &CoverageChange) {
    let (gaps, is_healthy) = (&mut context.state.guardduty.gaps, change.is_healthy);
    let is_new = if is_healthy {
        gaps.remove(&change.arn).is_some()
    } else {
        gaps.insert(change.arn.clone(), context.now).is_none()
    };
    if let Some(detail) = change.detail.clone().filter(|_| is_new) {
        context.state.events.emit_to_all(
            context.revision,
            context.now,
            EventPayload::Coverage { is_healthy, detail },
        );
    }
}
