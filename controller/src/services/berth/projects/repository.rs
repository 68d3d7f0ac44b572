//! Keeps two Git repositories from sharing a project only because their folders have the same name.
//!
//! This prevents accidents, and is no permission: a caller describes its own repository, and an explicit name always passes.

use std::collections::BTreeSet;

use berth_proto::admin::v1 as pb;
use berth_types::core::error::{ApiError, Exception};
use berth_types::project::Repository;
use berth_types::project::limits::{KEPT_REPOSITORY_ENTRIES, REPOSITORY_ENTRIES, REPOSITORY_PATH_BYTES};

/// How a caller's repository is related to that of the project.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    Same,
    /// It has the same history, and other remotes.
    Fork,
    /// They share no remote, and the history of one is not known.
    Unknown,
    Unrelated,
}

/// Returns the repository that a new release of `project` records, or refuses the request with a `ConflictException`.
pub(super) fn admit(
    project: &str,
    known: Option<&Repository>,
    given: Option<&pb::ProjectRepository>,
) -> Result<Option<Repository>, ApiError> {
    let Some(given) = given else { return Ok(known.cloned()) };
    let caller = parse(given)?;
    let Some(known) = known else {
        // A repository without remotes and commits could not be recognised again.
        let is_recognisable = !caller.remotes.is_empty() || !caller.root_commits.is_empty();
        return Ok(is_recognisable.then_some(caller));
    };
    let relation = relation(known, &caller);
    if given.name_is_from_folder && (relation != Relation::Same || known.folder != caller.folder) {
        return Err(refusal(project, known, relation));
    }
    if relation == Relation::Unrelated {
        return Ok(Some(caller));
    }
    Ok(Some(Repository {
        remotes: merged(caller.remotes, &known.remotes),
        root_commits: merged(caller.root_commits, &known.root_commits),
        folder: caller.folder,
    }))
}

/// The errors quote nothing, because a wrong remote may have a password.
fn parse(given: &pb::ProjectRepository) -> Result<Repository, ApiError> {
    if given.remotes.len() > REPOSITORY_ENTRIES || !given.remotes.iter().all(|remote| is_remote(remote)) {
        return Err(ApiError::invalid(format!(
            "A repository may have up to {REPOSITORY_ENTRIES} remotes, each as HOST/PATH in up to {REPOSITORY_PATH_BYTES} bytes, without a scheme or credentials."
        )));
    }
    if given.root_commits.len() > REPOSITORY_ENTRIES || !given.root_commits.iter().all(|id| is_commit_id(id))
    {
        return Err(ApiError::invalid(format!(
            "A repository may have up to {REPOSITORY_ENTRIES} root commits, each of 40 to 64 hexadecimal digits."
        )));
    }
    if !is_path(&given.folder) {
        return Err(ApiError::invalid(format!(
            "The folder in a repository may have up to {REPOSITORY_PATH_BYTES} bytes, without control characters."
        )));
    }
    Ok(Repository {
        remotes: given.remotes.iter().cloned().collect(),
        root_commits: given.root_commits.iter().map(|id| id.to_ascii_lowercase()).collect(),
        folder: given.folder.clone(),
    })
}

fn is_remote(text: &str) -> bool {
    let (host, path) = text.split_once('/').unwrap_or((text, ""));
    !text.is_empty() && is_path(text) && !host.contains('@') && !path.starts_with('/')
}

