//! Tests of mapping Compose files to ECS services.

use super::super::manifest::{Condition, Transport};
use super::*;
use crate::image::{Architecture, Dockerfile};

mod constraints;
mod files;
mod secret_variables;
mod storage;
mod update_config;

fn read_for(yaml: &str, target: &Target) -> Result<Manifest, Vec<String>> {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("compose.yaml");
    std::fs::write(&file, yaml).unwrap();
    let options = load::Options { files: vec![file], name: Some("shop".to_owned()), ..Default::default() };
    read(&load::load(&options)?, target)
}

fn mapped(yaml: &str) -> Manifest {
    read_for(yaml, &Target::new("shop")).unwrap()
}

/// Returns a task definition's mounts: for each container path, the volume's name and its persistent volume, if any.
fn mounts(manifest: &Manifest, index: usize) -> Vec<(&str, Option<&str>)> {
    let container = &manifest.definitions[index].container_definitions[0];
    let persistent = |name| container.docker_labels.get(&format!("berth.volume.{name}")).map(String::as_str);
    container.mount_points.iter().map(|one| (one.source_volume(), persistent(one.source_volume()))).collect()
}

#[test]
fn a_job_is_a_migration_even_if_the_service_that_waits_for_it_is_left_out() {
    for profiles in ["[]", "[inactive]"] {
        let mut manifest = mapped(&format!(
            "
services:
  migrate: {{image: a, restart: 'no'}}
  report: {{image: a, restart: 'no'}}
  web: {{image: a, profiles: {profiles}, depends_on: {{migrate: {{condition: service_completed_successfully}}}}}}"
        ));
        let services = vec!["migrate".to_owned(), "report".to_owned()];
        crate::deploy::Selection { services, ..Default::default() }.narrow(&mut manifest);
        let content = manifest.content();
        let migrations: Vec<bool> = content.services.iter().map(|service| service.is_migration).collect();
        assert_eq!(migrations, [true, false], "{profiles}");
    }
}

#[test]
fn the_host_gateway_gets_a_note_unless_its_target_runs_everywhere() {
    for (mode, is_noted) in [("replicated", true), ("global", false)] {
        let app = "app: {image: a, extra_hosts: ['host:host-gateway']}";
        let manifest = mapped(&format!(
            "services: {{{app}, node: {{image: a, network_mode: host, deploy: {{mode: {mode}}}}}}}"
        ));
        assert_eq!(manifest.notes.concat().contains("node may run on another"), is_noted);
    }
}

#[test]
fn a_service_has_its_aliases_on_each_of_its_networks() {
    let manifest = mapped(
        "
services:
  db: {image: a, container_name: main_db, networks: {back: {aliases: [sql.example.com]}, front: }}
  app: {image: a, links: ['db:store'], networks: [front]}
networks: {back: {internal: true}, front: {name: edge, external: true}}",
    );
    let networks: Vec<_> =
        manifest.networks.iter().map(|one| (one.group.as_str(), one.is_internal)).collect();
    assert_eq!(networks, [("compose/default/shop_back", true), ("compose/default/edge", false)]);
    let aliases =
        &manifest.services[0].request.service_connect_configuration.as_ref().unwrap().network_aliases;
    assert_eq!(aliases[0].names, ["db", "main_db", "sql.example.com", "store"]);
    assert_eq!(aliases[1].names, ["db", "main_db", "store"]);
}

#[test]
fn ports_are_published_but_expose_is_not() {
    let manifest = mapped(
        "services: {a: {image: a, expose: [9], ports: ['53:53', '53:53/udp', '127.0.0.1:81-82:91-92']}}",
    );
    let ports: Vec<_> = manifest.services[0]
        .exposed
        .iter()
        .map(|one| (one.at, one.port, one.transport, one.host_addresses.len()))
        .collect();
    assert_eq!(
        ports,
        [(53, 53, Transport::Both, 0), (81, 91, Transport::Tcp, 1), (82, 92, Transport::Tcp, 1)]
    );
    let bridge = Target { has_task_network: false, ..Target::new("shop") };
    let manifest = read_for("services: {a: {image: a, expose: [9]}}", &bridge).unwrap();
    assert!(manifest.definitions[0].container_definitions[0].port_mappings.is_empty());
    assert!(read_for("services: {a: {image: a, ports: ['127.0.0.1:80:80']}}", &bridge).is_err());
}

