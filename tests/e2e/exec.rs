//! Tests of exec, file copy and port forwarding into containers.

use std::path::Path;
use std::process::Stdio;

use anyhow::ensure;
use berth_proto::ecs::v1 as ecs;
use berth_proto::logs::v1 as logs;
use berth_tests::harness::api::id_of;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{
    command, require_aws_clients, require_busybox, require_docker, require_session_plugin,
};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::process::Child;

use super::{SOON, deploy};

mod copy;

/// The script that drives a CLI through a pseudo-terminal, as a user would.
const TERMINAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/terminal.py");

/// Starts a fleet with one task of the test application. Returns the fleet and the task's id.
async fn with_task(builder: berth_tests::harness::fleet::Builder) -> (Fleet, String) {
    let fleet = builder.start().await;
    deploy(&fleet, "web", 1).await;
    let task = fleet.running("web", 1).await.expect("the task is running").remove(0);
    let id = id_of(task.task_arn()).to_owned();
    (fleet, id)
}

/// Installs a BusyBox shell in the task's container. Returns false if BusyBox is not available.
async fn install_shell(fleet: &Fleet, task: &str) -> bool {
    let Some(busybox) = require_busybox() else { return false };
    let busybox = busybox.to_string_lossy().into_owned();
    fleet
        .berth(&["cp", &busybox, &format!("{task}:/busybox"), "--force"])
        .await
        .expect("copy BusyBox into the container");
    let links = "/busybox mkdir -p /bin && /busybox --install -s /bin";
    let made = fleet.berth(&["exec", task, "--force", "--", "/busybox", "sh", "-c", links]).await;
    made.expect("install BusyBox's commands");
    true
}

/// Returns the command lines of the container's processes, one per line.
async fn processes(fleet: &Fleet, task: &str) -> String {
    fleet
        .berth(&["exec", task, "--force", "--", "/bin/ps", "-o", "args"])
        .await
        .expect("list the container's processes")
}

fn start(fleet: &Fleet, arguments: &[&str]) -> Child {
    let mut command = fleet.berth_command(arguments).expect("the CLI is built");
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the CLI starts")
}

