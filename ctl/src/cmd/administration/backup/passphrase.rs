//! `berth backup set-passphrase`, and the file with a generated passphrase.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use berth_proto::backup::v1::SetBackupPassphraseRequest;
use clap::Args;

use crate::context::{Context, Session};
use crate::failure::{Failure, OrUsage as _};
use crate::progress::Progress;
use crate::{input, inventory};

const AGAIN: &str = "keep both passphrases until this command has succeeded";

#[derive(Debug, Args)]
#[command(after_help = "\
Afterwards the new passphrase opens all backups in the store, and the old one opens none. If the command is
interrupted, run it again.")]
pub(crate) struct SetPassphrase {
    /// File with the new passphrase, or - for standard input [default: generate one]
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<String>,
}

impl SetPassphrase {
    pub(super) async fn run(&self, context: &Context, session: &Session) -> Result<(), Failure> {
        let stored = path(context)?;
        let file =
            self.passphrase_file.clone().map_or_else(|| generate(&stored.with_added_extension("new")), Ok)?;
        let passphrase = trimmed(&input::read_text(&file)?);
        let mut progress = Progress::start(&context.output, &format!("setting the passphrase in {file}"));
        let mut request = SetBackupPassphraseRequest { passphrase, next_token: String::new() };
        let mut errors = Vec::new();
        loop {
            let page = session.client.call(request.clone()).await;
            let page = page.map_err(|it| if it.hint.is_some() { it } else { it.hint(AGAIN) })?;
            errors.extend(Some(page.error).filter(|error| !error.is_empty()));
            if page.next_token.is_empty() {
                break;
            }
            progress.update(&format!("setting the passphrase: {}", page.next_token));
            request.next_token = page.next_token;
        }
        progress.clear();
        // The file with the old passphrase is kept under another name, because an earlier store may still need it.
        if fs::read_to_string(&stored).is_ok_and(|old| trimmed(&old) != request.passphrase) {
            rename(&stored, &stored.with_added_extension(format!("until-{}", context.now_unix_ms())))?;
        }
        if self.passphrase_file.is_none() {
            rename(Path::new(&file), &stored)?;
            context.output.note(&format!("The new passphrase is in {}.", stored.display()));
        }
        context.output.note("The passphrase is changed. Copy it to a safe place: a rebuild needs it.");
        if errors.is_empty() {
            return Ok(());
        }
        Err(Failure::rejected(format!(
            "these repositories may still have the old one:\n{}",
            errors.join("\n")
        ))
        .hint(AGAIN))
    }
}

/// Returns the path of the profile's generated passphrase. It is not among the profile's keys, because
/// `berth uninstall --delete-data` deletes those.
pub(crate) fn path(context: &Context) -> Result<PathBuf, Failure> {
    let keys = inventory::directory(context)?;
    Ok(context.home.join("backup-passphrases").join(keys.file_name().unwrap_or_default()))
}

/// Writes a random passphrase unless the file exists, and returns its path. It is on the disk before it is used.
pub(super) fn generate(path: &Path) -> Result<String, Failure> {
    if let Some(directory) = path.parent().filter(|_| !path.exists()) {
        let write = || {
            fs::create_dir_all(directory)?;
            let mut file = fs::File::options().write(true).create_new(true).mode(0o600).open(path)?;
            writeln!(file, "{:032x}", rand::random::<u128>())?;
            file.sync_all()?;
            fs::File::open(directory)?.sync_all()
        };
        write().or_usage(|| format!("writing {}", path.display()))?;
    }
    Ok(path.display().to_string())
}

/// Trims as restic trims a password file.
pub(super) fn trimmed(text: &str) -> String {
    text.trim_start_matches('\u{feff}').trim().to_owned()
}

fn rename(from: &Path, to: &Path) -> Result<(), Failure> {
    fs::rename(from, to).or_usage(|| format!("renaming {}", from.display()))
}
