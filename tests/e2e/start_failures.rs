//! Tests that `berth status` and `berth doctor` name the cause of a server that cannot start.

use std::fs;

use anyhow::ensure;
use berth_tests::harness::daemon::{Daemon, Namespaces};
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;

use super::SOON;

#[tokio::test(flavor = "multi_thread")]
async fn status_names_why_each_server_cannot_start() {
    let run_dir = tempfile::tempdir().unwrap();
    for server in ["controller", "agent", "proxy"] {
        fs::create_dir(run_dir.path().join(format!("berth-{server}"))).unwrap();
    }
    let run_dir = run_dir.path().to_str().unwrap();
    let mut fleet = Fleet::builder().agents(1).simulated().variable("BERTH_RUN_DIR", run_dir).start().await;
    let empty = fleet.scratch("empty.json").display().to_string();
    fs::write(&empty, "").unwrap();
    let await_cause = async |fleet: &Fleet, command: &[&str], causes: &[&str]| {
        let output = fleet.berth_command(command)?.env("BERTH_RUN_DIR", run_dir).output().await?;
        let said = String::from_utf8([output.stdout, output.stderr].concat())?;
        let is_named = said.lines().any(|line| causes.iter().all(|cause| line.contains(cause)));
        ensure!(is_named && !output.status.success(), "{said}");
        Ok(())
    };

    // The agent reports its neighbours, whose own keys are the cause.
    let mut proxy = fleet.start_proxy("proxy").await.unwrap();
    proxy.kill();
    proxy.set_variable("BERTH_RUN_DIR", run_dir);
    proxy.set_flag("--identity", &empty);
    until("status names the proxy's key", SOON, async || {
        fail_to_start(&mut proxy).await;
        await_cause(&fleet, &["status"], &["berth-proxy on", "cannot start", &empty]).await
    })
    .await;

    // That needs no quorum.
    let broken = Member::Controller(2);
    fleet.stop(Member::Controller(1)).await;
    fleet.stop(broken).await;
    fleet.daemon_mut(broken).set_flag("--identity", &empty);
    until("status and doctor name the controller's key", SOON, async || {
        for command in [&["status"][..], &["doctor", "--local"]] {
            fail_to_start(fleet.daemon_mut(broken)).await;
            await_cause(&fleet, command, &["berth-controller", "cannot start", &empty]).await?;
        }
        Ok(())
    })
    .await;
    fleet.start(Member::Controller(1)).await;

    // An agent that has its key reports itself.
    let agent = Member::Agent(0);
    let taken = fleet.controller_address(0).to_owned();
    fleet.stop(agent).await;
    fleet.daemon_mut(agent).set_flag("--ops-listen", &taken);
    until("status names the agent's port", SOON, async || {
        fail_to_start(fleet.daemon_mut(agent)).await;
        await_cause(&fleet, &["status"], &["berth-agent on", &format!("listen on {taken}")]).await
    })
    .await;

    // Without any controller, the CLI reads the record itself.
    fleet.stop(Member::Controller(1)).await;
    fleet.stop(Member::Controller(0)).await;
    fail_to_start(fleet.daemon_mut(broken)).await;
    let mut status = fleet.berth_command(&["status"]).unwrap();
    let output = status.env("BERTH_ENDPOINTS", &taken).env("BERTH_RUN_DIR", run_dir).output().await.unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(3) && said.contains(&empty), "{said}");
    fleet.allow_disturbance();
    fleet.finish().await;
}

/// Starts a server once more, as its supervisor would.
async fn fail_to_start(daemon: &mut Daemon) {
    daemon.spawn(&Namespaces::Current).expect("the program runs");
    daemon.ready().await.expect_err("the server exits");
}
