//! `berth-agent volume ACTION PATH`: reads and writes the files of a volume, inside a helper container (the toolbox).
//!
//! GNU tar packs and unpacks archives. An import is unpacked beside the volume's files and verified there. Only `commit`
//! replaces the volume's files.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use berth_backup::volume::Session;
use berth_backup::{FileSystem, SINGLE_FILE, STAGING, transfer};
use berth_process::volume_archive::{self, Trailer};

use super::{tree, unpack};

/// The first argument that makes the agent binary run as the volume tool.
pub const COMMAND: &str = "volume";
/// The text that the `abandon` and `occupancy` actions print if the volume has no files.
pub(crate) const EMPTY: &str = "empty";
/// The text that the `changes` action prints if no file has changed since the time in its input, in Unix milliseconds.
pub(crate) const UNCHANGED: &str = "unchanged";
/// Where the `keep` action copies the volume's files.
pub(crate) const KEPT: &str = "/kept";
/// A named pipe to the agent. If it exists, the `back-up` action uses it instead of its standard output.
pub(crate) const OUTPUT_PIPE: &str = "/dev/berth-output";
/// A named pipe from the agent. If it exists, a restore uses it instead of its standard input.
pub(crate) const INPUT_PIPE: &str = "/dev/berth-input";
/// How often the volume tool writes an empty line to standard error to show that it is alive.
const HEARTBEAT: Duration = Duration::from_secs(5);

/// Runs an action, and prints its error to standard error.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    let result = std::thread::scope(|scope| {
        let (_running, ended) = mpsc::sync_channel::<()>(0);
        scope.spawn(move || {
            while ended.recv_timeout(HEARTBEAT) == Err(mpsc::RecvTimeoutError::Timeout) {
                let _ = writeln!(io::stderr());
            }
        });
        let [action, root] = &arguments[..] else {
            return Err(io::Error::other("usage: volume ACTION PATH"));
        };
        // The standard library's handles would search binary output for line ends.
        let input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
        let (output, root) = (File::from(io::stdout().as_fd().try_clone_to_owned()?), Path::new(root));
        match &*action.to_string_lossy() {
            "back-up" => {
                let output = File::options().write(true).open(OUTPUT_PIPE).unwrap_or(output);
                Session::accept(input, output)?.back_up(root)
            }
            "restore-new" if is_occupied(root)? => Err(occupied()),
            "restore" | "restore-new" => {
                let input = File::open(INPUT_PIPE).unwrap_or(input);
                stage_with(root, |staging| Session::accept(input, output)?.restore(staging))
            }
            action => run_action(action, root, input, output),
        }
    });
    let Err(error) = result else { return ExitCode::SUCCESS };
    let _ = writeln!(io::stderr(), "{error}");
    ExitCode::FAILURE
}

fn run_action(action: &str, root: &Path, mut input: impl Read, mut output: impl Write) -> io::Result<()> {
    match action {
        "probe" => {
            let (metadata, boot) =
                (fs::metadata(root)?, fs::read_to_string("/proc/sys/kernel/random/boot_id")?);
            write!(output, "{}:{}:{} {}", boot.trim(), metadata.dev(), metadata.ino(), tree::size(root)?)?;
        }
        "export" => export(root, Some(tree::digest(root)?), &mut output)?,
        "export-live" => export(root, None, &mut output)?,
        "send" => transfer::send(root, &mut input, &mut output)?,
        "import" | "receive-new" if is_occupied(root)? => return Err(occupied()),
        "receive" | "receive-new" => {
            stage_with(root, |staging| transfer::receive(staging, &mut input, &mut output))?
        }
        "occupancy" => write!(output, "{}", if is_occupied(root)? { "in use" } else { EMPTY })?,
        "vacancy" => write!(output, "{}", if unpack::is_vacant(root)? { EMPTY } else { "in use" })?,
        "changes" => {
            let since_ms = io::read_to_string(input)?.trim().parse().map_err(io::Error::other)?;
            write!(
                output,
                "{}",
                if tree::has_changed_since(root, since_ms)? { "changed" } else { UNCHANGED }
            )?;
        }
        "seed" => unpack::if_vacant(io::BufReader::new(input), root)?,
        "keep" => keep(root, Path::new(KEPT))?,
        "import" | "replace" => write!(output, "{}", stage(root, input)?.checksum())?,
        "commit" => commit(root)?,
        "discard" => remove(&staging(root))?,
        "abandon" => {
            remove(&staging(root))?;
            write!(output, "{}", if content(root)?.is_empty() { EMPTY } else { "in use" })?;
        }
        _ => return Err(io::Error::other(format!("unknown action {action}"))),
    }
    output.flush()
}

fn export(root: &Path, tree: Option<volume_archive::Digest>, mut output: impl Write) -> io::Result<()> {
    let mut tar = tar(&["--create", "--format=posix", "--sparse", "--warning=no-file-ignored"]);
    if root.is_dir() {
        tar.args(["--anchored", &format!("--exclude=./{STAGING}"), "--directory"]).arg(root).arg(".");
    } else {
        tar.args(["--absolute-names", &format!("--transform=s/.*/{SINGLE_FILE}/")]).arg(root);
    }
    let mut tar = tar.stdout(Stdio::piped()).spawn().map_err(no_tar)?;
    let archive = volume_archive::copy(tar.stdout.take().expect("stdout is piped"), &mut output);
    let status = tar.wait()?;
    // `tar` exits with 1 if files changed while it read them, which is expected in a live backup.
    if !status.success() && (tree.is_some() || status.code() != Some(1)) {
        return Err(io::Error::other(format!("tar failed with {status}")));
    }
    output.write_all(&Trailer { archive: archive?, tree }.to_bytes())
}

