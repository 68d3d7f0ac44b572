//! Compound requests. Each step is validated on a draft state that includes the earlier steps, and all steps are
//! committed as one log entry.

use berth_state::command::{Command, Rejection};
use berth_state::state::State;
use berth_state::state::shared::SharedValues;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::time::Timestamp;

use crate::{Accepted, Admission, MaybeAccepted};

/// The commands of a compound request so far, and the state that results from applying them.
pub(crate) struct Draft {
    view: State,
    commands: Vec<Command>,
    now: Timestamp,
    shared: SharedValues,
}

// === impl Draft ===

impl Draft {
    /// Creates a scratch copy of the state `view`, with no commands applied to it yet.
    pub(crate) fn new(view: &State, admission: &Admission) -> Self {
        let shared = SharedValues::of(&admission.installation, view.region());
        Self { view: view.clone(), commands: Vec::new(), now: admission.now, shared }
    }

    /// Returns the state as it would be after applying all the commands collected so far.
    pub(crate) fn view(&self) -> &State {
        &self.view
    }

    /// Validates `request` against the draft state, and adds the resulting command, if any, to the draft.
    pub(crate) fn decide<Q, T>(
        &mut self,
        request: &Q,
        admission: &mut Admission,
        validate: impl FnOnce(&Q, &State, &mut Admission) -> MaybeAccepted<T>,
    ) -> Result<T, ApiError> {
        let (subject, command) = validate(request, &self.view, admission)?;
        command.map_or(Ok(()), |command| self.add(command))?;
        Ok(subject)
    }

    /// Like [`Self::decide`], for a request that always produces a command.
    pub(crate) fn accept<Q, T>(
        &mut self,
        request: &Q,
        admission: &mut Admission,
        validate: impl FnOnce(&Q, &State, &mut Admission) -> Accepted<T>,
    ) -> Result<T, ApiError> {
        self.decide(request, admission, |request, view, admission| {
            validate(request, view, admission).map(|(subject, command)| (subject, Some(command)))
        })
    }

    /// Applies a command to the scratch copy of the state, and appends it to the collected commands.
    pub(crate) fn add(&mut self, command: Command) -> Result<(), ApiError> {
        if let Command::Together(commands) = command {
            return commands.into_iter().try_for_each(|command| self.add(command));
        }
        let revision = self.view.revision() + 1;
        let applied = self.view.apply_in_region(revision, self.now, self.shared, &command);
        self.commands.push(command);
        match applied.reply {
            Ok(_) => Ok(()),
            Err(Rejection::Refused(refused)) => Err(refused),
            Err(other) => Err(ApiError::new(Exception::Server, other.to_string())),
        }
    }

    /// Combines the commands collected so far, followed by `last`, into one command.
    pub(crate) fn finish_with(mut self, last: Command) -> Command {
        if self.commands.is_empty() {
            return last;
        }
        if let Command::Together(commands) = last {
            self.commands.extend(commands);
        } else {
            self.commands.push(last);
        }
        Command::Together(self.commands)
    }

    /// Combines the commands collected so far into one command. Returns `None` if there are none.
    pub(crate) fn finish(mut self) -> Option<Command> {
        match self.commands.len() {
            0 | 1 => self.commands.pop(),
            _ => Some(Command::Together(self.commands)),
        }
    }
}
