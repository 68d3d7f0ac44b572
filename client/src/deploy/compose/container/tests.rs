//! Tests of the task definitions and messages that Compose service keys produce.

use serde_json::json;

use super::*;

/// Converts a Compose service `web` with the given `keys` to a task definition. The project's secret `key` has the
/// content `secret`.
fn map_with(keys: &str, others: &str, secret: &[u8]) -> (MappedDefinition, Report) {
    let dir = tempfile::tempdir().unwrap();
    let file = format!(
        "name: shop\nsecrets: {{key: {{file: key}}}}\nservices: {{web: {{image: web, {keys}}}, {others}}}"
    );
    std::fs::write(dir.path().join("compose.yaml"), file).unwrap();
    std::fs::write(dir.path().join("key"), secret).unwrap();
    let host = load::Host { current_dir: dir.path().into(), environment: [].into(), read: &load::read_file };
    let project = load::load_from(&load::Options::default(), &host).unwrap();
    assert!(
        entries(&project.model["services"]["web"]).all(|(key, _)| KEYS.contains(&key.as_str())
            || ["networks", "deploy", "volumes"].contains(&key.as_str()))
    );
    let mut report = Report::default();
    (definition(&project, "web", "shop-web", &mut report), report)
}

fn options(mapped_definition: &MappedDefinition) -> ecs::DockerOptions {
    mapped_definition.definition.container_definitions[0].docker_options.clone().unwrap_or_default()
}

#[test]
fn keys_map_to_ecs_fields_where_possible() {
    let rows = [
        ("entrypoint: [], command: [sh]", json!({"entryPoint": [""], "command": ["sh"]})),
        ("entrypoint: ''", json!({"entryPoint": [""], "dockerOptions": {"clearEntryPoint": true}})),
        ("healthcheck: {disable: true}", json!({})),
        (
            "healthcheck: {test: ok, interval: 1m30s}",
            json!({"healthCheck": {"command": ["CMD-SHELL", "ok"], "interval": 90, "timeout": 30}}),
        ),
        (
            "healthcheck: {test: ok, interval: 500ms, retries: 30}",
            json!({
                "healthCheck": {"command": ["CMD-SHELL", "ok"], "interval": 5, "timeout": 30, "retries": 10},
                "dockerOptions": {"healthCheck": {"intervalMs": 500, "retries": 30}},
            }),
        ),
        (
            "mem_limit: 1g, mem_reservation: 64m, memswap_limit: 1.5g, shm_size: 128mb",
            json!({
                "memory": 1024, "memoryReservation": 64, "linuxParameters": {"maxSwap": 512, "sharedMemorySize": 128},
            }),
        ),
        ("cpus: 1.5", json!({"dockerOptions": {"cpuLimit": 1536}})),
        ("deploy: {resources: {limits: {cpus: '0'}, reservations: {cpus: '0.25'}}}", json!({"cpu": 256})),
        (
            "cap_add: [cap_net_admin, BPF]",
            json!({"linuxParameters": {"capabilities": {"add": ["NET_ADMIN"]}}, "dockerOptions": {"capAdd": ["BPF"]}}),
        ),
        (
            "security_opt: ['seccomp=key', 'label:disable']",
            json!({"dockerSecurityOptions": ["seccomp={}"], "dockerOptions": {"securityOptions": ["label:disable"]}}),
        ),
        (
            "ulimits: {memlock: -1, core: {soft: 0, hard: 2}}",
            json!({"ulimits": [
                {"name": "core", "softLimit": 0, "hardLimit": 2}, {"name": "memlock", "softLimit": -1, "hardLimit": -1},
            ]}),
        ),
        (
            "tmpfs: /run/, volumes: [{type: tmpfs, target: /a, tmpfs: {size: 1k, mode: 01777}}]",
            json!({"dockerOptions": {"tmpfs": {"/run": "", "/a": "size=1024,mode=1777"}}}),
        ),
        (
            "dns: 192.0.2.1, extra_hosts: ['a:::1']",
            json!({"dockerOptions": {"names": {"dnsServers": ["192.0.2.1"], "extraHosts": ["a:::1"]}}}),
        ),
        (
            "logging: {options: {max-file: 3}}",
            json!({"logConfiguration": {"logDriver": "json-file", "options": {"max-file": "3"}}}),
        ),
        ("gpus: [{count: 2}]", json!({"resourceRequirements": [{"type": "GPU", "value": "2"}]})),
    ];
    for (keys, members) in rows {
        let mut expected =
            json!({"name": "web", "image": "web", "essential": true, "memoryReservation": 128});
        entries(&members).for_each(|(name, value)| expected[name] = value.clone());
        if !keys.contains("healthcheck") {
            expected["dockerLabels"]["berth.image-health-check"] = json!("true");
        }
        let expected = json!({"family": "shop-web", "containerDefinitions": [expected]});
        let (mapped, report) = map_with(keys, "", b"{ }");
        assert_eq!(Some(mapped.definition), crate::json::from_value(&expected).ok(), "{keys}");
        assert!(report.errors.is_empty() && report.notes.is_empty(), "{keys}: {report:?}");
    }
}

#[test]
fn every_rejected_key_is_reported_at_once() {
    let keys = [
        "mem_limit: 1m",
        "cpus: 500",
        "pid: 'container:other'",
        "healthcheck: {test: ok, intervall: 1s}",
        "logging: {driver: loki}",
        "cap_add: [FLY]",
        "sysctls: [vm.max_map_count=1]",
        "ulimits: {nofile: {soft: 2, hard: 1}}",
        "stop_signal: SIGNOPE",
        "platform: windows/amd64",
        "labels: [berth.task=1]",
        "tmpfs: [tmp]",
        "hostname: a b",
        "post_start: [{command: ls}]",
        "secrets: [{source: key, target: ../a}]",
        "deploy: {resources: {limit: {}}}",
    ];
    let errors = map_with(&keys.join(", "), "", b"").1.errors;
    assert_eq!(errors.len(), keys.len(), "{errors:#?}");
    for key in keys.map(|key| key.split(':').next().unwrap()) {
        assert!(errors.iter().any(|error| error.starts_with(&format!("service web: `{key}"))), "{key}");
    }
}

#[test]
fn a_difference_from_compose_gets_a_note() {
    for keys in ["dns: 192.0.2.1", "cpus: 0.005", "gpus: all", "stop_grace_period: 0s", "attach: false"] {
        let report = map_with(keys, "db: {image: db}", b"").1;
        assert_eq!((report.errors.len(), report.notes.len()), (0, 1), "{keys}: {report:?}");
    }
}

#[test]
fn an_awaited_service_uses_the_health_check_of_its_image() {
    let client = "client: {image: client, depends_on: {web: {condition: service_healthy}}}";
    assert!(options(&map_with("", client, b"").0).health_check.unwrap().from_image());
    assert!(map_with("healthcheck: {test: [NONE]}", client, b"").1.errors[0].contains("is disabled"));
}

#[test]
fn the_definition_changes_exactly_when_a_secret_does() {
    let [first, same, changed] =
        [b"one", b"one", b"two"].map(|content| map_with("secrets: [key]", "", content).0);
    assert_eq!(first.definition, same.definition);
    assert_ne!(first.definition, changed.definition);
    let file = &options(&first).files[0];
    assert_eq!(file.path(), "/run/secrets/key");
    assert_eq!(first.secrets, [(file.secret_ids[0].clone(), b"one".to_vec())]);
}