fn stage(root: &Path, input: impl Read) -> io::Result<Trailer> {
    stage_with(root, |staging| {
        let file_system = FileSystem::open(staging)?;
        let mut tar = tar(&[
            "--extract",
            "--same-owner",
            "--same-permissions",
            "--ignore-zeros",
            "--warning=no-timestamp",
        ]);
        let mut tar = tar.arg("--directory").arg(staging).stdin(Stdio::piped()).spawn().map_err(no_tar)?;
        let trailer = volume_archive::verify(input, tar.stdin.take().expect("stdin is piped"));
        let (status, trailer) = (tar.wait()?, trailer?);
        if !status.success() {
            return Err(io::Error::other(format!("tar failed with {status}")));
        }
        file_system.sync()?;
        if trailer.tree.is_some() && trailer.tree != Some(tree::digest(&staged(staging)?)?) {
            return Err(io::Error::other("the unpacked files do not match the checksum of the original"));
        }
        Ok(trailer)
    })
}

/// Lets `fill` write the volume's new content into an empty staging directory.
fn stage_with<T>(root: &Path, fill: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    let staging = staging(root);
    remove(&staging)?;
    fs::create_dir(&staging)?;
    let filled = fill(&staging)?;
    if root.exists() && root.is_dir() != staged(&staging)?.is_dir() {
        return Err(io::Error::other("a directory and a single file cannot replace each other"));
    }
    Ok(filled)
}

/// Copies the volume's files into the directory `to`.
fn keep(root: &Path, to: &Path) -> io::Result<()> {
    /// Few enough names for one command line.
    const BATCH: usize = 2_000;
    let (metadata, file_system) = (fs::metadata(root)?, FileSystem::open(to)?);
    for batch in if metadata.is_dir() { content(root)? } else { vec![root.to_owned()] }.chunks(BATCH) {
        let mut copy = Command::new("cp");
        if !copy
            .args(["--archive", "--reflink=auto", "--target-directory"])
            .arg(to)
            .args(batch)
            .status()?
            .success()
        {
            return Err(io::Error::other("the current data could not be kept, so nothing was replaced"));
        }
    }
    if metadata.is_dir() {
        chown(to, Some(metadata.uid()), Some(metadata.gid()))?;
        fs::set_permissions(to, metadata.permissions())?;
    }
    file_system.sync()
}

fn is_occupied(root: &Path) -> io::Result<bool> {
    Ok(root.is_file() || (root.is_dir() && !content(root)?.is_empty()))
}

fn occupied() -> io::Error {
    io::Error::other(
        "the target instance already has other data in the volume's place; remove it there first",
    )
}

fn commit(root: &Path) -> io::Result<()> {
    let staging = staging(root);
    let staged = staged(&staging)?;
    let metadata = fs::metadata(&staged)?;
    let file_system = FileSystem::open(if root.exists() { root } else { &staging })?;
    if !root.exists() {
        fs::rename(&staged, root)?;
    } else if metadata.is_file() {
        fs::copy(&staged, root)?;
    } else {
        // The root is a mount point and cannot be replaced, so replace its entries instead.
        content(root)?.iter().try_for_each(|old| remove(old))?;
        for new in tree::entries(&staged)? {
            fs::rename(&new, root.join(new.file_name().unwrap_or_default()))?;
        }
    }
    remove(&staging)?;
    chown(root, Some(metadata.uid()), Some(metadata.gid()))?;
    fs::set_permissions(root, metadata.permissions())?;
    file_system.sync()
}

fn staging(root: &Path) -> PathBuf {
    if root.is_dir() {
        root.join(STAGING)
    } else {
        root.with_added_extension(STAGING.trim_start_matches('.'))
    }
}

/// Returns the staged file or directory that will replace the volume's root.
fn staged(staging: &Path) -> io::Result<PathBuf> {
    let file = staging.join(SINGLE_FILE);
    let is_single = tree::entries(staging)? == [file.clone()] && fs::symlink_metadata(&file)?.is_file();
    Ok(if is_single { file } else { staging.to_owned() })
}

fn content(root: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(tree::entries(root)?.into_iter().filter(|path| !path.ends_with(STAGING)).collect())
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        _ => fs::remove_file(path),
    }
}

fn tar(arguments: &[&str]) -> Command {
    let mut tar = Command::new("tar");
    tar.args([
        "--file=-",
        "--numeric-owner",
        "--xattrs",
        "--xattrs-include=*",
        "--xattrs-exclude=security.selinux",
    ])
    .args(arguments);
    tar
}

fn no_tar(error: io::Error) -> io::Error {
    io::Error::other(format!("cannot run GNU tar, which the host needs to copy volumes: {error}"))
}

#[cfg(test)]
mod tests;
