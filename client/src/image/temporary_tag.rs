//! Tags that an image has only while it is exported. Each says when it was made, so that a later build can remove those
//! of an interrupted one without disturbing one that still runs.

use std::time::Duration;

use berth_process::clock::Clock;
use berth_process::entropy::Entropy;

use super::docker;
use super::limits::TEMPORARY_TAG_LIFETIME;

const PREFIX: &str = "temporary-";

/// Returns a unique reference to an image in `repository`.
pub(super) fn new(repository: &str) -> String {
    format!("{repository}:{PREFIX}{}-{:032x}", Clock::system().unix_ms(), Entropy::system().u128())
}

/// Returns the temporary tags in two repositories that no run can still need. The names may contain `*`.
pub(super) async fn abandoned(repositories: [&str; 2]) -> Vec<String> {
    let [first, second] = repositories.map(|repository| format!("--filter=reference={repository}"));
    let arguments = ["image", "ls", "--format={{.Repository}}:{{.Tag}}", &first, &second];
    let listed = docker::query("docker image ls", &arguments).await.unwrap_or_default();

    let now_ms = Clock::system().unix_ms();
    listed.lines().filter(|reference| is_abandoned(reference, now_ms)).map(str::to_owned).collect()
}

fn is_abandoned(reference: &str, now_ms: i64) -> bool {
    let age_ms = made_at_ms(reference).and_then(|made_ms| u64::try_from(now_ms.checked_sub(made_ms)?).ok());
    age_ms.is_some_and(|age_ms| Duration::from_millis(age_ms) > TEMPORARY_TAG_LIFETIME)
}

fn made_at_ms(reference: &str) -> Option<i64> {
    let (_, tag) = reference.rsplit_once(':')?;
    let (made_ms, _) = tag.strip_prefix(PREFIX)?.split_once('-')?;
    made_ms.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_old_temporary_tag_is_abandoned() {
        let reference = new("127.0.0.1:5000/berth-export");
        let now_ms = Clock::system().unix_ms();
        let later_ms = now_ms + TEMPORARY_TAG_LIFETIME.as_millis() as i64 + 1;

        assert!(!is_abandoned(&reference, now_ms));
        assert!(is_abandoned(&reference, later_ms));
        assert!(!is_abandoned("berth-build/default/web:amd64", later_ms));
    }
}
