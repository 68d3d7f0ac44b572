//! Converts our errors to openraft's storage errors. Any such error stops openraft, and with it the process.

use std::error::Error;

use openraft::{AnyError, ErrorSubject, ErrorVerb, StorageIOError};

use crate::{ControllerId, StorageError};

/// Wraps `error` as an openraft storage error of the operation `verb` on `subject`.
pub(super) fn storage_error(
    subject: ErrorSubject<ControllerId>,
    verb: ErrorVerb,
    error: &(impl Error + 'static),
) -> StorageError {
    StorageIOError::new(subject, verb, AnyError::new(error)).into()
}
