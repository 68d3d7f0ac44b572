//! Finds local edits in data folders. Such a folder seeds its volume only once, so an edit never reaches the service.

use std::io::Read as _;

use super::archive;
use super::manifest::{Manifest, Seed};
use crate::context::Session;
use crate::failure::Failure;

/// Fails if text was edited, because that is configuration or code. Other differences may come from running the project
/// locally, so they only give a note.
pub(super) fn check(session: &Session, desired: &mut Manifest) -> Result<(), Failure> {
    // Only Linux has this file. Any other machine is no host, and needs no name.
    let own_name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let is_this_machine = |host: &String| session.client.is_local() || host == own_name.trim();
    let deployed: Vec<&str> = desired
        .definitions
        .iter()
        .flat_map(|definition| &definition.container_definitions)
        .flat_map(|container| &container.docker_options)
        .flat_map(|options| &options.archives)
        .map(|archive| archive.secret_id())
        .collect();
    for Seed { tree, volume, secret_id, host_with_path } in &desired.seeds {
        // Skips a seed that is not deployed, and a folder that is the volume itself, whose files change whenever its
        // service writes.
        if !deployed.contains(&secret_id.as_str()) || host_with_path.as_ref().is_some_and(is_this_machine) {
            continue;
        }
        let Ok((bytes, digest)) = tree.pack() else { continue };
        if archive::secret_name(session, &desired.name, tree, digest.as_ref()) == *secret_id {
            continue;
        }

        let problem = format!(
            "{} has changed since it seeded volume {volume}, and its changes are not deployed",
            tree.shown
        );
        let advice = format!(
            "to deploy its files, mount it with `:ro` or `x-berth: {{kind: files}}`, and add `--replace-volume {volume}`. If it \
             holds data, give the mount `x-berth: {{kind: data}}`"
        );
        if is_text(&bytes) {
            return Err(Failure::rejected(problem).hint(advice));
        }
        desired.unsent.push(format!("{problem}: {advice}."));
    }
    Ok(())
}

/// Returns whether a tar archive has content, and only text.
fn is_text(archive: &[u8]) -> bool {
    let mut content = String::new();
    let read = tar::Archive::new(archive)
        .entries()
        .and_then(|mut entries| entries.try_for_each(|entry| entry?.read_to_string(&mut content).map(drop)));
    read.is_ok() && !content.is_empty() && !content.contains('\0')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deploy::tarball::Tree;

    #[test]
    fn only_a_folder_of_text_counts_as_edited_by_hand() {
        for (content, expected) in
            [(&b"port 1883\n"[..], true), (b"SQLite format 3\0", false), (b"\xff", false), (b"", false)]
        {
            let dir = tempfile::tempdir().unwrap();
            std::fs::write(dir.path().join("file"), content).unwrap();
            let tree = Tree { path: dir.path().into(), project_dir: dir.path().into(), ..Tree::default() };
            assert_eq!(is_text(&tree.pack().unwrap().0), expected, "{content:?}");
        }
    }
}