#[tokio::test(flavor = "multi_thread")]
async fn exec_passes_input_output_and_exit_code_through_any_controller() {
    if !require_docker() {
        return;
    }
    let (fleet, id) = with_task(Fleet::builder().controllers(3).agents(1)).await;

    if !install_shell(&fleet, &id).await {
        return;
    }
    // The input exceeds all buffers along the path together, so both directions must flow at the same time.
    let piped: Vec<u8> = (0..4 << 20).map(|at: u32| at.to_le_bytes()[at as usize % 4]).collect();
    for controller in 0..3 {
        let endpoint = fleet.controller_address(controller).to_owned();
        let script = "cat; echo copied >&2; exit 7";
        let command = ["exec", "--endpoints", &endpoint, "--force", &id, "--", "/bin/sh", "-c", script];
        let copied = fleet.berth_piped(&command, &piped).await.unwrap();
        assert_eq!(copied.status.code(), Some(7), "{}", String::from_utf8_lossy(&copied.stderr));
        assert!(copied.stdout == piped, "{} of {} bytes came back", copied.stdout.len(), piped.len());
        assert_eq!(String::from_utf8_lossy(&copied.stderr), "copied\n");
    }

    let check = ["exec", &id, "--force", "-c", "app", "--", "/berth-app", "--check"];
    let healthy = fleet.berth_output(&check).await.unwrap();
    assert_eq!(healthy.status.code(), Some(0), "{}", String::from_utf8_lossy(&healthy.stderr));
    let missing = fleet.berth_output(&["exec", &id, "--force", "--", "/nobody"]).await.unwrap();
    assert!(!missing.status.success());
    let without = fleet.berth_output(&["exec", &id, "--", "/berth-app"]).await.unwrap();
    let said = String::from_utf8_lossy(&without.stderr).into_owned();
    assert!(said.contains("execute command was not enabled") && said.contains("--force"), "{said}");
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn exec_provides_a_terminal_and_restores_the_local_one() {
    if !require_docker() {
        return;
    }
    let (fleet, id) = with_task(Fleet::builder().controllers(3).agents(1)).await;
    if !install_shell(&fleet, &id).await {
        return;
    }
    let berth = fleet.berth_command(&["exec", "-it", "--force", &id, "--", "/bin/sh"]).unwrap();
    run_in_pty("berth", berth.as_std()).await;
    fleet.finish().await;
}

/// Returns the events of a log group, such as exec session transcripts, as pairs of stream name and text.
async fn transcripts(fleet: &Fleet, group: &str) -> anyhow::Result<Vec<(String, String)>> {
    let log_group_name = Some(group.to_owned());
    let request = logs::FilterLogEventsRequest { log_group_name, ..Default::default() };
    let found = fleet.api().logs.filter_log_events(request).await?.into_inner();
    let pair =
        |event: logs::FilteredLogEvent| (event.log_stream_name().to_owned(), event.message().to_owned());
    Ok(found.events.into_iter().map(pair).collect())
}

async fn set_session_logging(fleet: &Fleet, logging: ecs::ExecuteCommandLogging, group: Option<&str>) {
    let log_configuration = group.map(|group| ecs::ExecuteCommandLogConfiguration {
        cloud_watch_log_group_name: Some(group.to_owned()),
        ..Default::default()
    });
    let execute = ecs::ExecuteCommandConfiguration {
        logging: Some(logging.into()),
        log_configuration,
        ..Default::default()
    };
    let request = ecs::UpdateClusterRequest {
        cluster: Some("default".to_owned()),
        configuration: Some(ecs::ClusterConfiguration {
            execute_command_configuration: Some(execute),
            ..Default::default()
        }),
        ..Default::default()
    };
    fleet.api().clusters.update_cluster(request).await.expect("update the cluster");
}

#[tokio::test(flavor = "multi_thread")]
async fn session_output_is_logged_as_the_cluster_configures() {
    if !require_docker() {
        return;
    }
    let (fleet, id) = with_task(Fleet::builder().controllers(3).agents(1)).await;
    if !install_shell(&fleet, &id).await {
        return;
    }
    let say = async |text: &str| {
        let script = format!("echo {text}; echo and {text} >&2; printf {text}-to-the-end");
        fleet
            .berth_output(&["exec", "--force", &id, "--", "/bin/sh", "-c", &script])
            .await
            .expect("the CLI runs")
    };
    set_session_logging(&fleet, ecs::ExecuteCommandLogging::Override, Some("/sessions")).await;
    let refused = say("nothing").await;
    let why = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(!refused.status.success() && why.contains("log group /sessions"), "{why}");
    let log_group_name = Some("/sessions".to_owned());
    let create = logs::CreateLogGroupRequest { log_group_name, ..Default::default() };
    fleet.api().logs.create_log_group(create).await.expect("create the log group");
    assert!(say("kept").await.status.success());
    let terminal =
        fleet.berth_command(&["exec", "-it", "--force", &id, "--", "/bin/sh"]).expect("the CLI is built");
    run_in_pty("berth", terminal.as_std()).await;
    let kept = until("both sessions are kept", SOON, async || {
        let kept = transcripts(&fleet, "/sessions").await?;
        ensure!(kept.iter().any(|(stream, _)| *stream != kept[0].0), "{kept:?}");
        Ok(kept)
    })
    .await;
    let first: Vec<&str> =
        kept.iter().filter(|(stream, _)| *stream == kept[0].0).map(|(_, text)| text.as_str()).collect();
    assert_eq!(first.len(), 3, "{first:?}");
    for line in ["kept", "and kept", "kept-to-the-end"] {
        assert!(first.contains(&line), "{first:?}");
    }

    // With `DEFAULT` logging, sessions go to the container's own log group. With `NONE`, they are not logged.
    let options =
        [("awslogs-group", "/ecs/own"), ("awslogs-create-group", "true"), ("awslogs-region", "us-east-1")];
    fleet
        .register_logged("logged", &[], ecs::LogDriver::Awslogs, &options)
        .await
        .expect("register a task definition");
    let logged = id_of(&fleet.start_task_on("logged", 0).await.expect("start a task")).to_owned();
    let check = ["exec", "--force", &logged, "--", "/berth-app", "--nobody-knows"];
    set_session_logging(&fleet, ecs::ExecuteCommandLogging::None, None).await;
    until("it runs", SOON, async || {
        ensure!(fleet.api().task(&logged).await?.last_status() == "RUNNING", "it does not run yet");
        ensure!(transcripts(&fleet, "/ecs/own").await?.len() == 1, "its own log is not there yet");
        let said = fleet.berth_output(&check).await?;
        ensure!(said.status.code().is_some_and(|code| code > 0) && said.stderr.len() < 4_096, "{said:?}");
        Ok(())
    })
    .await;
    let streams = async || {
        let log_group_name = Some("/ecs/own".to_owned());
        let request = logs::DescribeLogStreamsRequest { log_group_name, ..Default::default() };
        anyhow::Ok(fleet.api().logs.describe_log_streams(request).await?.into_inner().log_streams.len())
    };
    assert_eq!(streams().await.expect("list the log streams"), 1, "nothing is kept of a session");
    set_session_logging(&fleet, ecs::ExecuteCommandLogging::Default, None).await;
    fleet.berth_output(&check).await.expect("the CLI runs");
    until("the session is beside the log", SOON, async || {
        ensure!(streams().await? == 2, "it is not");
        Ok(())
    })
    .await;
    fleet.finish().await;
}

/// Runs `program` in a pseudo-terminal, and plays the scenario of `terminal.py` that `way` names.
pub(super) async fn run_in_pty(way: &str, program: &std::process::Command) {
    let mut terminal = std::process::Command::new("python3");
    terminal.arg(TERMINAL).arg(way).arg(program.get_program()).args(program.get_args());
    for (name, value) in program.get_envs() {
        terminal.env(name, value.unwrap_or_default());
    }
    let talk = tokio::task::spawn_blocking(move || command::output(&mut terminal));
    let said = talk.await.expect("the thread does not panic").expect("the terminal script succeeds");
    assert!(said.contains("all well"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_aws_cli_executes_commands_with_its_own_plugin() {
    if !require_docker() {
        return;
    }
    let (Some(python), Some(plugin)) = (require_aws_clients(), require_session_plugin()) else {
        return;
    };
    let (fleet, closed) = with_task(Fleet::builder().controllers(3).agents(1)).await;
    let run = ["run", "web", "--detach", "--enable-execute-command", "--output", "json"];
    let ran: Value = serde_json::from_str(&fleet.berth(&run).await.unwrap()).unwrap();
    let arn = ran["tasks"][0]["taskArn"].as_str().unwrap_or_else(|| panic!("{ran}")).to_owned();
    let open = id_of(&arn).to_owned();
    until("the command agent of the task runs", SOON, async || {
        let described = fleet.api().describe_tasks(vec![arn.clone()]).await?;
        let agents = described.iter().flat_map(|task| &task.containers).flat_map(|one| &one.managed_agents);
        ensure!(agents.map(|agent| agent.last_status()).collect::<Vec<_>>() == ["RUNNING"]);
        Ok(())
    })
    .await;
    if !install_shell(&fleet, &open).await {
        return;
    }
    let aws = |task: &str| {
        let mut aws = aws_cli(&fleet, &python, &plugin);
        // The address of another controller, where a load balancer might send a client that reconnects.
        aws.env("ELSEWHERE", fleet.aws_address_of(1));
        aws.args(["ecs", "execute-command", "--interactive", "--command", "/bin/sh -c 'exec /bin/sh'"]);
        aws.args(["--cluster", "default", "--container", "app", "--task", task]);
        aws
    };
    run_in_pty("plugin", &aws(&open)).await;
    run_in_pty("refused", &aws(&closed)).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_aws_cli_forwards_ports_with_its_own_plugin() {
    if !require_docker() {
        return;
    }
    let (Some(python), Some(plugin)) = (require_aws_clients(), require_session_plugin()) else {
        return;
    };
    let (fleet, _) = with_task(Fleet::builder().controllers(3).agents(1)).await;
    let run = ["run", "web", "--detach", "--enable-execute-command", "--output", "json"];
    let ran: Value = serde_json::from_str(&fleet.berth(&run).await.unwrap()).unwrap();
    let arn = ran["tasks"][0]["taskArn"].as_str().unwrap_or_else(|| panic!("{ran}")).to_owned();
    let task = until("the task runs", SOON, async || {
        let task = fleet.api().describe_tasks(vec![arn.clone()]).await?.remove(0);
        ensure!(task.last_status() == "RUNNING", "{}", task.last_status());
        Ok(task)
    })
    .await;
    let target = format!("ecs:default_{}_{}", id_of(&arn), task.containers[0].runtime_id());
    let forward = |document: &str, parameters: &str| {
        let mut aws = aws_cli(&fleet, &python, &plugin);
        aws.args(["ssm", "start-session", "--target", &target, "--document-name", document]);
        aws.args(["--parameters", parameters]);
        let mut aws = tokio::process::Command::from(aws);
        aws.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        aws
    };
    let documents = [
        ("AWS-StartPortForwardingSession", "portNumber=8080,localPortNumber=0"),
        ("AWS-StartPortForwardingSessionToRemoteHost", "host=127.0.0.1,portNumber=8080,localPortNumber=0"),
    ];
    for (document, parameters) in documents {
        let mut session = forward(document, parameters).process_group(0).spawn().unwrap();
        let mut lines = BufReader::new(session.stdout.take().unwrap()).lines();
        let port = loop {
            let line = lines.next_line().await.unwrap().unwrap_or_else(|| panic!("{document} ended"));
            // The plugin prints a line such as `Port 40123 opened for sessionId ecs-execute-command-….`
            if let Some(rest) = line.strip_prefix("Port ") {
                break rest.split(' ').next().unwrap().parse::<u16>().unwrap();
            }
        };
        let address = std::net::SocketAddr::from(([127, 0, 0, 1], port));
        until("connections are answered", SOON, async || {
            let many = (0..3).map(|_| berth_tests::harness::http::get_with_retries(address, "/"));
            futures::future::try_join_all(many).await.map(drop)
        })
        .await;
        // The plugin is a separate process, so signal the whole process group.
        let group = format!("-{}", session.id().unwrap());
        command::output(std::process::Command::new("kill").args(["-INT", "--", &group])).unwrap();
        tokio::time::timeout(SOON, session.wait()).await.expect("the AWS CLI exits").unwrap();
    }
    let refused = forward("AWS-RunShellScript", "portNumber=80").output().await.unwrap();
    let said = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(said.contains("Document with name AWS-RunShellScript does not exist."), "{said}");
    fleet.finish().await;
}

/// Returns a command that runs the AWS CLI with its Session Manager plugin, as the fleet's administrator.
pub(super) fn aws_cli(fleet: &Fleet, python: &Path, plugin: &Path) -> std::process::Command {
    let mut aws = std::process::Command::new(python.with_file_name("aws"));
    let path = std::env::var("PATH").unwrap_or_default();
    aws.env("PATH", format!("{}:{path}", plugin.display()))
        .env("AWS_REGION", "us-east-1")
        .env("AWS_DEFAULT_REGION", "us-east-1");
    aws.env("AWS_ENDPOINT_URL", format!("http://{}", fleet.aws_address()));
    let key = fleet.admin_key();
    aws.env("AWS_ACCESS_KEY_ID", &key.access_key_id).env("AWS_SECRET_ACCESS_KEY", &key.secret_access_key);
    aws
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_ends_with_its_caller_and_a_caller_with_its_container() {
    if !require_docker() {
        return;
    }
    let (mut fleet, id) = with_task(Fleet::builder().controllers(3).agents(1)).await;
    if !install_shell(&fleet, &id).await {
        return;
    }
    let sleeper = start(&fleet, &["exec", "--force", &id, "--", "/bin/sleep", "1234"]);
    until("it runs", SOON, async || {
        ensure!(processes(&fleet, &id).await.contains("sleep 1234"));
        Ok(())
    })
    .await;
    // Kill the CLI, so that it cannot close the session cleanly.
    drop(sleeper);
    until("it ends with its caller", SOON, async || {
        ensure!(!processes(&fleet, &id).await.contains("sleep 1234"));
        Ok(())
    })
    .await;

    // Clients that do not read their output block neither other clients nor the agent's session.
    let deaf: Vec<Child> =
        (0..8).map(|_| start(&fleet, &["exec", "--force", &id, "--", "/bin/yes"])).collect();
    until("they all print", SOON, async || {
        ensure!(processes(&fleet, &id).await.matches("/bin/yes").count() == 8);
        Ok(())
    })
    .await;
    let before = fleet.memory_kib(Member::Controller(0)).unwrap();
    for _ in 0..20 {
        assert_eq!(fleet.berth(&["exec", "--force", &id, "--", "/bin/echo", "hi"]).await.unwrap(), "hi\n");
    }
    let after = fleet.memory_kib(Member::Controller(0)).unwrap();
    assert!(after < before + (64 << 10), "from {before} to {after} KiB");
    drop(deaf);

    let waiting = start(&fleet, &["exec", "--force", &id, "--", "/bin/sleep", "4321"]);
    until("it runs", SOON, async || {
        ensure!(processes(&fleet, &id).await.contains("sleep 4321"));
        Ok(())
    })
    .await;
    fleet.scale("web", 0).await.unwrap();
    let ended = tokio::time::timeout(SOON, waiting.wait_with_output()).await.unwrap().unwrap();
    assert!(!ended.status.success(), "{ended:?}");
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_and_its_command_end_when_their_controller_dies() {
    if !require_docker() {
        return;
    }
    let (mut fleet, id) = with_task(Fleet::builder().controllers(3).agents(1)).await;
    if !install_shell(&fleet, &id).await {
        return;
    }
    let endpoint = fleet.controller_address(0).to_owned();
    let through = ["exec", "--endpoints", &endpoint, "--force", &id, "--", "/bin/sleep", "1234"];
    let waiting = start(&fleet, &through);
    until("it runs", SOON, async || {
        ensure!(processes(&fleet, &id).await.contains("sleep 1234"));
        Ok(())
    })
    .await;
    fleet.kill(Member::Controller(0));
    let ended = tokio::time::timeout(SOON, waiting.wait_with_output()).await.unwrap().unwrap();
    assert_eq!(ended.status.code(), Some(3), "{}", String::from_utf8_lossy(&ended.stderr));
    until("others are asked, and the command has ended", SOON, async || {
        let listed = fleet.berth(&["exec", "--force", &id, "--", "/bin/ps", "-o", "args"]).await?;
        ensure!(!listed.contains("sleep 1234"), "{listed}");
        Ok(())
    })
    .await;
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn port_forwarding_reaches_the_ports_of_a_task() {
    if !require_docker() {
        return;
    }
    let (fleet, id) = with_task(Fleet::builder().controllers(3).agents(1)).await;
    if !install_shell(&fleet, &id).await {
        return;
    }
    let mut forward = start(&fleet, &["port-forward", "--force", &id, ":8080", ":9", ":7001", ":7002"]);
    let mut lines = BufReader::new(forward.stdout.take().unwrap()).lines();
    let mut addresses = Vec::new();
    for _ in 0..4 {
        let line = lines.next_line().await.unwrap().unwrap();
        addresses.push(line.split(' ').next().unwrap().parse::<std::net::SocketAddr>().unwrap());
    }
    let many = (0..30).map(|_| berth_tests::harness::http::get_with_retries(addresses[0], "/"));
    for response in futures::future::join_all(many).await {
        assert!(!response.unwrap().is_empty());
    }
    // A connection to a port without a listener is closed, and other connections are not affected.
    let mut refused = TcpStream::connect(addresses[1]).await.unwrap();
    assert_eq!(refused.read(&mut [0; 1]).await.unwrap_or(0), 0);
    // A server that listens only on the container's loopback interface is reachable too.
    let serving = ["exec", "--force", &id, "--", "/bin/httpd", "-f", "-p", "127.0.0.1:7001"];
    let _inside = start(&fleet, &serving);
    until("it is served", SOON, async || {
        let mut stream = TcpStream::connect(addresses[2]).await?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await?;
        ensure!(text.starts_with("HTTP/1."), "{text}");
        Ok(())
    })
    .await;
    // Half-close is forwarded: this server responds only after the client has finished sending.
    let counting = ["exec", "--force", &id, "--", "/bin/nc", "-ll", "-p", "7002", "-e", "/bin/wc", "-c"];
    let _inside = start(&fleet, &counting);
    for length in [1, 4 << 20] {
        until("what was sent is counted", SOON, async || {
            let mut stream = TcpStream::connect(addresses[3]).await?;
            stream.write_all(&vec![b'x'; length]).await?;
            stream.shutdown().await?;
            let mut text = String::new();
            stream.read_to_string(&mut text).await?;
            ensure!(text.trim() == length.to_string(), "{text:?}");
            Ok(())
        })
        .await;
    }
    fleet.finish().await;
}
