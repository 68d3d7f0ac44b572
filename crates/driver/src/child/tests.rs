//! Tests running child processes, using real processes.

use super::*;

const LONG: Duration = Duration::from_secs(120);

fn shell(script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", script]);
    command
}

async fn until(mut condition: impl FnMut() -> bool) {
    let mut ticks = tokio::time::interval(Duration::from_millis(10));
    let deadline = ticks.tick().await + LONG;
    while !condition() {
        assert!(ticks.tick().await < deadline);
    }
}

fn is_running(pid: &str) -> bool {
    std::fs::read_to_string(format!("/proc/{}/stat", pid.trim())).is_ok_and(|stat| !stat.contains(") Z "))
}

#[tokio::test]
async fn only_the_end_of_a_large_output_is_retained() {
    let script = "head -c 9000000 /dev/zero; echo end; head -c 99999 /dev/zero >&2; echo why >&2; exit 2";
    let output = run(&mut shell(script), &vec![0; 1 << 20], LONG).await.unwrap();
    assert!(output.is_truncated && output.stdout.len() == STDOUT_BYTES && output.stdout.ends_with(b"end\n"));
    assert!(output.stderr.len() <= STDERR_BYTES && output.stderr.ends_with("why"));
    assert_eq!(output.status.code(), Some(2));
}

#[tokio::test]
async fn dropping_the_call_kills_grandchildren() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("pid");
    let mut command = shell("tail -f /dev/null & echo $! >pid; wait");
    let pid = || std::fs::read_to_string(&file).unwrap_or_default();
    tokio::select! {
        result = run(command.current_dir(&directory), &[], LONG) => panic!("{result:?}"),
        () = until(|| pid().ends_with('\n')) => {}
    }
    until(|| !is_running(&pid())).await;
}

#[tokio::test]
async fn a_background_process_survives_and_is_not_waited_for() {
    let pid = run_checked(&mut shell("sleep 600 & echo $!"), &[], LONG).await.unwrap();
    assert!(is_running(&pid));
    run_checked(&mut shell(&format!("kill {pid}")), &[], LONG).await.unwrap();
}
