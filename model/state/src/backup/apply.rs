//! Applies the commands of scheduled backups, and emits their events.

use std::sync::Arc;

use berth_types::backup::history::History;
use berth_types::backup::{Command, Plan, Point, Status, Subject, Work};
use berth_types::events::inbox::{EventPayload, Kind};
use serde_json::json;

use super::view;
use crate::apply::{APPLIED, Context, UNCHANGED};
use crate::command::Reply;
use crate::state::Installation;

type Whole<'a> = Context<'a, Installation>;

pub(crate) fn apply(context: &mut Whole<'_>, command: &Command) -> Reply {
    let current = context.state.backups.plan.clone();
    match command {
        Command::PutPlan(plan) => put_plan(context, plan, current.is_some_and(|old| old.url != plan.url)),
        _ if current.is_none() => return UNCHANGED,
        Command::Rebuild(plan) => {
            context.state.backups.plan = Some(Arc::new(plan.clone()));
            let hosts: Vec<_> =
                view::volumes(context.state).map(|(subject, _, it)| (subject, it.host)).collect();
            hosts.iter().for_each(|(subject, host)| status(context, subject).former_host = *host);
            // The saved state cannot know of its own backup. The next one should have the new hosts.
            context.state.backups.statuses.remove(&Subject::Installation);
        }
        Command::Request { subjects, work: Work::Backup, .. } => {
            subjects.iter().for_each(|subject| status(context, subject).backup.requested += 1);
        }
        Command::Request { subjects, work: Work::Verify, repairs } => {
            for subject in subjects {
                let status = status(context, subject);
                (status.verify.requested, status.repairs) = (status.verify.requested + 1, *repairs);
            }
        }
        Command::Report { url, .. } if current.is_some_and(|plan| plan.url != *url) => return UNCHANGED,
        Command::Report { subject, work, served, point, error, .. } => {
            record_point(context, subject, *work, point.as_ref(), error.is_empty());
            record_attempt(context, subject, *work, *served, error);
        }
        Command::MarkOverdue(subject) => {
            let status = status(context, subject);
            status.is_reported_overdue = true;
            let newest =
                status.latest.as_ref().map(|point| format!("The newest is from {}.", point.at.to_message()));
            let newest = newest.unwrap_or_else(|| "It has none.".to_owned());
            announce(
                context,
                subject,
                "BACKUP_OVERDUE",
                &format!("The backup of {subject} is overdue. {newest}"),
            );
        }
        Command::Recovered { subject, has_succeeded, message } => {
            if std::mem::replace(&mut status(context, subject).has_failed_recovery, !has_succeeded)
                && !has_succeeded
            {
                return APPLIED;
            }
            let (name, verb) = if *has_succeeded {
                ("VOLUME_RECOVERED", "succeeded")
            } else {
                ("RECOVERY_FAILED", "failed")
            };
            announce(context, subject, name, &format!("The recovery of {subject} {verb}. {message}"));
        }
        Command::Forget(subject) => drop(context.state.backups.statuses.remove(subject)),
        Command::Extend { owner, until } => {
            let history = context.state.backup_history().extended(*owner, Some(*until));
            context.state.backups.history = Some(Arc::new(history));
        }
        Command::Claim(owner) => {
            let history = context.state.backup_history().claimed_by(*owner);
            begin_history(context, history);
        }
        Command::Inherit(history) => begin_history(context, history.clone()),
        Command::Compare { url, claim, split } => {
            let is_other_store = context.state.backup_plan().is_some_and(|plan| plan.url != *url);
            if is_other_store || context.state.backup_history().claim() != *claim {
                return UNCHANGED;
            }
            context.state.backups.split.clone_from(split);
        }
    }
    APPLIED
}

fn begin_history(context: &mut Whole<'_>, history: History) {
    context.state.backups.history = Some(Arc::new(history));
    context.state.backups.split = None;
}

fn put_plan(context: &mut Whole<'_>, plan: &Plan, is_other_store: bool) {
    context.state.backups.plan = Some(Arc::new(plan.clone()));
    // Only a store that is in use is compared.
    if is_other_store || plan.enabled_at.is_none() {
        context.state.backups.split = None;
    }
    for subject in context.state.backups.statuses.clone().keys() {
        let status = status(context, subject);
        if is_other_store {
            *status = Status::default();
        }
        // The new settings may cure a failure, so do not wait for the next retry.
        for attempts in [&mut status.backup, &mut status.verify] {
            attempts.requested += u64::from(attempts.failures > 0);
        }
    }
}

fn record_point(
    context: &mut Whole<'_>,
    subject: &Subject,
    work: Work,
    point: Option<&Point>,
    has_succeeded: bool,
) {
    let (now, own) = (context.now, status(context, subject));
    match (work, point) {
        (Work::Backup, Some(point)) => {
            let before = own.latest.replace(point.clone());
            (own.is_reported_overdue, own.has_failed_recovery) = (false, false);
            own.first_backup_at.get_or_insert(now);
            // A rebuild restores a volume only if the saved state knows that it has a backup of its files.
            let is_dump = |point: &Point| point.method == berth_types::backup::DUMP;
            if *subject != Subject::Installation && before.is_none_or(|it| is_dump(&it) != is_dump(point)) {
                status(context, &Subject::Installation).backup.requested += 1;
            }
        }
        (Work::Verify, _) if has_succeeded => {
            own.verified = point.map(|point| (now, point.id.clone()));
            if own.repairs {
                own.latest = point.cloned();
                own.backup.requested += 1;
            }
        }
        (Work::Backup | Work::Verify, _) => {}
    }
}

fn record_attempt(context: &mut Whole<'_>, subject: &Subject, work: Work, served: u64, error: &str) {
    let (now, status) = (context.now, status(context, subject));
    let (attempts, name, noun) = match work {
        Work::Backup => (&mut status.backup, "BACKUP_FAILED", "backup of"),
        Work::Verify => (&mut status.verify, "VERIFICATION_FAILED", "verification of the backups of"),
    };
    (attempts.served, attempts.ended_at, attempts.error) = (served, Some(now), error.to_owned());
    attempts.failures = if error.is_empty() { 0 } else { attempts.failures.saturating_add(1) };
    let is_first_failure = attempts.failures == 1;
    status.repairs &= status.verify.is_pending();
    if is_first_failure {
        let error: &str = if context.state.level() < berth_types::backup::QUIET_DUMP_LEVEL {
            error
        } else {
            berth_types::backup::public_error(error)
        };
        announce(context, subject, name, &format!("The {noun} {subject} failed: {error}"));
    }
}

fn status<'a>(context: &'a mut Whole<'_>, subject: &Subject) -> &'a mut Status {
    Arc::make_mut(context.state.backups.statuses.entry(subject.clone()).or_default())
}

/// Emits an event in the home region, whichever region the subject is in.
fn announce(context: &mut Whole<'_>, subject: &Subject, name: &str, reason: &str) {
    let detail = json!({ "eventName": name, "repository": view::repository(context.state, subject), "reason": reason });
    context.in_home(|home| {
        home.state.events.emit(Kind::Notice, home.revision, home.now, || EventPayload::Notice {
            detail_type: "Backup State Change".to_owned(),
            resources: Vec::new(),
            detail: detail.to_string(),
        });
        if let Subject::Volume(None, cluster, volume) = subject {
            home.record_event(cluster, None, "volume", volume.clone(), reason.to_owned());
        }
    });
}
