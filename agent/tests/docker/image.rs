//! Builds the test image, which contains only a static busybox.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

/// The image that all test containers run.
pub(crate) const IMAGE: &str = "berth-test/busybox:1";

static READY: OnceLock<Option<String>> = OnceLock::new();

/// Prints and records that a test is skipped. Panics in CI.
pub(crate) fn skip(test: &str, needed: &str) {
    let line = format!("skipped: {test} needs {needed}");
    assert!(std::env::var("CI").as_deref() != Ok("true"), "under CI nothing may be {line}");
    let _ = writeln!(std::io::stderr(), "{line}");
    // Append to the run's list of skipped tests, which `make test` summarises at the end.
    if let Some(list) = std::env::var_os("BERTH_SKIP_LIST") {
        let file = OpenOptions::new().create(true).append(true).open(list);
        let _ = file.and_then(|mut file| writeln!(file, "{line}"));
    }
}

/// Returns the address of a Docker daemon that has [`IMAGE`]. Without Docker, prints and records that the test is
/// skipped, and returns `None`.
///
/// # Panics
/// If Docker is unavailable in CI, where no test may be skipped.
pub(crate) fn docker(test: &str) -> Option<String> {
    let ready = READY.get_or_init(|| {
        let host = std::env::var("BERTH_TEST_DOCKER_HOST")
            .unwrap_or_else(|_| "unix:///var/run/docker.sock".to_owned());
        let responses = run(&host, &["version"]).is_some();
        (responses && make_image(&host)).then_some(host)
    });
    if ready.is_none() {
        skip(test, "a container engine, and busybox (`make setup`)");
    }
    ready.clone()
}

/// Runs the Docker CLI, and returns its output if it succeeds.
pub(crate) fn run(host: &str, args: &[&str]) -> Option<String> {
    let output = Command::new("docker").args(["-H", host]).args(args).stderr(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Returns the path of a statically linked busybox, because the test image has no libraries.
fn busybox() -> Option<PathBuf> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tools/fetch.sh");
    let output = Command::new(script).args(["busybox-static", "busybox"]).output().ok()?;
    let path = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    output.status.success().then(|| PathBuf::from(path))
}

pub(crate) fn make_image(host: &str) -> bool {
    if run(host, &["image", "inspect", IMAGE]).is_some() {
        return true;
    }
    let dir = tempfile::tempdir().expect("a temporary directory can be created");
    let bin = dir.path().join("bin");
    std::fs::create_dir_all(&bin).expect("the temporary directory is writable");
    std::fs::create_dir_all(dir.path().join("tmp")).expect("the temporary directory is writable");
    let Some(busybox) = busybox() else { return false };
    std::fs::copy(busybox, bin.join("busybox")).expect("the busybox binary exists");
    for applet in
        ["sh", "sleep", "echo", "env", "id", "pwd", "httpd", "tail", "test", "true", "false", "wget", "cat"]
    {
        std::os::unix::fs::symlink("busybox", bin.join(applet)).expect("the symlink can be created");
    }
    let tar = dir.path().join("image.tar");
    let packed =
        Command::new("tar").arg("-cf").arg(&tar).arg("-C").arg(dir.path()).args(["bin", "tmp"]).status();
    packed.is_ok_and(|status| status.success())
        && run(host, &["import", "--change", "ENV PATH=/bin", &tar.display().to_string(), IMAGE]).is_some()
}
