//! The Rust driver of `clients/library/faults.py`, and the test that runs its table with all three libraries.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;

use berth_client::client::Operation;
use berth_client::failure::Exit;
use berth_client::profile::Connection;
use berth_client::watch::Watch;
use berth_client::{Client, Failure, Session, api, wait};
use berth_process::clock::Clock;
use berth_process::tls::{CertificateAuthority, SERVER_NAME};
use berth_proto::admin::v1::{ResourceKind, TaskFilter, WatchResourcesRequest};
use berth_proto::ecs::v1 as ecs;
use berth_proto::iam::v1::ListUsersRequest;
use berth_proto::route53::v1::ListResourceRecordSetsRequest;
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::requirement::require_grpc_clients;
use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, TryStreamExt as _};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;

use super::call;
use crate::clients::Clients;

#[derive(Deserialize)]
struct Case {
    name: String,
    actions: Vec<String>,
    endpoints: Vec<String>,
    timeout: u64,
    ids: BTreeMap<String, String>,
}

#[tokio::test(flavor = "multi_thread")]
async fn all_libraries_behave_as_the_table_says() {
    const LIMIT: Duration = Duration::from_mins(20);
    let Some((python, _)) = require_grpc_clients() else { return };
    let builder = Fleet::builder().controllers(1).simulated().controller_flag("--task-healthy-after 1s");
    let fleet = builder.limit(LIMIT).start().await;
    let work = fleet.scratch("libraries");
    std::fs::create_dir_all(&work).unwrap();
    let clients = Clients::new(&python, &fleet).with("WORK", &work.display().to_string());
    clients.run_within("library/package.py", LIMIT).await;

    let authority = CertificateAuthority::generate("front").unwrap();
    let (front, ca) =
        (authority.issue(&[SERVER_NAME.to_owned()]).unwrap(), authority.certificate_pem.as_str());
    for (name, text) in
        [("front.pem", &*front.certificate_pem), ("front.key", &front.key_pem), ("front-ca.pem", ca)]
    {
        std::fs::write(work.join(name), text).unwrap();
    }
    let key = fleet.admin_key();
    let mut script = Command::new(&python)
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/api/clients/library/faults.py"))
        .args(["rust", "python", "python-intercepted", "go"])
        .envs([("WORK", &work), ("PYTHONPATH", &work.join("python"))])
        .envs([("PYTHONDONTWRITEBYTECODE", "1"), ("NO_PROXY", "127.0.0.1"), ("no_proxy", "127.0.0.1")])
        .env("BERTH_CA", fleet.ca_file())
        .env("BERTH_ENDPOINTS", fleet.library().await.overrides.endpoints.join(","))
        .env("BERTH_ACCESS_KEY_ID", &key.access_key_id)
        .env("BERTH_SECRET_ACCESS_KEY", &key.secret_access_key)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let connection = |case: &Case| Connection {
        endpoints: case.endpoints.clone(),
        ca_pem: Some(ca.to_owned()),
        access_key: Some((key.access_key_id.clone(), key.secret_access_key.clone())),
        session_token: None,
        cluster: "default".to_owned(),
        region: None,
    };
    let (mut input, mut running) = (script.stdin.take().unwrap(), FuturesUnordered::new());
    let mut cases = BufReader::new(script.stdout.take().unwrap()).lines();
    loop {
        // Both keep their progress when they are cancelled.
        tokio::select! {
            line = cases.next_line() => {
                let Some(line) = line.unwrap() else { break };
                let case: Case = serde_json::from_str(&line).unwrap();
                running.push(run(connection(&case), case));
            }
            Some(result) = running.next() => input.write_all(format!("{result}\n").as_bytes()).await.unwrap(),
        }
    }
    assert!(script.wait().await.unwrap().success(), "a case has failed: see the output");
    drop(running);
    fleet.finish().await;
}