#[test]
fn an_ipv4_host_address_keeps_a_port_off_ipv6() {
    for (ports, expected) in [
        ("'80:80'", "Unspecified "),
        ("'0.0.0.0:80:80'", "Ipv4 "),
        ("'127.0.0.1:80:80'", "Ipv4 127.0.0.1"),
        ("'[::1]:80:80'", "Both 127.0.0.1,::1"),
        ("'[fd00::1]:80:80'", "Both fd00::1"),
        ("'0.0.0.0:80:80', '[::]:80:80'", "Both "),
        ("'0.0.0.0:80:80', '[::1]:80:80'", "Ipv4 "),
        ("'0.0.0.0:80:80', '80:80/udp'", "Ipv4 "),
    ] {
        let manifest = mapped(&format!("services: {{a: {{image: a, ports: [{ports}]}}}}"));
        let port = &manifest.services[0].exposed[0];
        assert_eq!(format!("{:?} {}", port.families, port.host_addresses.join(",")), expected, "{ports}");
    }
}

#[test]
fn a_service_on_a_shared_network_mixes_host_ports_and_load_balancers() {
    let yaml = "
services:
  a: {image: a, ports: ['81:91', {target: 53, published: 5353, protocol: udp, mode: host}]}
  b: {image: a, ports: [{target: 80, published: 8080, host_ip: 127.0.0.1, mode: host}]}";
    let manifest = mapped(yaml);
    assert_eq!(
        manifest.definitions[0].container_definitions[0].docker_labels["berth.host-port.udp.5353"],
        "53"
    );
    let balanced: Vec<u16> = manifest.services.iter().flat_map(|it| &it.exposed).map(|it| it.at).collect();
    assert_eq!(balanced, [81, 8080]);
    assert!(manifest.notes.iter().any(|note| note.ends_with("has no effect with `host_ip`")));
    assert!(read_for(&yaml.replace("8080", "5353"), &Target::new("shop")).is_err());
}

