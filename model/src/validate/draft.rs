//! Changes that build on each other: each is decided by a state that has those before, and all are carried out in one entry of the log.

use super::{Accepted, Admission, Decided};
use crate::command::{Command, Rejection};
use crate::core::error::{ApiError, Exception};
use crate::core::time::Timestamp;
use crate::state::State;
use crate::state::shared::Shared;

/// What was decided so far, and the state that would come of it.
pub(crate) struct Draft {
    view: State,
    commands: Vec<Command>,
    now: Timestamp,
    shared: Shared,
}

// === impl Draft ===

impl Draft {
    /// Nothing yet.
    pub(crate) fn new(view: &State, admission: &Admission) -> Self {
        let shared = Shared::of(&admission.installation, view.region());
        Self { view: view.clone(), commands: Vec::new(), now: admission.now, shared }
    }

    /// The state with everything in it that was decided.
    pub(crate) fn view(&self) -> &State {
        &self.view
    }

    /// Decides on a request, as if it came after the others.
    pub(crate) fn decide<Q, T>(
        &mut self,
        request: &Q,
        admission: &mut Admission,
        validate: impl FnOnce(&Q, &State, &mut Admission) -> Decided<T>,
    ) -> Result<T, ApiError> {
        let (subject, command) = validate(request, &self.view, admission)?;
        command.map_or(Ok(()), |command| self.add(command))?;
        Ok(subject)
    }

    /// The same, for a request that always changes something.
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

    /// Adds a command.
    pub(crate) fn add(&mut self, command: Command) -> Result<(), ApiError> {
        if let Command::Together(commands) = command {
            return commands.into_iter().try_for_each(|command| self.add(command));
        }
        let revision = self.view.revision() + 1;
        let applied = self.view.apply_here(revision, self.now, self.shared, &command);
        self.commands.push(command);
        match applied.reply {
            Ok(_) => Ok(()),
            Err(Rejection::Refused(refused)) => Err(refused),
            Err(other) => Err(ApiError::new(Exception::Server, other.to_string())),
        }
    }

    /// All of it in one command, which ends with this one.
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

    /// All of it in one command; nothing where there is nothing to change.
    pub(crate) fn finish(mut self) -> Option<Command> {
        match self.commands.len() {
            0 | 1 => self.commands.pop(),
            _ => Some(Command::Together(self.commands)),
        }
    }
}
