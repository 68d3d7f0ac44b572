//! Checks that links, help texts and cures lead to pages and headings that exist, and that a test runs each page's first
//! command.

use std::path::Path;

use super::assert_clean;
use super::documents::documents;
use super::files::{all, root};

/// These name pages of an earlier commit, or pages that are made up.
const OTHER_PAGES: [&str; 2] = ["tests/upgrade/guide.sh", "tests/subjects_test.py"];

#[test]
fn every_relative_link_points_to_an_existing_file_and_heading() {
    let mut objections = Vec::new();
    for document in documents() {
        let own = root().join(&document.path);
        let links = document.text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://") && !link.starts_with("mailto:")) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { own.clone() } else { own.with_file_name(file) };
            if !leads_to(&target, heading) {
                objections.push(format!("{}: {link}", document.path));
            }
        }
    }
    assert_clean("a broken link", &objections);
}

#[test]
fn every_page_that_a_message_or_a_comment_names_exists() {
    let mut objections = Vec::new();
    for file in all().into_iter().filter(|file| !OTHER_PAGES.contains(&file.path.as_str())) {
        for (start, _) in file.text.match_indices("docs/") {
            let (before, rest) = file.text.split_at(start);
            let mut words = rest.split(|it: char| !it.is_ascii_alphanumeric() && !"/-.".contains(it));
            let page = words.next().unwrap_or_default().trim_end_matches('.');
            let quoted = before.strip_suffix("\" in ").and_then(|text| text.rsplit('"').next());
            let is_page = Path::new(page).extension().is_some_and(|end| end == "md");
            if is_page && !leads_to(&root().join(page), &anchor(quoted.unwrap_or_default())) {
                objections.push(format!("{}: {page} {}", file.path, quoted.unwrap_or_default()));
            }
        }
    }
    assert_clean("a page or a heading that does not exist", &objections);
}

#[test]
fn every_page_is_in_the_index_and_opens_with_a_command_that_a_test_runs() {
    let index = std::fs::read_to_string(root().join("docs/README.md")).unwrap();
    let mut objections = Vec::new();
    for document in documents() {
        let page =
            document.path.strip_prefix("docs/").filter(|it| it.contains('/') && !it.starts_with("design/"));
        let Some(page) = page else { continue };
        if !index.contains(&format!("({page})")) {
            objections.push(format!("{page} is not in docs/README.md"));
        }
        let opening = document.text.split_once("```").map(|(text, _)| text).unwrap_or_default();
        let marker = opening.lines().last().unwrap_or_default();
        let test = marker.strip_prefix("<!-- run by: ").and_then(|rest| rest.strip_suffix(" -->"));
        let is_marked =
            ["<!-- tested: ", "<!-- recorded: ", "<!-- file: "].iter().any(|it| marker.starts_with(it));
        let is_run = is_marked || test.is_some_and(|it| root().join(it).is_file());
        if !is_run && !page.starts_with("reference/") {
            objections.push(format!(
                "{page} has no `tested`, `recorded` or `run by` comment before its first command"
            ));
        }
    }
    assert_clean("tools/README.md says how pages are tested", &objections);
}

fn leads_to(file: &Path, heading: &str) -> bool {
    if heading.is_empty() || file.extension().is_none_or(|end| end != "md") {
        return file.exists();
    }
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let prose = text.split("\n```").step_by(2).flat_map(str::lines);
    prose
        .filter_map(|line| line.strip_prefix('#'))
        .any(|it| anchor(it.trim_start_matches('#').trim()) == heading)
}

/// Returns the anchor that GitHub gives to a heading.
fn anchor(heading: &str) -> String {
    heading
        .to_lowercase()
        .replace(|it: char| !it.is_alphanumeric() && !" -_".contains(it), "")
        .replace(' ', "-")
}

#[test]
fn headings_are_found_by_their_anchor() {
    assert_eq!(anchor("`berth up`, and Compose's files"), "berth-up-and-composes-files");
    let page = root().join("ARCHITECTURE.md");
    assert!(leads_to(&page, "code-map") && !leads_to(&page, "map"));
}
