//! Reads from Git which commit and which repository a project's files come from. Files outside a repository, or a machine
//! without Git, are no error.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use berth_proto::admin::v1 as pb;

use crate::context::Session;
use crate::failure::Failure;

mod remote;

/// The exception with which the controllers refuse the project of another repository.
const REFUSED: &str = "ConflictException";
/// The remotes, and the root commits, of a request. Source: `ProjectRepository`.
const ENTRIES: usize = 8;
/// The controllers accept a remote or a folder of 1,024 bytes, and a character has up to four.
const PATH_CHARACTERS: usize = 256;
/// Source: `ReleaseOptions.commit_subject`.
const SUBJECT_CHARACTERS: usize = 200;
/// How long Git may take for an answer that is needed.
const GIT_TIME: Duration = Duration::from_secs(10);
/// Finding the root commits walks the whole history. It gets less time if a remote identifies the repository anyway.
const OPTIONAL_WALK_TIME: Duration = Duration::from_secs(1);

/// What gave a project its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Naming {
    /// A flag, a variable or the file.
    Explicit,
    Folder,
}

#[derive(Debug, Default)]
pub(super) struct Commit {
    pub id: String,
    pub subject: String,
}

/// Fails if the files in `dir`, which have their project's name from that folder, are not those of `project`.
pub async fn check_folder(session: &Session, project: &str, dir: &Path) -> Result<(), Failure> {
    let repository = Box::pin(find(dir, Naming::Folder)).await;
    check(session, project, repository.as_ref()).await
}

/// Fails only if the controllers refuse `project` to this repository. Any other error is left for the command's own calls
/// to find, because they may need other permissions.
pub(super) async fn check(
    session: &Session,
    project: &str,
    repository: Option<&pb::ProjectRepository>,
) -> Result<(), Failure> {
    let Some(repository) = repository.filter(|repository| repository.name_is_from_folder) else {
        return Ok(());
    };

    let request = pb::DeployProjectRequest {
        cluster: session.cluster.clone(),
        project: project.to_owned(),
        content: Some(pb::ProjectContent::default()),
        options: Some(pb::ReleaseOptions { repository: Some(repository.clone()), ..Default::default() }),
        plan_only: true,
        ..Default::default()
    };
    match Box::pin(session.client.call(request)).await {
        Err(failure) if failure.is(REFUSED) => Err(failure),
        _ => Ok(()),
    }
}

/// Returns the commit that is checked out in `dir`.
pub(super) fn head(dir: &Path) -> Option<Commit> {
    let arguments = ["rev-list", "--max-count=1", "--format=%s", "--encoding=UTF-8", "HEAD", "--"];
    let output = git(dir, &arguments).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let mut lines = text.lines();
    let id = lines.next()?.strip_prefix("commit ").filter(|id| is_commit_id(id))?;
    let subject = printable(lines.next().unwrap_or_default(), SUBJECT_CHARACTERS);
    Some(Commit { id: id.to_owned(), subject })
}

/// Describes the repository that `dir` is in.
pub(super) async fn find(dir: &Path, naming: Naming) -> Option<pb::ProjectRepository> {
    let place = ask(dir, &["rev-parse", "--is-shallow-repository", "--show-prefix"], GIT_TIME).await?;
    let (is_shallow, folder) = place.split_once('\n')?;
    let remotes = remotes(&ask(dir, &["remote", "--verbose"], GIT_TIME).await?);

    // The oldest commit of a shallow clone only looks like a root.
    let root_commits = if is_shallow == "true" {
        Vec::new()
    } else {
        root_commits(dir, if remotes.is_empty() { GIT_TIME } else { OPTIONAL_WALK_TIME }).await
    };
    Some(pb::ProjectRepository {
        remotes,
        root_commits,
        folder: printable(folder.trim_end_matches(['\n', '/']), PATH_CHARACTERS),
        name_is_from_folder: naming == Naming::Folder,
    })
}

