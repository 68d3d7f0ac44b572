//! Downloads packages of this program's own release. `install.sh` does the work, so there is one check of signatures.

use berth_process::version;
use tempfile::TempDir;
use tokio::process::Command;

use super::package::{self, Package};
use crate::context::Context;
use crate::failure::{Failure, OrUsage as _};
use crate::progress::Progress;
use crate::ssh::printable;

const SCRIPT: &str = include_str!("../../../../../deploy/install.sh");
/// Stands for the version in an address, as those of GitHub Releases need.
const PLACEHOLDER: &str = "{version}";

pub(super) struct Release {
    url: String,
    key: String,
    downloads: TempDir,
}

// === impl Release ===

impl Release {
    /// Returns `None` if neither the build nor the environment names an address.
    pub(super) fn own() -> Result<Option<Self>, Failure> {
        let setting = |name: &str, built_in: Option<&str>| {
            std::env::var(name).into_iter().chain(built_in.map(str::to_owned)).find(|value| !value.is_empty())
        };
        let Some(url) = setting("BERTH_RELEASE_URL", option_env!("BERTH_RELEASE_URL")) else {
            return Ok(None);
        };
        let key = setting("BERTH_RELEASE_KEY", option_env!("BERTH_RELEASE_KEY")).ok_or_else(|| {
            Failure::usage("this `berth` has no public key with which to verify a release")
                .hint("set BERTH_RELEASE_KEY as well as BERTH_RELEASE_URL, or use --package")
        })?;
        let downloads = TempDir::new().or_usage(|| "creating a temporary directory".to_owned())?;
        Ok(Some(Self { url, key, downloads }))
    }

    /// Downloads and verifies one file. The package is valid for as long as this value exists.
    pub(super) async fn fetch(&self, context: &Context, file: &str) -> Result<Option<Package>, Failure> {
        let origin = format!("{}/{file}", folder(&self.url, version::NUMBER));
        let progress = Progress::start(&context.output, &format!("downloading {file}"));
        let mut command = Command::new("sh");
        command.args(["-c", SCRIPT, "install.sh", "fetch", file]).arg(self.downloads.path());
        command.env("BERTH_VERSION", version::NUMBER);
        command.env("BERTH_RELEASE_URL", &self.url).env("BERTH_RELEASE_KEY", &self.key);
        let output = command.output().await.or_usage(|| "running sh".to_owned())?;
        if !output.status.success() {
            return Err(Failure::rejected(format!("downloading {origin}:\n{}", printable(&output.stderr)))
                .hint(
                    "nothing was installed. Try again, set BERTH_RELEASE_URL to a mirror, or use --package",
                ));
        }
        progress.done(&format!("verified the signature of {file}"));
        Ok(package::file(&self.downloads.path().join(file), origin))
    }
}

/// Returns the address from which `install.sh` downloads the files of a version, for messages.
fn folder(url: &str, number: &str) -> String {
    let url = url.trim_end_matches('/');
    let folder =
        if url.contains(PLACEHOLDER) { url.replace(PLACEHOLDER, number) } else { format!("{url}/{number}") };
    without_password(&folder)
}

/// The address of a mirror can contain its credentials.
fn without_password(url: &str) -> String {
    let Ok(uri) = url.parse::<tonic::transport::Uri>() else { return url.to_owned() };
    let user = uri.authority().and_then(|authority| authority.as_str().rsplit_once('@'));
    user.map_or_else(|| url.to_owned(), |(user, _)| url.replacen(&format!("{user}@"), "", 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_credentials_of_a_mirror_are_not_shown() {
        assert_eq!(without_password("https://me:secret@example.com/a@b"), "https://example.com/a@b");
        assert_eq!(without_password("https://example.com/a@b"), "https://example.com/a@b");
    }

    #[test]
    fn the_version_replaces_its_placeholder_or_is_appended() {
        for (url, expected) in [
            ("https://example.com/releases/", "https://example.com/releases/1.2.3"),
            ("https://example.com/download/v{version}", "https://example.com/download/v1.2.3"),
            ("https://me:secret@example.com/{version}/files/", "https://example.com/1.2.3/files"),
        ] {
            assert_eq!(folder(url, "1.2.3"), expected);
        }
    }
}
