//! Holds the server against `docs/reference/roles.md`: what each role may call, and what it sees of another cluster.
//!
//! `BERTH_UPDATE=1` rewrites that page's table.

use std::collections::{BTreeMap, BTreeSet};

use berth_process::token::Signer;
use berth_proto::admin::v1::CreateAccessKeyRequest;
use berth_proto::ecs::v1 as ecs;
use berth_types::core::pattern::matches_wildcard;
use berth_types::iam::access_key::Role;
use berth_types::iam::built_in;
use prost::Message as _;
use prost_reflect::{DynamicMessage, MethodDescriptor};
use serde_json::Value;
use tonic::service::interceptor::InterceptedService;

use super::controller::Controller;
use super::generated::{path, seeded, send};
use super::policies::{filled, texts};
use crate::api::auth::Principal;
use crate::api::authorization::Call;
use crate::api::descriptors::POOL;
use crate::services;

const PAGE: &str = "../docs/reference/roles.md";
const HEAD: &str = "| Service | Viewer | Deployer | Cluster viewer | Cluster deployer | Cluster administrator | Operations |\n|---|---|---|---|---|---|---|\n";

/// Returns a controller with resources in the cluster `default`, and requests for each operation: those that made the
/// resources, an empty one, a full one, and one for each field.
async fn samples() -> (Controller, Vec<(MethodDescriptor, Vec<DynamicMessage>)>) {
    let (controller, mut seeds) = Box::pin(seeded()).await;
    let team = ecs::CreateClusterRequest { cluster_name: Some("team".into()), ..Default::default() };
    controller.clusters().create_cluster(team).await.unwrap();
    let (texts, mut all) = (texts(&seeds), Vec::new());
    for method in POOL.services().flat_map(|service| service.methods().collect::<Vec<_>>()) {
        let empty = DynamicMessage::new(method.input());
        let (full, mut requests) =
            (filled(empty.clone(), &texts, 1), seeds.remove(&path(&method)).unwrap_or_default());
        for (field, value) in full.fields() {
            let mut request = empty.clone();
            request.set_field(&field, value.clone());
            requests.push(request);
        }
        requests.extend([empty, full]);
        all.extend(services::operations().get(&path(&method)).map(|_| (method, requests)));
    }
    (controller, all)
}

async fn key(controller: &Controller, role: &str, cluster: &str) -> (String, String) {
    let request = CreateAccessKeyRequest { role: role.into(), cluster: cluster.into(), ..Default::default() };
    let made = controller.admin().create_access_key(request).await.unwrap().into_inner();
    (made.access_key.unwrap().access_key_id, made.secret_access_key)
}

fn granted(policy: &str) -> Vec<String> {
    let document: Value =
        serde_json::from_str(built_in::get(policy).unwrap().document().unwrap().text()).unwrap();
    let allowing = document["Statement"].as_array().unwrap().iter().filter(|it| it["Effect"] == "Allow");
    allowing
        .flat_map(|it| it["Action"].as_array().unwrap())
        .map(|it| it.as_str().unwrap().to_owned())
        .collect()
}

#[tokio::test]
async fn each_role_may_call_what_the_table_says() {
    let (controller, samples) = Box::pin(samples()).await;
    let mut columns = Vec::new();
    for (role, policy, cluster) in [
        ("viewer", "BerthViewer", ""),
        ("deployer", "BerthDeployer", ""),
        ("viewer", "BerthClusterViewer", "team"),
        ("deployer", "BerthClusterDeployer", "team"),
        ("admin", "BerthClusterAdmin", "team"),
    ] {
        assert!(!granted(policy).iter().any(|it| it.starts_with("berth:") && it.contains('*')), "{policy}");
        columns.push((key(&controller, role, cluster).await.0, granted(policy)));
    }
    let (authorizer, view) = (controller.api.authorizer(services::operations()), controller.view());
    let mut rows = BTreeMap::<_, BTreeSet<String>>::new();
    for (method, requests) in &samples {
        let (path, encoded) = (path(method), Vec::from_iter(requests.iter().map(|it| it.encode_to_vec())));
        let needs = Vec::from_iter(
            encoded.iter().map(|request| services::operations().inspect(&path, request, &view)),
        );
        let cell = |(id, granted): &(String, Vec<String>)| {
            let principal = Principal {
                user: Some(view.user_arn(view.user(id).unwrap()).into()),
                ..Principal::of_key(id.as_str(), Role::User)
            };
            let call = Call { principal: &principal, region: None, path: &path, granted_by: None };
            let is_granted = |action: &str| granted.iter().any(|pattern| matches_wildcard(action, pattern));
            if encoded.iter().any(|request| authorizer.probe_encoded(call, request).is_ok()) {
                "yes"
            } else if needs
                .iter()
                .any(|all| !all.is_empty() && all.iter().all(|(action, _)| is_granted(action)))
            {
                "own"
            } else {
                "no"
            }
        };
        let service = method.full_name().split('.').nth(1).unwrap();
        let cells = Vec::from_iter(columns.iter().map(cell)).join(" | ");
        rows.entry((service, cells)).or_default().insert(method.name().to_owned());
    }
    let mut table = String::new();
    for ((service, cells), names) in rows {
        table += &format!("| `{service}` | {cells} | {} |\n", Vec::from_iter(names).join(", "));
    }
    let page = std::fs::read_to_string(PAGE).unwrap();
    let (text, listed) = page.split_once(HEAD).unwrap();
    if std::env::var_os("BERTH_UPDATE").is_some() {
        return std::fs::write(PAGE, [text, HEAD, &table].concat()).unwrap();
    }
    let changed = Vec::from_iter(table.lines().filter(|line| !listed.contains(line)));
    assert!(listed == table, "If this is intended, run the test with BERTH_UPDATE=1: {changed:#?}");
}

