//! Tests that the demo, the README's quick start and the tutorial work as written.

use std::fs::File;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use berth_tests::harness::engine::Engine;
use berth_tests::harness::slot::{Slot, acquire_permit};
use berth_tests::harness::wait::until;
use berth_tests::harness::{binary, command, require_docker, require_shell_image};

use super::SOON;

/// Commands that run until the user interrupts them. The test stops them after `ENDLESS_COMMAND_LIMIT`.
const ENDLESS_COMMANDS: [&str; 4] = ["logs -f ", " -it ", "port-forward", "berth top"];
const ENDLESS_COMMAND_LIMIT: Duration = Duration::from_secs(3);

/// Locks this machine's task network, because only one agent per host can own it. Only these tests use that network.
/// The lock is a file lock, so that it also excludes other test runs.
pub(super) fn lock_task_network() -> File {
    let lock = berth_tests::harness::lock::open("task-network").expect("the lock file can be opened");
    lock.lock().expect("the file can be locked");
    lock
}

#[tokio::test(flavor = "multi_thread")]
async fn the_demo_runs_twice_and_leaves_no_trace() {
    if !require_docker() {
        return;
    }
    let _network = lock_task_network();
    let _turn = acquire_permit().await;
    let slot = Slot::take().unwrap();
    let dir = slot.dir().join("demo");
    for _ in 0..2 {
        let printed = demo(&slot, &dir, "up");
        assert!(printed.contains("9 tasks running after"), "{printed}");
        assert!(printed.contains("was killed at its limit of 32 MiB"), "{printed}");
        assert!(printed.contains("requests were sent meanwhile, and 0 failed"), "{printed}");
    }
    let instances = std::fs::read_to_string(dir.join("instances")).unwrap();
    assert_eq!(instances.lines().count(), 3);
    demo(&slot, &dir, "down");
    assert!(!dir.exists());
    for instance in instances.lines() {
        let left = Engine::local().containers(&format!("berth.container-instance={instance}")).unwrap();
        assert!(left.is_empty(), "a container is left: {left:?}");
    }
    // The DNS resolver process exits once it notices that its agent will not return.
    until("no process is left", SOON, async || {
        let processes = command::output(Command::new("ps").args(["-eo", "args"]))?;
        let left = processes.lines().find(|line| line.contains(&*dir.to_string_lossy()));
        left.map_or(Ok(()), |left| bail!("{left}"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_line_of_the_quick_start_works() {
    run_page("README.md").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_line_of_the_tutorial_works() {
    run_page("docs/start/tutorial.md").await;
}

async fn run_page(page: &str) {
    if !(require_docker() && require_shell_image()) {
        return;
    }
    let _network = lock_task_network();
    let _turn = acquire_permit().await;
    let slot = Slot::take().expect("a free slot");
    let reader = Reader::new(&slot);
    let lines = commands(page);
    let (first, rest) = lines.split_first().expect("the page has commands");
    reader.follow(first).expect("the first command succeeds");
    slot.remember_instances(&reader.names("berth instance list")).expect("the instances are recorded");
    for line in rest {
        // Retry each command, because the test is faster than a person and containers may still be starting.
        until(line, SOON, async || reader.follow(line)).await;
    }
}

/// Returns the `berth` and `curl` commands in a page's code blocks, which leaves out the build commands.
/// `install.sh` and `berth install` need other machines, and have their own tests, as do transcripts of other clusters.
fn commands(page: &str) -> Vec<String> {
    let text = std::fs::read_to_string(root().join(page)).expect("the page exists");
    let parts: Vec<&str> = text.split("```").collect();
    let mut lines = Vec::new();
    for (prose, block) in parts.iter().step_by(2).zip(parts.iter().skip(1).step_by(2)) {
        if !block.starts_with("console") {
            lines.extend(block.lines());
        } else if prose.contains("<!-- recorded: dev -->") {
            lines.extend(block.lines().filter_map(|line| line.strip_prefix("$ ")));
        }
    }
    lines
        .into_iter()
        .filter(|line| line.starts_with("berth") || line.starts_with("curl"))
        .filter(|line| !line.starts_with("berth install") && !line.contains("install.sh"))
        .map(str::to_owned)
        .collect()
}

/// A simulated user who types the commands of a documentation page.
struct Reader {
    /// A scratch working directory, in which `deploy` links to the repository's `deploy` directory.
    dir: PathBuf,
}

// === impl Reader ===

impl Reader {
    fn new(slot: &Slot) -> Self {
        let dir = slot.dir().join("reader");
        std::fs::create_dir_all(&dir).expect("the directory is created");
        symlink(root().join("deploy"), dir.join("deploy")).expect("the directory is new");
        Self { dir }
    }

    /// Runs one command line, with the newest task in place of `TASK` and an instance in place of `ID`.
    fn follow(&self, line: &str) -> Result<()> {
        let mut line = line.to_owned();
        for (word, list) in [("TASK", "berth ps"), ("ID", "berth instance list")] {
            if line.split([' ', ':']).any(|it| it == word) {
                line = line.replace(word, self.names(list).first().map_or("", String::as_str));
            }
        }
        let limit = ENDLESS_COMMANDS.iter().any(|part| line.contains(part)).then_some(ENDLESS_COMMAND_LIMIT);
        let (status, said) = self.type_in(&line, limit);
        ensure!(
            status.success() || (limit.is_some() && status.code() == Some(124)),
            "{line}: {status}: {said}"
        );
        let is_whole = said.is_empty() || said.ends_with('\n');
        ensure!(
            is_whole || limit.is_some() || line.starts_with("curl"),
            "{line}: the prompt would stand behind its last line: {said}"
        );
        Ok(())
    }

    fn names(&self, list: &str) -> Vec<String> {
        self.type_in(&format!("{list} --output name"), None).1.lines().map(str::to_owned).collect()
    }

    /// Runs a command line in a pseudo-terminal, as a user would. Returns its exit status and output.
    fn type_in(&self, line: &str, limit: Option<Duration>) -> (ExitStatus, String) {
        // Capture the output in a file: a pipe would stay open until the last background process exits.
        let screen = self.dir.join("screen");
        let programs = binary::path("berth").expect("the CLI is built");
        let programs = programs.parent().expect("the binary has a parent directory").display().to_string();
        let path = std::env::var("PATH").unwrap_or_default();
        let typed = r#"timeout --foreground "$LIMIT" bash -c "$LINE""#;
        let mut terminal = Command::new("script");
        terminal.args(["--quiet", "--return", "--command", typed, "/dev/null"]).current_dir(&self.dir);
        terminal.env("LINE", line).env("LIMIT", limit.map_or(0, |limit| limit.as_secs()).to_string());
        terminal.env("PATH", format!("{programs}:{path}")).env("BERTH_HOME", self.dir.join("home"));
        terminal.stdin(Stdio::null()).stdout(File::create(&screen).expect("the output file is created"));
        let status = terminal.status().expect("the script command runs");
        (
            status,
            String::from_utf8_lossy(&std::fs::read(&screen).expect("the output file exists")).into_owned(),
        )
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the package has a parent directory")
}

fn demo(slot: &Slot, dir: &Path, what: &str) -> String {
    let programs = binary::path("berth").expect("the CLI is built");
    let mut demo = Command::new(root().join("tools/demo.sh"));
    demo.arg(what).env("BERTH_DEMO_DIR", dir).env("BERTH_DEMO_PORT", slot.port(0).to_string());
    demo.env("BERTH_BIN_DIR", programs.parent().expect("the binary has a parent directory"));
    demo.envs([berth_tests::harness::timing::ELECTION_TIMEOUT]);
    command::output(&mut demo).expect("the demo works")
}
