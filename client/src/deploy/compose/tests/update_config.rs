//! Tests the order and the pace in which a Compose service's tasks are replaced.

use berth_proto::ecs::v1::DeploymentConfiguration;

use super::mapped;

fn configuration(keys: &str) -> (DeploymentConfiguration, String) {
    let manifest = mapped(&format!("services: {{web: {{image: a, restart: always, {keys}}}}}"));
    (
        manifest.services[0].request.deployment_configuration.clone().unwrap_or_default(),
        manifest.notes.concat(),
    )
}

#[test]
fn replicas_that_must_stop_first_are_replaced_one_at_a_time() {
    for (keys, maximum_percent, parallelism) in [
        ("deploy: {replicas: 3}", None, None),
        ("deploy: {update_config: {parallelism: 2}}", None, Some(2)),
        ("deploy: {update_config: {order: stop-first}}", Some(100), Some(1)),
        ("deploy: {update_config: {order: stop-first, parallelism: 0}}", Some(100), Some(0)),
        ("deploy: {placement: {max_replicas_per_node: 1}}", Some(100), Some(1)),
        (
            "deploy: {placement: {max_replicas_per_node: 1}, update_config: {order: start-first}}",
            Some(200),
            Some(1),
        ),
        ("deploy: {mode: global}", None, Some(1)),
        ("network_mode: host", Some(100), Some(1)),
        ("container_name: cron", Some(100), Some(1)),
        ("container_name: cron, deploy: {update_config: {order: start-first}}", None, None),
    ] {
        let (found, _) = configuration(keys);
        let found = (found.maximum_percent, found.rolling_update.and_then(|it| it.parallelism));
        assert_eq!(found, (maximum_percent, parallelism), "{keys}");
    }
}

#[test]
fn a_named_container_with_a_published_port_starts_first_with_a_note() {
    let (found, notes) = configuration("container_name: site, ports: ['80:80']");
    assert!(found.maximum_percent.is_none() && notes.contains("may overlap"), "{notes}");
}

#[test]
fn times_and_the_failure_ratio_are_obeyed() {
    let (found, notes) = configuration(
        "deploy: {replicas: 10, update_config: {delay: 1500ms, monitor: 1m, max_failure_ratio: 0.25}}",
    );
    let pace = found.rolling_update.unwrap();
    assert_eq!((pace.delay_seconds(), pace.monitor_seconds()), (2, 60));
    assert_eq!(found.deployment_circuit_breaker.unwrap().threshold_configuration.unwrap().value(), 3);
    assert!(!notes.contains("no effect"), "{notes}");
    assert!(configuration("deploy: {update_config: {max_failure_ratio: 7}}").1.contains("out of range"));
}

fn of_service(keys: &str) -> (DeploymentConfiguration, String) {
    let manifest =
        mapped(&format!("services: {{app: {{restart: always, {keys}}}}}\nvolumes: {{data: {{}}}}"));
    (
        manifest.services[0].request.deployment_configuration.clone().unwrap_or_default(),
        manifest.notes.concat(),
    )
}

#[test]
fn a_member_that_its_peers_know_by_address_stops_first() {
    for (keys, stops_first) in [
        ("image: redis:7, command: redis-server /etc/s.conf --sentinel", true),
        ("image: redis:7, command: [sh, -c, 'echo port 26379 > /s.conf && redis-sentinel /s.conf']", true),
        ("image: bitnami/redis-sentinel:7, ports: ['26379']", true),
        ("image: redis:7, command: redis-server --cluster-enabled yes", true),
        ("image: hashicorp/consul:1.20", true),
        ("image: bitnami/redis-sentinel:7, deploy: {update_config: {order: start-first}}", false),
        ("image: provectuslabs/kafka-ui", false),
        ("image: shop, command: worker --broker kafka", false),
        ("image: redis:7", false),
    ] {
        let (found, notes) = of_service(keys);
        assert_eq!(found.maximum_percent == Some(100), stops_first, "{keys}");
        assert_eq!(notes.contains("by its address"), stops_first, "{keys}");
    }
}

#[test]
fn only_a_declaration_shares_a_volume_and_never_that_of_a_database() {
    let declared = "deploy: {update_config: {order: start-first}}";
    for (keys, order, is_shared, note) in [
        ("image: shop, volumes: ['data:/uploads'], ports: ['80:80']", "", false, "each update pauses it"),
        ("image: shop, volumes: ['data:/uploads'], ports: ['80:80']", declared, true, ""),
        ("image: shop, volumes: ['data:/uploads']", "", false, ""),
        ("image: shop, volumes: ['data:/uploads:ro'], ports: ['80:80']", "", false, ""),
        (
            "image: shop, volumes: ['data:/d'], ports: ['80:80'], environment: {DB: 'sqlite:///d/db'}",
            "",
            false,
            "",
        ),
        ("image: postgres:17, volumes: ['data:/d'], ports: ['5432:5432']", "", false, ""),
        ("image: postgres:17, volumes: ['data:/d']", declared, false, "two postgres processes"),
        ("image: own, volumes: ['data:/var/lib/mysql']", declared, false, "two mysql processes"),
        // The image declares a volume of its own.
        ("image: mongo:8", declared, false, ""),
        ("image: shop, volumes: ['data:/d'], x-berth: {backup: {recover: true}}", declared, false, ""),
    ] {
        let (found, notes) = of_service(&format!("{keys}, {order}"));
        assert_eq!(found.shares_volumes(), is_shared, "{keys}, {order}");
        assert_eq!(notes.contains("start-first"), !note.is_empty(), "{keys}, {order}: {notes}");
        assert!(notes.contains(note), "{keys}, {order}: {notes}");
    }
}