#[test]
fn data_on_a_host_is_persistent_for_every_service_that_mounts_it() {
    let manifest = mapped("
services:
  one: {image: a, volumes: ['data:/a', '/srv/app-x:/b', '/srv/app/x:/c:ro', '/var/run/docker.sock:/d', 'nas:/e', '/files']}
  two: {image: a, volumes_from: ['one:ro']}
volumes: {data: , nas: {driver_opts: {type: nfs, o: addr=nas, device: ':/x'}}}");
    let own = mounts(&manifest, 0);
    assert_eq!(own[0], ("shop_data", Some("shop_data")));
    assert_ne!(own[1].0, own[2].0);
    assert_eq!(
        own.iter().map(|one| one.1.is_some()).collect::<Vec<_>>(),
        [true, true, false, false, false, true]
    );
    assert_eq!(mounts(&manifest, 1), own);
    assert!(
        manifest.definitions[1].container_definitions[0].mount_points.iter().all(ecs::MountPoint::read_only)
    );
}

#[test]
fn a_legacy_volume_keeps_its_docker_name_even_after_an_unmount() {
    let old = ecs::Volume {
        name: Some("data".to_owned()),
        docker_volume_configuration: Some(Default::default()),
        ..Default::default()
    };
    let mut deployed = ecs::TaskDefinition { volumes: vec![old], ..Default::default() };
    let kept = [("data", Some("shop_data"))];
    for (volumes, expected) in [("'data:/a'", &kept[..]), ("", &[]), ("'data:/a'", &kept)] {
        let target =
            Target { bare_volumes: bare_volumes(&deployed).into_iter().collect(), ..Target::new("shop") };
        let yaml = format!("services: {{db: {{image: a, volumes: [{volumes}]}}}}\nvolumes: {{data: }}");
        let mut manifest = read_for(&yaml, &target).unwrap();
        assert_eq!(mounts(&manifest, 0), expected);
        let next = manifest.definitions.remove(0);
        (deployed.container_definitions, deployed.volumes) = (next.container_definitions, next.volumes);
    }
}

#[test]
fn jobs_run_once_and_before_the_services_that_need_them() {
    let manifest = mapped("
services:
  app: {image: a, restart: 'on-failure:2', expose: [80], depends_on: {migrate: {condition: service_completed_successfully}}}
  migrate: {image: a}
  queue: {image: a}
  seed: {image: a, restart: on-failure}");
    let rows: Vec<_> = manifest
        .services
        .iter()
        .map(|one| {
            (
                one.request.service_name(),
                one.is_one_shot,
                one.request.restart_policy.map(|it| it.max_attempts),
            )
        })
        .collect();
    assert_eq!(
        rows,
        [
            ("shop-migrate", true, Some(Some(0))),
            ("shop-queue", false, None),
            ("shop-seed", true, Some(None)),
            ("shop-app", false, Some(Some(2)))
        ]
    );
    assert_eq!(manifest.services[3].depends_on[0].condition, Condition::Completed);
}

#[test]
fn all_unsupported_keys_are_reported_at_once() {
    let yaml = "
services:
  a: {image: a, build: {size: 1}, colour: red, ports: ['80:80'], networks: {lan: {ipv4_address: 10.0.0.2}}}
  b: {image: a, restart: sometimes, ports: ['80:81', '9:9/sctp']}
networks: {lan: {driver: macvlan}}";
    let errors = read_for(yaml, &Target::new("shop")).unwrap_err().join("\n");
    for part in
        ["`build.size`", "`colour`", "ipv4_address", "sometimes", "port 80 is also", "sctp", "macvlan"]
    {
        assert!(errors.contains(part), "{part}: {errors}");
    }
}

#[test]
fn build_keys_become_arguments_of_docker_build() {
    let manifest = mapped(
        "
services:
  web:
    build:
      context: /src
      dockerfile: docker/Web
      args: [A=1, BERTH_UNSET_VARIABLE]
      target: release
      no_cache: true
      platforms: [linux/arm64, linux/amd64, linux/s390x]
      extra_hosts: ['db:10.0.0.1']
      ulimits: {nofile: {soft: 1, hard: 2}}
      ssh: [default]
      secrets: [key, {source: token, target: npm}]
      tags: [other]
secrets: {key: {file: '/a,b'}, token: {content: hidden}}",
    );
    let build = &manifest.builds[0].build;
    assert_eq!(build.dockerfile, Dockerfile::Path("/src/docker/Web".into()));
    assert_eq!(build.architectures, [Architecture::Amd64, Architecture::Arm64]);
    assert_eq!(
        build.flags.join(" "),
        "--build-arg=A=1 --no-cache=true --ssh=default --target=release --add-host=db:10.0.0.1 --ulimit=nofile=1:2 \
         --secret=id=key,\"src=/a,b\" --secret=id=npm,env=BERTH_BUILD_SECRET_0"
    );
    assert_eq!(build.variables, [("BERTH_BUILD_SECRET_0".to_owned(), "hidden".to_owned())]);
    assert!(manifest.secrets.is_empty(), "a build secret is not stored in the cluster");
    for part in ["`build.tags` has no effect", "linux/s390x"] {
        assert!(manifest.notes.iter().any(|note| note.contains(part)), "{part}: {:?}", manifest.notes);
    }
}

#[test]
fn a_service_with_image_and_build_is_built_by_default() {
    let yaml = "
services:
  web: {image: app, build: ., pull_policy: build}
  worker: {image: app}
  vendor: {image: vendor, build: ., pull_policy: always}";
    let manifest = mapped(yaml);
    let families: Vec<_> = manifest.builds.iter().map(|one| one.families.join(" ")).collect();
    assert_eq!(families, ["shop-web shop-worker"]);
    let no_build = Target { may_build: false, ..Target::new("shop") };
    assert!(read_for(yaml, &no_build).unwrap().builds.is_empty());
    let errors = read_for("services: {web: {build: .}}", &no_build).unwrap_err();
    assert_eq!(errors, ["service web: `--no-build` needs an `image`"]);
}

#[test]
fn a_port_range_past_the_limit_gets_one_error() {
    for ports in ["1-65535", "1-65535:1-65535"] {
        let errors =
            read_for(&format!("services: {{a: {{image: a, ports: ['{ports}']}}}}"), &Target::new("shop"));
        let errors = errors.err().unwrap();
        assert!(
            matches!(&errors[..], [error] if error.contains("more than 250 published ports")),
            "{errors:?}"
        );
    }
}

#[test]
fn a_project_expires_as_a_whole_and_only_its_entry_points_sleep() {
    let yaml = "
x-berth: {expires: 1h}
services:
  db: {image: a, x-berth: {idle: ''}}
  web: {image: a, depends_on: [db], x-berth: {idle: 10m}}";
    let times = |it: &DesiredService| (it.request.idle_seconds, it.request.expires_in_seconds);
    let times: Vec<_> = mapped(yaml).services.iter().map(times).collect();
    assert_eq!(times, [(None, Some(3_600)), (Some(600), Some(3_600))]);
    assert!(mapped(yaml).notes.join("\n").contains("are deleted, in 60m"));
    let notes = mapped(&yaml.replace("expires", "expire")).notes.join("\n");
    assert!(notes.contains("`x-berth.expire` has no effect") && notes.contains("call it by name"), "{notes}");
    assert!(mapped(&yaml.replace("1h", "7")).notes.join("\n").contains("has no unit, and means 7 seconds"));
    for (from, to, expected) in [("''", "1m", "web depends on it"), ("1h", "soon", "not a duration")] {
        let errors = read_for(&yaml.replace(from, to), &Target::new("shop")).unwrap_err();
        assert!(errors[0].contains(expected), "{errors:?}");
    }
}

#[test]
fn a_service_overrides_the_priority_and_the_strategy_of_its_project() {
    let yaml = "
x-berth: {priority: -5, placement_strategy: [spread=zone, binpack=memory]}
services:
  a: {image: a, x-berth: {priority: '', placement_strategy: ''}}
  b: {image: a, x-berth: {priority: '0', placement_strategy: default}}
  c: {image: a, deploy: {mode: global}, x-berth: {}}";
    let manifest = mapped(yaml);
    let settings =
        manifest.services.iter().map(|it| (it.request.priority, it.request.placement_strategy.len()));
    assert_eq!(Vec::from_iter(settings), [(Some(-5), 2), (Some(0), 0), (Some(-5), 0)]);
    assert!(!manifest.notes.concat().contains("no effect"));
    for (from, to, expected) in [
        ("-5", "1001", "project shop: `x-berth.priority`"),
        ("'0'", "high", "service b: `x-berth.priority`"),
        ("spread=zone", "default", "cannot be combined"),
        ("default", "tight", "not a placement strategy"),
        ("{}", "{placement_strategy: random}", "global service"),
    ] {
        let errors = read_for(&yaml.replace(from, to), &Target::new("shop")).unwrap_err();
        assert!(errors.len() == 1 && errors[0].contains(expected), "{errors:?}");
    }
}

#[test]
fn labels_for_traefik_get_a_note_with_the_settings_that_replace_them() {
    let notes =
        |labels: &str| mapped(&format!("services: {{app: {{image: a, labels: {labels}}}}}")).notes.join("\n");
    let port = "traefik.http.services.app.loadbalancer.server.port: 3000";
    for (rule, expected) in [
        ("Host(`a.test`) || Host(`b.test`)", "`x-berth: {domain: [a.test, b.test]}` and `expose: [3000]`"),
        (
            "Host(`a.test`) && PathPrefix(`/api`)",
            "{paths: {/api: app:3000}}` to the service with `x-berth: {domain: [a.test]}",
        ),
        ("Host(`", "publish its port"),
    ] {
        let found = notes(&format!("{{traefik.http.routers.app.rule: '{rule}', {port}}}"));
        assert!(found.contains(expected), "{found}");
    }
    assert!(!notes(&format!("{{traefik.enable: false, {port}}}")).contains("Traefik"));
}
