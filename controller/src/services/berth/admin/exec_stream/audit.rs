//! Audit records of exec streams: who did what in which container. One line is written at the start, and one at the
//! end. A command's arguments and environment can contain passwords, so only its program is recorded.

use berth_process::clock::Clock;
use berth_proto::admin::v1::ConduitStart;
use berth_proto::agent::v1::conduit_target::Target;
use berth_proto::agent::v1::{ConduitOutput, OpenConduit};
use berth_types::core::mask::{MASKED, Mask};
use berth_validation::ecs::execute_command::ExecTarget;
use tonic::Status;
use tracing::info;

use crate::api::audit::redact::program_name;
use crate::api::auth::Principal;

/// The audit data of one exec, copy or port-forwarding session.
pub(super) struct Record {
    caller: String,
    from: String,
    cluster: String,
    task: String,
    container: String,
    session: String,
    action: String,
    /// The values that the container engine may quote in an error.
    secrets: Vec<String>,
    is_forced: bool,
    /// Whether the session is also recorded in the task's history.
    is_in_history: bool,
    started_unix_ms: i64,
    clock: Clock,
}

/// The audit record of a running session. Dropping it logs the end of the session.
pub(super) struct ActiveRecord {
    record: Record,
    ended: Option<Result<i32, String>>,
}

/// The maximum length of a line in the task's history.
const LINE_BYTES: usize = 512;

// === impl Record ===

impl Record {
    pub(super) fn new(
        principal: &Principal,
        from: String,
        start: &ConduitStart,
        exec_target: &ExecTarget,
        open: &OpenConduit,
        clock: Clock,
    ) -> Self {
        Self {
            caller: principal.access_key_id.to_string(),
            from,
            cluster: start.cluster.clone(),
            task: exec_target.task.to_string(),
            container: exec_target.container.clone(),
            session: open.request_id.clone(),
            action: action(open),
            secrets: secrets(open),
            is_forced: start.force,
            is_in_history: belongs_in_history(open),
            started_unix_ms: clock.unix_ms(),
            clock,
        }
    }

    /// Returns the line for the task's history at the start of the session. Returns `None` for port forwarding and file
    /// stats. Those are only logged, because there can be hundreds of connections.
    pub(super) fn line(&self) -> Option<String> {
        let insisted = if self.is_forced { ", forced" } else { "" };
        let Self { caller, from, container, action, .. } = self;
        self.is_in_history.then(|| {
            truncate_line(format!("{caller} from {from} in container {container}{insisted}: {action}"))
        })
    }

    pub(super) fn begin(self) -> ActiveRecord {
        info!(
            target: "audit",
            caller = self.caller,
            from = self.from,
            cluster = self.cluster,
            task = self.task,
            container = self.container,
            session = self.session,
            action = self.action,
            forced = self.is_forced,
            "an exec session started"
        );
        ActiveRecord { record: self, ended: None }
    }
}

// === impl ActiveRecord ===

impl ActiveRecord {
    /// Records the exit code or the error in `output`, if it has one.
    pub(super) fn record_outcome(&mut self, output: &Result<ConduitOutput, Status>) {
        let failure = |reason: &str| Some(Err(Mask::of(&self.record.secrets).apply(reason)));
        match output {
            Ok(output) if !output.error.is_empty() => self.ended = failure(&output.error),
            Ok(output) => self.ended = output.exit_code.map(Ok),
            Err(status) => self.ended = failure(status.message()),
        }
    }
}

impl ActiveRecord {
    /// Returns the history line for the end of the session, or `None` if it has not ended or is not recorded in the
    /// history.
    pub(super) fn line(&self) -> Option<String> {
        let Record { caller, container, action, is_in_history, .. } = &self.record;
        let ended = match self.ended.as_ref().filter(|_| *is_in_history)? {
            Ok(code) => format!("with exit code {code}"),
            Err(reason) => format!("with an error: {reason}"),
        };
        let seconds = self.duration_ms() / 1_000;
        Some(truncate_line(format!(
            "{caller} in container {container}: {action} ended after {seconds} s {ended}"
        )))
    }

    fn duration_ms(&self) -> i64 {
        self.record.clock.unix_ms() - self.record.started_unix_ms
    }
}

impl Drop for ActiveRecord {
    fn drop(&mut self) {
        let record = &self.record;
        let exit_code = self.ended.as_ref().and_then(|ended| ended.as_ref().ok());
        let reason = match &self.ended {
            Some(Ok(_)) => "",
            Some(Err(reason)) => reason,
            None => "the client disconnected",
        };
        info!(
            target: "audit",
            caller = record.caller,
            task = record.task,
            container = record.container,
            session = record.session,
            action = record.action,
            exit_code,
            reason,
            duration_ms = self.duration_ms(),
            "an exec session ended"
        );
    }
}

fn belongs_in_history(open: &OpenConduit) -> bool {
    let target = open.target.as_ref().and_then(|target| target.target.as_ref());
    matches!(
        target,
        Some(Target::Command(_) | Target::ExtendedCommand(_) | Target::ReadFiles(_) | Target::WriteFiles(_))
    )
}

fn truncate_line(mut line: String) -> String {
    let end = line.floor_char_boundary(LINE_BYTES);
    line.truncate(end);
    line
}

fn secrets(open: &OpenConduit) -> Vec<String> {
    let (command, mut values) = match open.target.as_ref().and_then(|target| target.target.as_ref()) {
        Some(Target::Command(command)) => (Some(command), Vec::new()),
        Some(Target::ExtendedCommand(wanted)) => {
            (wanted.command.as_ref(), wanted.environment.values().cloned().collect())
        }
        _ => return Vec::new(),
    };
    let arguments = command.map(|it| it.arguments.as_slice()).unwrap_or_default();
    let shown = arguments.first().and_then(|first| program_name(first));
    values.extend(arguments.iter().filter(|it| Some(it.as_str()) != shown).cloned());
    values
}

fn program(arguments: &[String]) -> String {
    match arguments.first().and_then(|first| program_name(first)) {
        Some(name) if arguments == [name] => name.to_owned(),
        Some(name) => format!("{name} {MASKED}"),
        None => MASKED.to_owned(),
    }
}

/// Describes the requested action in one line.
fn action(open: &OpenConduit) -> String {
    match open.target.as_ref().and_then(|target| target.target.as_ref()) {
        Some(Target::Command(command)) => format!("run {}", program(&command.arguments)),
        Some(Target::ExtendedCommand(wanted)) if wanted.attach => "attach".to_owned(),
        Some(Target::ExtendedCommand(wanted)) => {
            let arguments = wanted.command.as_ref().map(|it| it.arguments.as_slice()).unwrap_or_default();
            let user = if wanted.user.is_empty() { String::new() } else { format!(" as {:?}", wanted.user) };
            format!("run {}{user}", program(arguments))
        }
        Some(Target::ReadFiles(files)) => format!("read {}", files.path),
        Some(Target::StatFile(file)) => format!("stat {}", file.path),
        Some(Target::Volume(_)) => "volume access".to_owned(),
        Some(Target::ImageCheck(_)) => "image check".to_owned(),
        Some(Target::LoginCheck(_)) => "login check".to_owned(),
        Some(Target::ExportImage(_)) => "read the image".to_owned(),
        Some(Target::WriteFiles(files)) => format!("write {}", files.path),
        Some(Target::Dial(dial)) if dial.host.is_empty() => format!("connect to port {}", dial.port),
        Some(Target::Dial(dial)) => format!("connect to {}:{}", dial.host, dial.port),
        None => "nothing".to_owned(),
    }
}
