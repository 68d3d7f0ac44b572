//! Shortens the notes of an apply, so that repeated ones do not hide the others.

/// The number of names that an abridged list shows.
const NAMES_SHOWN: usize = 8;

/// Merges the notes of the form `service NAME: TEXT` that have the same text.
pub(super) fn merge(notes: &[String]) -> Vec<String> {
    let mut merged: Vec<(Vec<&str>, &str)> = Vec::new();
    for note in notes {
        let parts = note.strip_prefix("service ").and_then(|rest| rest.split_once(": "));
        let Some((name, text)) = parts.filter(|(name, _)| !name.contains(' ')) else {
            merged.push((Vec::new(), note.as_str()));
            continue;
        };
        match merged.iter_mut().find(|(_, known)| *known == text) {
            Some((names, _)) => names.push(name),
            None => merged.push((vec![name], text)),
        }
    }
    let lines = merged.into_iter().map(|(names, text)| match names[..] {
        [] => text.to_owned(),
        [name] => format!("service {name}: {text}"),
        _ => format!("services {}: {text}", names.join(", ")),
    });
    lines.collect()
}

/// Joins the first few names, and counts the rest.
pub(super) fn abridged(names: &[&str]) -> String {
    match names.split_at_checked(NAMES_SHOWN) {
        Some((shown, rest)) if !rest.is_empty() => format!("{} and {} more", shown.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_that_services_share_appears_once() {
        let notes = ["service a: x", "project p: x", "service b: y", "service c: x"].map(str::to_owned);
        assert_eq!(merge(&notes), ["services a, c: x", "project p: x", "service b: y"]);
        assert!(abridged(&["a"; 400]).ends_with("a and 392 more"));
    }
}
