//! Implements exec and file copying for Docker containers.

use std::sync::{Arc, OnceLock};

use async_trait::async_trait;

use super::{Docker, exec, files, image, observed};
use crate::limits;
use crate::runtime::Error;
use crate::runtime::access::{Archive, AttachedExec, ContainerAccess, ExecOptions, FileKind, TerminalSize};
use crate::runtime::observer::{Observer, Profile};

#[async_trait]
impl ContainerAccess for Docker {
    fn observer_slot(&self) -> Option<&OnceLock<Arc<dyn Observer>>> {
        self.is_local().then_some(&self.observer)
    }

    async fn profile(&self, runtime_id: &str) -> Result<Option<Profile>, Error> {
        Ok(self.inspect_any(runtime_id).await?.and_then(observed::profile))
    }

    async fn exec(&self, runtime_id: &str, options: &ExecOptions) -> Result<AttachedExec, Error> {
        self.announced_exec(runtime_id, options).await
    }

    async fn exec_resize(&self, id: &str, size: TerminalSize) -> Result<(), Error> {
        exec::resize(&self.client().await?, id, size).await
    }

    async fn exec_exit_code(&self, id: &str) -> Result<Option<i32>, Error> {
        exec::exit_code(&self.client().await?, id).await
    }

    async fn exec_terminate(&self, runtime_id: &str, id: &str) -> Result<(), Error> {
        exec::terminate(&self.client().await?, runtime_id, id).await
    }

    async fn main_pid(&self, runtime_id: &str) -> Result<Option<u32>, Error> {
        exec::main_pid(&self.client().await?, runtime_id).await
    }

    async fn read_files(&self, runtime_id: &str, path: &str) -> Result<Archive, Error> {
        files::read(&self.client().await?, runtime_id, path).await
    }

    async fn export_image(&self, runtime_id: &str) -> Result<Archive, Error> {
        let id = self.inspect_any(runtime_id).await?.and_then(|container| container.image);
        let id = id.ok_or_else(|| Error::NotFound(format!("No such container: {runtime_id}")))?;
        // Docker may write the whole archive to its disk before it responds.
        Ok(image::export(&self.client_with_timeout(limits::COPY_TIMEOUT).await?, &id))
    }

    async fn stat_file(&self, runtime_id: &str, path: &str) -> Result<FileKind, Error> {
        files::stat(&self.client().await?, runtime_id, path).await
    }

    async fn write_files(&self, runtime_id: &str, path: &str, archive: Archive) -> Result<(), Error> {
        files::write(&self.client_with_timeout(limits::COPY_TIMEOUT).await?, runtime_id, path, archive).await
    }
}
