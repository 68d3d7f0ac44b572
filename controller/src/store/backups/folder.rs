//! A backup store in a mounted folder. A file is on the disk, and complete, before it has its name.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;

use berth_backup::protocol::Request;
use bytes::Bytes;

pub(super) fn serve(root: &Path, path: &str, request: &Request, body: &[Bytes]) -> io::Result<Option<Bytes>> {
    // Creating the folder would hide that its disk is not mounted.
    fs::read_dir(root)
        .map_err(|error| io::Error::other(format!("{} on the controller's host: {error}", root.display())))?;
    let path = root.join(path);
    let found = match request {
        Request::List(_) => Ok(serde_json::to_vec(&list(&path)?)?),
        Request::Read(_, range) => read(&path, range.unwrap_or((0, u32::MAX))),
        Request::Write(_) => Ok(write(root, &path, body).map(|()| Vec::new()).map_err(with_advice)?),
        _ => fs::remove_file(&path).map(|()| Vec::new()),
    };
    match found {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        found => Ok(Some(found?.into())),
    }
}

pub(super) fn directories(dir: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?.collect::<io::Result<Vec<_>>>()?,
    };
    Ok(entries
        .iter()
        .filter(|it| it.path().is_dir())
        .filter_map(|it| it.file_name().into_string().ok())
        .collect())
}

fn list(dir: &Path) -> io::Result<Vec<(String, u64)>> {
    let mut files = Vec::new();
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(files),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        match entry.metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Ok(found) if found.is_dir() => files.extend(list(&entry.path())?),
            found => files.push((entry.file_name().to_string_lossy().into_owned(), found?.len())),
        }
    }
    Ok(files)
}

fn read(path: &Path, (offset, length): (u32, u32)) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let mut bytes = Vec::with_capacity(file.metadata()?.len().min(length.into()) as usize);
    file.seek(io::SeekFrom::Start(offset.into()))?;
    file.take(length.into()).read_to_end(&mut bytes).map(|_| bytes)
}

fn write(root: &Path, path: &Path, body: &[Bytes]) -> io::Result<()> {
    let (dir, draft) = (path.parent().unwrap_or(root), path.with_added_extension("tmp"));
    let new_directories = dir.ancestors().take_while(|dir| !dir.exists()).count();
    fs::create_dir_all(dir)?;
    let written = File::create(&draft).and_then(|mut file| {
        body.iter().try_for_each(|part| file.write_all(part))?;
        // A rebuild runs as root, and must leave the file that it replaces to the controllers' user.
        if let Ok(old) = fs::metadata(path) {
            let _ = fchown(&file, Some(old.uid()), Some(old.gid()));
        }
        file.sync_all()?;
        fs::rename(&draft, path)
    });
    written.inspect_err(|_| drop(fs::remove_file(&draft)))?;
    dir.ancestors().take(new_directories + 1).try_for_each(|dir| File::open(dir)?.sync_all())
}

fn with_advice(error: io::Error) -> io::Error {
    let advice = match error.kind() {
        io::ErrorKind::ReadOnlyFilesystem => "the controller's systemd unit can write only below /mnt",
        io::ErrorKind::PermissionDenied => "the controller's user must be able to write to the folder",
        _ => return error,
    };
    io::Error::other(format!("{error}; {advice}"))
}