fn is_commit_id(text: &str) -> bool {
    (40..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_path(text: &str) -> bool {
    text.len() <= REPOSITORY_PATH_BYTES && !text.contains(char::is_control)
}

fn relation(known: &Repository, caller: &Repository) -> Relation {
    if !known.remotes.is_disjoint(&caller.remotes) {
        return Relation::Same;
    }
    if known.root_commits.is_empty() || caller.root_commits.is_empty() {
        return Relation::Unknown;
    }
    if known.root_commits.is_disjoint(&caller.root_commits) {
        return Relation::Unrelated;
    }
    if known.remotes.is_empty() || caller.remotes.is_empty() { Relation::Same } else { Relation::Fork }
}

fn refusal(project: &str, known: &Repository, relation: Relation) -> ApiError {
    // The message travels in headers, whose size is limited.
    let origin = match known.remotes.first() {
        Some(remote) => format!("{remote:.200}"),
        None => "a repository without remotes".to_owned(),
    };
    let problem = match relation {
        Relation::Same if known.folder.is_empty() => {
            "was deployed from the top folder of this repository, and not from this folder".to_owned()
        }
        Relation::Same => {
            format!("was deployed from another folder of this repository, {:.200}", known.folder)
        }
        Relation::Fork => {
            format!("was deployed from {origin}, and this repository is a fork or a mirror of it")
        }
        Relation::Unknown => format!(
            "was deployed from {origin}. Berth cannot tell whether this is the same repository, because they share no remote, \
             and one is a shallow clone or has no commits"
        ),
        Relation::Unrelated => format!("belongs to another repository ({origin})"),
    };
    ApiError::new(
        Exception::Conflict,
        format!(
            "Project {project} {problem}. These files have that name only from their folder. To change that project on \
             purpose, use `-p {project}`. For a project of their own, choose another name with `-p` or with `name:` in the file."
        ),
    )
}

fn merged(mut given: BTreeSet<String>, known: &BTreeSet<String>) -> BTreeSet<String> {
    for entry in known {
        if given.len() < KEPT_REPOSITORY_ENTRIES {
            given.insert(entry.clone());
        }
    }
    given
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads `REMOTES | ROOT COMMITS | FOLDER`, in which one digit stands for a commit.
    fn message(text: &str) -> pb::ProjectRepository {
        let parts: Vec<&str> = text.split('|').map(str::trim).collect();
        pb::ProjectRepository {
            remotes: parts[0].split_whitespace().map(str::to_owned).collect(),
            root_commits: parts[1].split_whitespace().map(|digit| digit.repeat(40)).collect(),
            folder: parts[2].to_owned(),
            name_is_from_folder: false,
        }
    }

    fn record(text: &str) -> Repository {
        parse(&message(text)).unwrap()
    }

    #[test]
    fn a_name_from_a_folder_needs_the_same_repository_and_an_explicit_one_does_not() {
        let table = "
            known            ; given                 ; refusal, without -p ; recorded
            h/shop | 1 | app ; h/shop | 1 | app      ;                     ; h/shop | 1 | app
            h/shop | 1 | app ; h/shop |   | app      ;                     ; h/shop | 1 | app
            h/shop |   | app ; h/shop | 1 | app      ;                     ; h/shop | 1 | app
            h/shop | 1 | app ; h/shop | 2 | app      ;                     ; h/shop | 1 2 | app
            h/shop | 1 | app ; h/my h/shop | 1 | app ;                     ; h/my h/shop | 1 | app
            h/shop | 1 | app ;        | 1 | app      ;                     ; h/shop | 1 | app
                   | 1 | app ; h/shop | 1 | app      ;                     ; h/shop | 1 | app
            h/shop | 1 | app ; h/blog | 2 | app      ; another repository  ; h/blog | 2 | app
                   | 1 | app ;        | 2 | app      ; another repository  ;        | 2 | app
            h/shop | 1 | app ; h/shop | 1 | old/app  ; another folder      ; h/shop | 1 | old/app
            h/shop | 1 |     ; h/shop | 1 | app      ; the top folder      ; h/shop | 1 | app
            h/shop | 1 | app ; h/my   | 1 | app      ; a fork or a mirror  ; h/my h/shop | 1 | app
            h/shop | 1 | app ; h/my   |   | app      ; a shallow clone     ; h/my h/shop | 1 | app
            h/shop |   | app ; h/my   | 1 | app      ; a shallow clone     ; h/my h/shop | 1 | app
            h/shop | 1 | app ;        |   | app      ; has no commits      ; h/shop | 1 | app";
        for row in table.lines().skip(2) {
            let cells: Vec<&str> = row.split(';').map(str::trim).collect();
            let [known, given, reason, recorded] = cells[..] else { panic!("{row}") };
            let known = record(known);
            let recorded = Some(record(recorded));
            assert_eq!(admit("app", Some(&known), Some(&message(given))).unwrap(), recorded, "{row}");

            let from_folder = pb::ProjectRepository { name_is_from_folder: true, ..message(given) };
            let result = admit("app", Some(&known), Some(&from_folder));
            if reason.is_empty() {
                assert_eq!(result.unwrap(), recorded, "{row}");
            } else {
                let error = result.unwrap_err();
                assert_eq!(error.exception.name(), "ConflictException", "{row}");
                assert!(error.message.contains(reason) && error.message.contains("`-p app`"), "{error:?}");
            }
        }
    }

    #[test]
    fn the_first_repository_that_can_be_recognised_is_recorded_and_stays() {
        let shop = record("h/shop | 1 | app");
        assert_eq!(admit("app", None, None).unwrap(), None);
        assert_eq!(admit("app", None, Some(&message(" | | app"))).unwrap(), None);
        assert_eq!(admit("app", None, Some(&message("h/shop | 1 | app"))).unwrap().as_ref(), Some(&shop));
        assert_eq!(admit("app", Some(&shop), None).unwrap().as_ref(), Some(&shop));
    }

    #[test]
    fn the_record_is_bounded_and_has_the_newest_fork() {
        let mut known = record("h/shop | 1 | app");
        for number in 0..40 {
            let fork = message(&format!("z/{number} | 1 | app"));
            known = admit("app", Some(&known), Some(&fork)).unwrap().unwrap();
            assert!(known.remotes.contains(&fork.remotes[0]));
        }
        assert_eq!(known.remotes.len(), KEPT_REPOSITORY_ENTRIES);
    }

    #[test]
    fn invalid_input_is_rejected_without_being_quoted() {
        for given in [
            "https://ci:secret@h/shop | 1 | app".to_owned(),
            "ci:secret@h/shop | 1 | app".to_owned(),
            format!("{} | 1 | app", "h/shop ".repeat(REPOSITORY_ENTRIES + 1)),
            format!("h/{} | 1 | app", "a".repeat(REPOSITORY_PATH_BYTES)),
            format!("h/shop | {} | app", "1 ".repeat(REPOSITORY_ENTRIES + 1)),
            "h/shop | x | app".to_owned(),
            "h/shop | 1 | a\u{1b}pp".to_owned(),
        ] {
            let error = admit("app", None, Some(&message(&given))).unwrap_err();
            assert_eq!(error.exception.name(), "InvalidParameterException", "{given}");
            assert!(!error.message.contains("secret"));
        }
    }
}
