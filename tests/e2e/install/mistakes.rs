//! Deploys a beginner's mistakes over a good version of a gunicorn application, on three machines and under a client.
//!
//! Each row of the printed table has the failed requests, and the seconds until the CLI has printed the cause and has exited.
#![expect(clippy::print_stderr, reason = "the test reports the figures of docs/reference/performance.md")]

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::site::{CLIENT, Site, System, require_system};
use berth_tests::harness::software::{GUNICORN, require_software};

/// The application's files, which the client machine sees below this path.
const FILES: &str = "/mnt/tests/e2e/install/mistakes";

/// A mistake: its name, the variables that make it, the exit code of the CLI, and the cause that it must print.
type Mistake = (&'static str, &'static str, i32, &'static str);

/// A wrong port may be a slow start, so the CLI is given a timeout that ends the release sooner.
const NEVER_SERVE: [Mistake; 11] = [
    ("loopback", "BIND=127.0.0.1:8000", 5, "listens on 127.0.0.1:8000, so other hosts cannot reach it"),
    (
        "wrong port",
        "BIND=0.0.0.0:5000 TIMEOUT=30",
        4,
        "listens on 0.0.0.0:5000, but requests go to port 8000",
    ),
    ("wrong path", "CHECK='wget -qO- 127.0.0.1:8000/healthz'", 5, "404 NOT FOUND"),
    ("no curl", "CHECK='curl -f localhost:8000 || exit 1'", 5, "health check of container web cannot run"),
    ("too little memory", "MEMORY=16m", 5, "killed at its limit of 16 MiB"),
    ("missing variable", "SECRET_NAME=OTHER", 5, "  | KeyError: 'SECRET_KEY'"),
    ("missing variable, slow load", "SECRET_NAME=OTHER LOAD_SECONDS=6", 5, "  | KeyError: 'SECRET_KEY'"),
    ("typo in the command", "PROGRAM=gunicron", 5, "gunicron"),
    ("failing migration", "LOAD_SECONDS=1 MIGRATION='echo no such table; exit 1'", 5, "  | no such table"),
    ("image for another architecture", "PLATFORM=linux/FOREIGN", 5, "is built for"),
    (
        "loopback, with another published port",
        "BIND=127.0.0.1:8000 PUBLISHED=8002",
        5,
        "listens on 127.0.0.1:8000",
    ),
];

const SERVER_ERRORS: [Mistake; 2] = [
    ("status 500", "STATUS=500", 5, "requests with status 500"),
    ("status 500, only on the TCP port", "STATUS=500 PORTS=8000", 5, "requests with status 500"),
];

#[tokio::test(flavor = "multi_thread")]
async fn a_mistake_reaches_no_client_and_is_named() {
    let Some(disk) = require_system(System::Debian13).filter(|_| require_software(&[GUNICORN])) else {
        return;
    };
    let site = Site::boot(&disk, 3).await.unwrap();
    site.load_images(&[GUNICORN]).unwrap();
    site.install_all().unwrap();
    site.run(CLIENT, &format!("berth compose -f {FILES}/compose.yaml up --wait")).unwrap();
    for mistake in NEVER_SERVE {
        assert_eq!(deploy(&site, mistake).unwrap(), 0, "requests failed for: {}", mistake.0);
    }
    for mistake in SERVER_ERRORS {
        assert!(deploy(&site, mistake).unwrap() > 0, "the client did not notice: {}", mistake.0);
    }
}

/// Deploys one mistake, and returns the number of requests that failed meanwhile.
fn deploy(site: &Site, (name, variables, exit_code, cause): Mistake) -> Result<usize> {
    let foreign = if cfg!(target_arch = "aarch64") { "amd64" } else { "arm64" };
    let variables = variables.replace("FOREIGN", foreign);
    let addresses = Vec::from_iter(site.hosts().into_iter().map(|host| site.address(host))).join(" ");
    site.run(CLIENT, &format!("{variables} bash {FILES}/deploy.sh /tmp/run {addresses}"))?;
    let read = |file: &str| site.run(CLIENT, &format!("cat /tmp/run/{file}"));
    let (printed, requests) = (read("printed")?, read("requests")?);
    ensure!(!printed.contains("the rollback is not complete"), "{name}:\n{printed}");
    let seconds = |text: &str| printed.lines().find(|line| line.contains(text))?.split(' ').next();
    let named = seconds(cause).with_context(|| format!("{name}: the cause is not named:\n{printed}"))?;
    let ended = seconds(&format!("exit code {exit_code}")).with_context(|| format!("{name}:\n{printed}"))?;
    let failed = Vec::from_iter(requests.lines().filter(|line| !line.ends_with(" 200")));
    let period =
        failed.first().zip(failed.last()).map(|(first, last)| format!(", from `{first}` to `{last}`"));
    eprintln!(
        "{name}: {} of {} requests failed{}; cause after {named} s, exit after {ended} s",
        failed.len(),
        requests.lines().count(),
        period.unwrap_or_default()
    );
    ensure!(
        requests.lines().rev().take(6).all(|line| line.ends_with(" 200")),
        "{name}: the site is not back"
    );
    Ok(failed.len())
}