/// Parses the lines of `git remote --verbose`, which are `NAME<tab>URL (fetch)`.
fn remotes(listing: &str) -> Vec<String> {
    let mut remotes = Vec::new();
    for line in listing.lines() {
        let Some((name, rest)) = line.split_once('\t') else { continue };
        let Some((url, _)) = rest.rsplit_once(" (fetch)") else { continue };
        let Some(remote) = remote::normalise(url) else { continue };
        // Other clones most likely share `origin`, so the limit must not drop it.
        let position = if name == "origin" { 0 } else { remotes.len() };
        remotes.insert(position, printable(&remote, PATH_CHARACTERS));
    }

    let mut seen = BTreeSet::new();
    remotes.retain(|remote| seen.insert(remote.clone()));
    remotes.truncate(ENTRIES);
    remotes
}

/// Returns the oldest commits without parents, because a later merge can add others.
async fn root_commits(dir: &Path, limit: Duration) -> Vec<String> {
    let listing = ask(dir, &["rev-list", "--max-parents=0", "HEAD", "--"], limit).await.unwrap_or_default();
    listing.lines().rev().filter(|id| is_commit_id(id)).take(ENTRIES).map(str::to_owned).collect()
}

/// Returns what Git prints, if it succeeds in time.
async fn ask(dir: &Path, arguments: &[&str], limit: Duration) -> Option<String> {
    let mut command = tokio::process::Command::from(git(dir, arguments));
    command.kill_on_drop(true);
    let output = tokio::time::timeout(limit, command.output()).await.ok()?.ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

fn git(dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new("git");
    command.arg("-C").arg(dir).args(arguments).stdin(Stdio::null());
    command
}

fn is_commit_id(text: &str) -> bool {
    (40..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Cuts a text to `limit` characters, and replaces its control characters.
fn printable(text: &str, limit: usize) -> String {
    text.chars().take(limit).map(|letter| if letter.is_control() { ' ' } else { letter }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(dir: &Path, arguments: &[&str]) {
        let mut command = git(dir, &["-c", "user.name=n", "-c", "user.email=n@example.test"]);
        let output = command.args(arguments).env("GIT_CONFIG_GLOBAL", "/dev/null").output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    #[tokio::test]
    async fn a_clone_has_the_root_commit_unless_it_is_shallow() {
        let home = tempfile::tempdir().unwrap();
        let shop = home.path().join("shop");
        let folder = shop.join("deploy/docker");
        std::fs::create_dir_all(&folder).unwrap();
        run(&shop, &["init"]);
        assert!(head(&folder).is_none());

        run(&shop, &["commit", "--allow-empty", "--message", "Begin"]);
        let root = head(&folder).unwrap().id;
        run(&shop, &["commit", "--allow-empty", "--message", "Add a\u{1b}cart\n\nIt was missing."]);
        assert_eq!(head(&folder).unwrap().subject, "Add a cart");
        let expected = pb::ProjectRepository {
            remotes: Vec::new(),
            root_commits: vec![root],
            folder: "deploy/docker".to_owned(),
            name_is_from_folder: true,
        };
        assert_eq!(find(&folder, Naming::Folder).await, Some(expected));

        run(home.path(), &["clone", "--depth=1", &format!("file://{}", shop.display()), "shallow"]);
        let expected =
            pb::ProjectRepository { remotes: vec![shop.display().to_string()], ..Default::default() };
        assert_eq!(find(&home.path().join("shallow"), Naming::Explicit).await, Some(expected));
    }

    #[test]
    fn origin_is_kept_among_too_many_remotes() {
        let mut listing = String::new();
        for number in 0..20 {
            listing += &format!("fork{number}\thttps://example.test/{number}/shop (fetch)\n");
        }
        listing += "origin\tgit@example.test:shop.git (fetch) [blob:none]\n";
        listing += "origin\tgit@example.test:elsewhere.git (push)\n";
        let found = remotes(&listing);
        assert_eq!(found.len(), ENTRIES);
        assert_eq!(found[..2], ["example.test/shop", "example.test/0/shop"]);
    }
}