async fn run(connection: Connection, case: Case) -> Value {
    let mut client = Client::new(&connection, &Clock::system());
    if case.timeout > 0 {
        client = client.with_timeout(Duration::from_secs(case.timeout));
    }
    let (session, mut outcomes) = (Session { client, cluster: connection.cluster }, Vec::new());
    for action in &case.actions {
        outcomes.push(Box::pin(act(&session, &case, action)).await.unwrap_or_else(|failure| {
            let kind = match failure.exit {
                Exit::TimedOut => "timeout",
                Exit::Unreachable => "unavailable",
                Exit::WaitFailed => "failed",
                _ => &failure.message,
            };
            failure.exception().unwrap_or(kind).to_owned()
        }));
    }
    json!([case.name, outcomes.join(" ")])
}

async fn act(session: &Session, case: &Case, action: &str) -> Result<String, Failure> {
    let (client, words) = (&session.client, Vec::from_iter(action.split('-')));
    let (last, ok) = (words[words.len() - 1], "ok".to_owned());
    let timeout = Duration::from_secs(if case.timeout > 0 { case.timeout } else { 60 });
    let watch = |kind: ResourceKind, task_filter| {
        Watch::new(
            client,
            WatchResourcesRequest { kinds: vec![kind.into()], task_filter, ..Default::default() },
        )
    };
    let (tasks, services) = (Vec::from_iter(case.ids.get(last).cloned()), [last.to_owned()]);
    Ok(match &words[..] {
        ["read", cluster @ ..] => {
            call::<ecs::ListTasksRequest>(client, json!({"cluster": cluster.concat()})).await.map(|_| ok)?
        }
        ["write", "once"] => {
            let request = json!({"name": "containerInsights", "value": "disabled"});
            call::<ecs::PutAccountSettingRequest>(client, request).await.map(|_| ok)?
        }
        ["register"] => {
            let containers = json!([{"name": "a", "image": "a", "memory": 16}]);
            let request = json!({"family": case.name, "containerDefinitions": containers});
            let response = call::<ecs::RegisterTaskDefinitionRequest>(client, request).await?;
            format!("revision-{}", response.task_definition.unwrap().revision())
        }
        ["stream"] => {
            let mut stream =
                client.open(WatchResourcesRequest { list_only: true, ..Default::default() }).await?;
            stream.message().await.unwrap().map(|_| ok).unwrap()
        }
        ["watch"] => {
            let mut watch = watch(ResourceKind::Service, None);
            let responses = [watch.next().await?, watch.next().await?];
            responses.map(|it| if it.is_list { "list" } else { "update" }).join(",")
        }
        ["watch", "tasks"] => {
            let (started_by, last_statuses) = ("me".to_owned(), vec!["RUNNING".to_owned()]);
            let filter = TaskFilter { started_by, last_statuses, ..Default::default() };
            format!("tasks-{}", watch(ResourceKind::Task, Some(filter)).next().await?.events.len())
        }
        ["pages", "by", "token"] => {
            let request = json!({"familyPrefix": "app", "maxResults": 2});
            sizes::<ecs::ListTaskDefinitionsRequest>(client, request, |it| it.task_definition_arns.len())
                .await?
        }
        ["pages", "by", "marker"] => {
            let request = json!({"PathPrefix": "/paged/", "MaxItems": 2});
            sizes::<ListUsersRequest>(client, request, |it| it.users.len()).await?
        }
        ["pages", "by", "record"] => {
            let request = json!({"HostedZoneId": case.ids["zone"], "MaxItems": "1"});
            sizes::<ListResourceRecordSetsRequest>(client, request, |it| it.resource_record_sets.len())
                .await?
        }
        ["wait", "running", ..] => {
            wait::tasks_running(session, &tasks, timeout).await?[0].last_status().into()
        }
        ["wait", "stopped", ..] => {
            wait::tasks_stopped(session, &tasks, timeout).await?[0].last_status().into()
        }
        ["wait", "stable", ..] => {
            wait::services_stable(session, &services, timeout).await?[0].status().into()
        }
        ["wait", "inactive"] => {
            wait::services_inactive(session, &services, timeout).await?[0].status().into()
        }
        _ => panic!("unknown action {action}"),
    })
}

async fn sizes<R: Operation>(
    client: &Client,
    request: Value,
    size: fn(R::Response) -> usize,
) -> Result<String, Failure> {
    let pages = api::pages(client, berth_client::json::from_value::<R>(&request).unwrap());
    let sizes: Vec<String> = pages.map_ok(|page| size(page).to_string()).try_collect().await?;
    Ok(sizes.join(","))
}
