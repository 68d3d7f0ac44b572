//! Copies files to and from containers, as tar archives.

use bollard::Docker as Client;
use bollard::query_parameters::{
    ContainerArchiveInfoOptionsBuilder, DownloadFromContainerOptionsBuilder, UploadToContainerOptionsBuilder,
};
use futures::StreamExt as _;

use super::error::{is_status, to_runtime_error};
use crate::runtime::Error;
use crate::runtime::access::{Archive, FileKind};

/// The file type bits in Docker's file modes.
const DIRECTORY: u32 = 1 << 31;
const SYMLINK: u32 = 1 << 27;

/// Returns the kind of file at a path in a container, following symlinks.
pub(super) async fn stat(client: &Client, runtime_id: &str, path: &str) -> Result<FileKind, Error> {
    let mut path = path.to_owned();
    // Docker resolves a symlink fully, so a second request is enough to find the type of its target.
    for _ in 0..2 {
        let options = ContainerArchiveInfoOptionsBuilder::default().path(&path).build();
        let found = match client.get_container_archive_info(runtime_id, Some(options)).await {
            Err(error) if is_status(&error, 404) => return Ok(FileKind::Missing),
            found => found.map_err(to_runtime_error)?,
        };
        if found.file_mode & DIRECTORY != 0 {
            return Ok(FileKind::Directory);
        }
        if found.file_mode & SYMLINK == 0 || found.link_target.is_empty() {
            break;
        }
        path = found.link_target;
    }
    Ok(FileKind::Other)
}

/// Reads a file or directory as a tar archive. If the path is missing, this call fails, rather than the returned
/// stream.
pub(super) async fn read(client: &Client, runtime_id: &str, path: &str) -> Result<Archive, Error> {
    let options = DownloadFromContainerOptionsBuilder::default().path(path).build();
    let mut archive = client.download_from_container(runtime_id, Some(options)).boxed();
    let first = match archive.next().await {
        Some(first) => first.map_err(to_runtime_error)?,
        None => return Err(Error::NotFound(format!("{path} has no archive"))),
    };
    let rest = archive.map(|bytes| bytes.map_err(std::io::Error::other));
    Ok(futures::stream::iter([Ok(first)]).chain(rest).boxed())
}

/// Unpacks an archive into a directory.
pub(super) async fn write(
    client: &Client,
    runtime_id: &str,
    path: &str,
    archive: Archive,
) -> Result<(), Error> {
    let options = UploadToContainerOptionsBuilder::default().path(path).no_overwrite_dir_non_dir("1").build();
    let body = bollard::body_try_stream(archive);
    client.upload_to_container(runtime_id, Some(options), body).await.map_err(to_runtime_error)
}
