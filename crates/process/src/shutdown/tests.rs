//! Tests of how failures, cancellation and draining affect the tree of shutdown scopes.

use super::*;
use crate::telemetry::test::capture;

const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
#[error("cannot write the log")]
struct Outer(#[source] Inner);

#[derive(Debug, thiserror::Error)]
#[error("disk full")]
struct Inner;

fn until_cancelled(shutdown: &Shutdown) -> impl Future<Output = Result<(), TaskError>> + use<> {
    let token = shutdown.token().clone();
    async move {
        token.cancelled().await;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn drain_waits_for_tasks_that_end() {
    let shutdown = Shutdown::new();
    shutdown.spawn("one", OnError::Shutdown, until_cancelled(&shutdown));
    shutdown.child().spawn("two", OnError::Log, until_cancelled(&shutdown));
    assert_eq!(shutdown.drain(TIMEOUT).await, Ok(()));
    assert!(!shutdown.failed());
}

#[tokio::test(start_paused = true)]
async fn drain_names_the_tasks_that_did_not_end() {
    let shutdown = Shutdown::new();
    for name in ["stuck", "deaf", "stuck"] {
        shutdown.child().spawn(name, OnError::Log, std::future::pending::<Result<(), TaskError>>());
    }
    let undrained = shutdown.drain(TIMEOUT).await.unwrap_err();
    assert_eq!(undrained.to_string(), "still running: deaf, stuck (2)");
}

#[tokio::test(start_paused = true)]
async fn an_error_in_a_critical_task_cancels_all_scopes() {
    let logged = capture();
    let shutdown = Shutdown::new();
    let (one, other) = (shutdown.child(), shutdown.child());
    one.spawn("raft", OnError::Shutdown, async { Err(Outer(Inner)) });
    other.token().cancelled().await;
    assert!(shutdown.token().is_cancelled() && shutdown.failed() && other.failed());
    shutdown.drain(TIMEOUT).await.unwrap();
    assert!(logged.contains("cannot write the log: disk full"), "{:?}", logged.lines());
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_a_critical_task_cancels_all_scopes() {
    let logged = capture();
    let shutdown = Shutdown::new();
    shutdown.child().spawn("raft", OnError::Shutdown, async { panic_with::<Outer>("no such index") });
    shutdown.token().cancelled().await;
    assert!(shutdown.failed());
    assert!(logged.contains("no such index"), "{:?}", logged.lines());
}

fn panic_with<E>(message: &str) -> Result<(), E> {
    panic!("{message}")
}

#[tokio::test(start_paused = true)]
async fn the_failure_of_a_non_critical_task_is_only_logged() {
    let logged = capture();
    let shutdown = Shutdown::new();
    let scope = shutdown.child();
    scope.spawn("connection", OnError::Log, async { Err(Outer(Inner)) });
    scope.spawn("connection", OnError::Log, async { panic_with::<Outer>("odd frame") });
    tokio::time::timeout(TIMEOUT, scope.tasks.wait_until_empty()).await.unwrap();
    assert!(!shutdown.token().is_cancelled() && !shutdown.failed());
    assert!(logged.contains("disk full") && logged.contains("odd frame"));
}

#[tokio::test(start_paused = true)]
async fn an_error_after_cancellation_is_not_a_failure() {
    let shutdown = Shutdown::new();
    let token = shutdown.token().clone();
    shutdown.spawn("session", OnError::Shutdown, async move {
        token.cancelled().await;
        Err(Outer(Inner))
    });
    shutdown.drain(TIMEOUT).await.unwrap();
    assert!(!shutdown.failed());
}

#[tokio::test(start_paused = true)]
async fn a_child_scope_is_cancelled_independently_or_with_its_parent() {
    let shutdown = Shutdown::new();
    let (ended, running) = (shutdown.child(), shutdown.child());
    ended.trigger();
    assert!(!shutdown.token().is_cancelled() && !running.token().is_cancelled());
    ended.drain(TIMEOUT).await.unwrap();
    shutdown.trigger();
    assert!(running.token().is_cancelled());
}

#[tokio::test(start_paused = true)]
async fn draining_a_child_leaves_the_others_alone() {
    let shutdown = Shutdown::new();
    let (epoch, other) = (shutdown.child(), shutdown.child());
    epoch.child().spawn("planner", OnError::Shutdown, until_cancelled(&epoch));
    other.spawn("session", OnError::Log, until_cancelled(&other));
    epoch.drain(TIMEOUT).await.unwrap();
    assert_eq!(shutdown.tasks.names(), ["session"]);
}

#[tokio::test]
async fn waiting_for_a_signal_returns_when_triggered() {
    let shutdown = Shutdown::new();
    let waiting = shutdown.clone();
    let (done, ended) = tokio::sync::oneshot::channel();
    shutdown.spawn("wait", OnError::Log, async move {
        waiting.wait_for_signal().await;
        done.send(()).map_err(|()| "nobody waits")
    });
    shutdown.trigger();
    tokio::time::timeout(TIMEOUT, ended).await.unwrap().unwrap();
}

#[tokio::test]
async fn sigterm_cancels_the_scope() {
    let shutdown = Shutdown::new();
    let mut waiting = std::pin::pin!(shutdown.wait_for_signal());
    // The first poll installs the signal handler. Without it, SIGTERM would kill the test process.
    assert!(futures::poll!(&mut waiting).is_pending());
    let kill = format!("kill -TERM {}", std::process::id());
    assert!(std::process::Command::new("sh").args(["-c", &kill]).status().unwrap().success());
    tokio::time::timeout(TIMEOUT, waiting).await.unwrap();
    assert!(shutdown.token().is_cancelled() && !shutdown.failed());
}

/// The environment variable that marks the test's child process, which blocks and must be forced to exit.
const HELD: &str = "BERTH_TEST_HELD_PROCESS";

#[test]
fn a_process_that_is_held_up_ends_all_the_same() {
    if std::env::var_os(HELD).is_some() {
        let shutdown = Shutdown::new();
        shutdown.end_process_within(Duration::ZERO);
        shutdown.trigger();
        // If the forced exit does not happen, the test passes in this child process, which makes the parent test fail.
        std::thread::sleep(Duration::from_secs(10));
        return;
    }
    let name = "shutdown::tests::a_process_that_is_held_up_ends_all_the_same";
    let mut command = std::process::Command::new(std::env::current_exe().unwrap());
    let output = command.args(["--exact", name]).env(HELD, "yes").output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(said.contains("running 1 test") && !said.contains("test result"), "{said}");
    assert_eq!(output.status.code(), Some(0), "{said}");
}