#[tokio::test]
async fn only_the_listed_reads_name_another_cluster() {
    let (controller, samples) = Box::pin(samples()).await;
    let mut definition = super::fixture::small_definition("db");
    definition.container_definitions[0].docker_labels.insert("berth.volume.data".into(), "ledger".into());
    let host = Some(ecs::HostVolumeProperties { source_path: Some("/srv".into()) });
    definition.volumes = vec![ecs::Volume { name: Some("data".into()), host, ..Default::default() }];
    definition.container_definitions[0].mount_points = vec![ecs::MountPoint {
        source_volume: Some("data".into()),
        container_path: Some("/data".into()),
        read_only: None,
    }];
    controller.define(definition).await;
    controller.serve("payroll", "db", 1).await;
    let (before, mut host) = (controller.view(), super::fixture::instance_registration("a"));
    let required = before.task_definitions().flat_map(|it| &it.facts.required_attributes).map(String::as_str);
    let names = BTreeSet::from_iter(
        required.chain([berth_types::volume::CAPABILITY, berth_types::ecs::lease::CAPABILITY]),
    );
    host.attributes = names.into_iter().map(|name| super::fixture::attribute(name, "")).collect();
    controller.instances().register_container_instance(host).await.unwrap();
    controller.run("db").await;
    let view = controller.view();
    assert!(berth_state::backup::view::entries(&view).any(|it| it.volume.is_some()));
    let mut names =
        ["ledger", "payroll", "preview", "default/", "shop.example.test"].map(str::to_owned).to_vec();
    names
        .extend(view.tasks().map(|it| it.id.to_string()).chain(view.instances().map(|it| it.id.to_string())));
    let (id, secret) = key(&controller, "admin", "team").await;
    let team =
        InterceptedService::new(controller.channel(), Signer::new(&id, secret, controller.clock.clone()));
    let (mut naming, mut answered) = (BTreeSet::new(), 0);
    for (method, requests) in samples.iter().filter(|(method, _)| !method.is_server_streaming()) {
        let verbs =
            ["BatchGet", "Describe", "Discover", "Explain", "Filter", "Get", "List", "Lookup", "Read"];
        for request in requests.iter().filter(|_| verbs.iter().any(|verb| method.name().starts_with(verb))) {
            let mut in_own_cluster = request.clone();
            drop(
                in_own_cluster.try_set_field_by_name("cluster", prost_reflect::Value::String("team".into())),
            );
            for request in [request, &in_own_cluster] {
                // This refills the key's rate limit.
                controller.advance_clock(1);
                let Ok(response) = send(team.clone(), method, request, "us-east-1").await else { continue };
                let (asked, text) = (request.to_string(), response.to_string());
                answered += 1;
                if names.iter().any(|name| text.contains(name) && !asked.contains(name)) {
                    naming.insert(format!(
                        "`{}.{}`",
                        method.full_name().split('.').nth(1).unwrap(),
                        method.name()
                    ));
                }
            }
        }
    }
    assert!(answered > 300, "only {answered} requests were answered");
    let list = format!("\n{}.\n", Vec::from_iter(naming).join(", "));
    assert!(
        std::fs::read_to_string(PAGE).unwrap().contains(&list),
        "{PAGE} does not list exactly these: {list}"
    );
}
