//! Rejects exec and file operations, because simulated containers have no processes or files.

use async_trait::async_trait;

use super::Sim;
use crate::runtime::Error;
use crate::runtime::access::{Archive, AttachedExec, ContainerAccess, ExecOptions, FileKind, TerminalSize};

#[async_trait]
impl ContainerAccess for Sim {
    async fn exec(&self, runtime_id: &str, _: &ExecOptions) -> Result<AttachedExec, Error> {
        Err(unsupported(runtime_id))
    }

    async fn exec_resize(&self, id: &str, _: TerminalSize) -> Result<(), Error> {
        Err(unsupported(id))
    }

    async fn exec_exit_code(&self, id: &str) -> Result<Option<i32>, Error> {
        Err(unsupported(id))
    }

    async fn exec_terminate(&self, runtime_id: &str, _: &str) -> Result<(), Error> {
        Err(unsupported(runtime_id))
    }

    async fn main_pid(&self, _: &str) -> Result<Option<u32>, Error> {
        Ok(None)
    }

    async fn read_files(&self, runtime_id: &str, _: &str) -> Result<Archive, Error> {
        Err(unsupported(runtime_id))
    }

    async fn export_image(&self, runtime_id: &str) -> Result<Archive, Error> {
        Err(unsupported(runtime_id))
    }

    async fn stat_file(&self, runtime_id: &str, _: &str) -> Result<FileKind, Error> {
        Err(unsupported(runtime_id))
    }

    async fn write_files(&self, runtime_id: &str, _: &str, _: Archive) -> Result<(), Error> {
        Err(unsupported(runtime_id))
    }
}

fn unsupported(id: &str) -> Error {
    Error::Rejected(format!("container {id} is simulated: it cannot run commands and has no files"))
}
