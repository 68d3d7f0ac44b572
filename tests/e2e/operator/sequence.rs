//! What the operator does and what happens to the machines, as a pure function of the seed.

use berth_process::entropy::Entropy;
use berth_tests::harness::chance::{draw, pick};

use super::stage::HOSTS;

/// What the operator does with one project. The project runs again after each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Restart,
    /// Renames the service, and reverts that.
    RenameService,
    /// Takes the project down, tries it under another name, and goes back.
    RenameProject,
    Preview,
    ApplyFromAnotherFolder,
    DownAndUp,
    /// `down --volumes`, and `up`.
    Discard,
    /// To no replica, to two, and back to one.
    Scale,
    Run,
    Move,
    BackUp,
    Restore,
    /// Deletes the rows by mistake, backs up, and restores the backup from before.
    UndoMistake,
    /// Goes on with the other one of the two CLIs, and deploys the unchanged file.
    SwitchCli,
}

/// What deploys a project.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Tool {
    #[default]
    Compose,
    /// `berth compose` of version 0.5.0.
    OlderCompose,
    Up,
    Stack,
}

/// What affects all projects at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Drain,
    Pause,
    Reboot,
    /// The host is off for longer than automatic recovery waits.
    Outage,
    /// All machines are off for that long. The host goes first, and returns last.
    Night,
    Drill,
    Rebuild,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Own(Action),
    Shared(Event, &'static str),
}

/// The life of one project, which starts with `up` and a backup.
#[derive(Clone, Debug, Default)]
pub(super) struct Sequence {
    pub(super) tool: Tool,
    /// The rows are in `./data`, and not in a named volume.
    pub(super) has_data_folder: bool,
    pub(super) recovers: bool,
    pub(super) steps: Vec<Step>,
}

const ACTIONS: [Action; 13] = [
    Action::Restart,
    Action::RenameService,
    Action::RenameProject,
    Action::Preview,
    Action::ApplyFromAnotherFolder,
    Action::DownAndUp,
    Action::Discard,
    Action::Scale,
    Action::Run,
    Action::Move,
    Action::BackUp,
    Action::Restore,
    Action::UndoMistake,
];
/// Those that need no Compose file.
const PLAIN_ACTIONS: [Action; 6] = [
    Action::Restart,
    Action::RenameService,
    Action::DownAndUp,
    Action::Move,
    Action::BackUp,
    Action::Restore,
];
const EVENTS: [Event; 7] =
    [Event::Drain, Event::Pause, Event::Reboot, Event::Outage, Event::Night, Event::Drill, Event::Rebuild];
/// Whether each step of a sequence is shared.
const PATTERN: [bool; 9] = [false, false, true, false, false, true, false, false, true];

/// Draws sequences that have the same shared steps at the same positions, so that one site can play them all at once.
pub(super) fn round(seed: u64, count: usize) -> Vec<Sequence> {
    let (random, mut events, mut actions) = (Entropy::seeded(seed), Vec::new(), Vec::new());
    let shared = PATTERN.map(|is_shared| {
        is_shared.then(|| Step::Shared(draw(&random, &mut events, &EVENTS), pick(&random, &HOSTS)))
    });
    let mut plain = Vec::new();
    let sequence = |number: usize| {
        let (tool, left, all) = match number % 10 {
            8 => (Tool::Up, &mut plain, &PLAIN_ACTIONS[..]),
            9 => (Tool::Stack, &mut plain, &PLAIN_ACTIONS[..]),
            _ => (Tool::Compose, &mut actions, &ACTIONS[..]),
        };
        Sequence {
            tool,
            has_data_folder: tool == Tool::Compose && number & 1 != 0,
            recovers: tool == Tool::Compose && number & 2 != 0,
            steps: shared.map(|step| step.unwrap_or_else(|| Step::Own(draw(&random, left, all)))).to_vec(),
        }
    };
    (0..count).map(sequence).collect()
}
