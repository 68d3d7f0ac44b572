//! Decides when a restore must ask which history is meant.

use berth_proto::backup::v1::StartRestoreJobRequest;
use berth_types::backup::history::History;
use berth_types::backup::register::Testimony;
use berth_types::core::error::ApiError;
use berth_types::core::time::Timestamp;

/// The name of the history that has the store. It has no ID, because it may still grow.
const CURRENT: &str = "current";

/// A backup, and the number of its writer.
#[derive(Clone, Copy, Debug)]
pub struct Written<'a> {
    pub id: &'a str,
    pub owner: Option<u64>,
    pub at: Timestamp,
}

/// Fails if a restore of a volume names no backup, and another history has one that could be meant. `backups` are sorted by time.
pub fn check_restore(
    request: &StartRestoreJobRequest,
    backups: &[Written<'_>],
    testimony: &Testimony,
    own: &History,
    now: Timestamp,
) -> Result<(), ApiError> {
    if !request.recovery_point_id.is_empty() {
        return Ok(());
    }
    let until = request.at.as_ref().map(Timestamp::from_message);
    let newest_first = backups.iter().rev().filter(|backup| until.is_none_or(|until| backup.at <= until));
    let (ours, others): (Vec<&Written<'_>>, Vec<_>) =
        newest_first.partition(|backup| own.has(backup.owner, backup.at));
    let is_refused = !testimony.register.admits(own);
    let rival =
        others.iter().find(|backup| is_refused || testimony.is_in_open_rival(backup.owner, backup.at, now));
    let Some(rival) = rival else { return Ok(()) };
    let volume = &request.volume;
    let describe = |backup: &Written<'_>| format!("{:.8}, from {}", backup.id, backup.at.rfc3339(0));
    let Some(newest_own) = ours.first() else {
        return Err(ApiError::client(format!(
            "Volume {volume} has backups only in another history, because the installation was copied or rolled back. \
             The newest is {}. If you mean that one, name it: `berth backup restore {volume} ID`.",
            describe(rival),
        )));
    };
    Err(ApiError::client(format!(
        "Volume {volume} has backups of two histories, because the installation was copied or rolled back. The newest of \
         this history is {}. The newest of the other is {}. Name the one that you mean: `berth backup restore {volume} ID`.",
        describe(newest_own),
        describe(rival),
    )))
}

/// Returns the history from which an installation is rebuilt, or the question that the operator must answer with `wanted`.
/// `backups` are those of the installation up to the requested time. `None` means that the store records no history.
pub fn choose_for_rebuild<'a>(
    testimony: &'a Testimony,
    backups: &[Written<'_>],
    wanted: Option<&str>,
    now: Timestamp,
) -> Result<Option<&'a History>, String> {
    let register = &testimony.register;
    let current = Some(&register.history).filter(|history| !history.writers.is_empty());
    if let Some(rival) = testimony.rivals().find(|rival| Some(rival.id().as_str()) == wanted) {
        return Ok(Some(&rival.history));
    }
    let newest = |history: &History| {
        backups.iter().filter(|backup| history.has(backup.owner, backup.at)).map(|backup| backup.at).max()
    };
    let is_in_doubt = testimony.rivals().any(|rival| {
        let state_at = newest(&rival.history);
        state_at.is_some() && (rival.is_open(now) || state_at > newest(&register.history))
    });
    let opening = match wanted {
        Some(CURRENT) => return Ok(current),
        None if !is_in_doubt => return Ok(current),
        Some(wanted) => format!("the store has no history {wanted:.20}"),
        None => {
            "the store has several histories, because the installation was copied or rolled back".to_owned()
        }
    };
    let line = |name: &str, history: &History, address: &str, role: &str| {
        let written_at = history.last_write().map(|(_, at)| at).or_else(|| newest(history));
        let time = written_at.map_or_else(|| "unknown".to_owned(), |at| at.rfc3339(0));
        let place = if address.is_empty() { String::new() } else { format!(", controller {address:.100}") };
        format!("\n  --history {name:8}  {role}; last backup {time}{place}")
    };
    let mut question = format!("{opening}. Add one of these:");
    question += &line(CURRENT, &register.history, &register.address, "has the store");
    for rival in testimony.rivals() {
        question += &line(&rival.id(), &rival.history, &rival.address, "has lost the store");
    }
    Err(question)
}
