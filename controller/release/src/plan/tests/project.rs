//! Builds the files of a project from a few lines of text, and the cluster that runs them.

use berth_client::deploy::deployed::{CHECKSUM, definition_checksum, new_tag};
use berth_client::json::{from_value, to_value};
use berth_proto::admin::v1::{DescribeExposedPortsResponse, Domain, ProjectService, SecretValue};
use berth_proto::convention::Release;
use berth_proto::ecs::v1 as ecs;
use serde_json::json;

use crate::desired::{Desired, Requested as _};
use crate::observe::{Observed, Surroundings};
use crate::secret::Stored;
use crate::{Facts, service};

/// Each line is a service: its name, its image, and any of `job`, `command`, `after=SERVICE`, `completed=JOB`, `volume=NAME`,
/// `port=NUMBER`, `domain=NAME`, `variable=VALUE` and `secret=VALUE`.
pub(super) fn files(text: &str) -> Desired {
    let mut desired = Desired { name: "shop".to_owned(), ..Default::default() };
    desired.options.prune = true;
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let mut words = line.split_whitespace();
        let name = words.next().unwrap();
        let mut container = json!({"name": "main", "image": words.next().unwrap()});
        let mut volumes = json!([]);
        let mut service = json!({"request": {"serviceName": name, "taskDefinition": name}});
        for word in words {
            match word.split_once('=').unwrap_or((word, "")) {
                ("job", _) => service["oneShot"] = json!(true),
                ("command", _) => {
                    let command = Release {
                        container: "main".to_owned(),
                        command: vec!["migrate".to_owned()],
                        timeout_minutes: 1,
                    };
                    service["request"]["deploymentConfiguration"] =
                        json!({"lifecycleHooks": [to_value(&command.hook())]});
                }
                ("after", other) => service["dependsOn"] = json!([{"service": other, "goal": "HEALTHY"}]),
                ("completed", job) => service["dependsOn"] = json!([{"service": job, "goal": "COMPLETED"}]),
                ("port", port) => service["ports"] = json!([{"port": port.parse::<u16>().unwrap()}]),
                ("domain", domain) => service["domains"] = json!([domain]),
                ("variable", value) => container["environment"] = json!([{"name": "KEY", "value": value}]),
                ("secret", value) => {
                    container["secrets"] = json!([{"name": "TOKEN", "valueFrom": name}]);
                    desired
                        .content
                        .secrets
                        .push(SecretValue { name: name.to_owned(), value: value.to_owned() });
                }
                ("volume", volume) => {
                    let docker = json!({"scope": "shared", "labels": {"berth.volume": volume}});
                    volumes = json!([{"name": volume, "dockerVolumeConfiguration": docker}]);
                    container["mountPoints"] = json!([{"sourceVolume": volume, "containerPath": "/data"}]);
                }
                _ => panic!("unknown word {word}"),
            }
        }
        let definition = json!({"family": name, "containerDefinitions": [container], "volumes": volumes});
        desired.content.task_definitions.push(from_value(&definition).unwrap());
        desired.content.services.push(from_value(&service).unwrap());
    }
    desired
}

/// Returns what a release of `next` observes in a cluster that runs `running`.
pub(super) fn cluster(running: &Desired, next: &Desired) -> Observed {
    let mut observed = Observed::default();
    for (service, request) in running.content.services.iter().zip(&running.content.task_definitions) {
        let name = service.name().to_owned();
        let arn = format!("{name}:1");
        let definition = ecs::TaskDefinition {
            task_definition_arn: Some(arn.clone()),
            status: Some(ecs::TaskDefinitionStatus::Active.into()),
            family: request.family.clone(),
            container_definitions: request.container_definitions.clone(),
            volumes: request.volumes.clone(),
            ..Default::default()
        };
        let tagged = (definition.clone(), vec![new_tag(CHECKSUM, &definition_checksum(request))]);
        observed.definitions.extend([(arn.clone(), tagged.clone()), (name.clone(), tagged)]);
        observed.storage.definitions.insert(name.clone(), definition);
        let deployment = json!({"status": "PRIMARY", "taskDefinition": arn, "completedCount": i32::from(service.one_shot)});
        let known = ecs::Service {
            service_name: Some(name.clone()),
            task_definition: Some(arn),
            tags: service::tags(running, service),
            deployments: vec![from_value(&deployment).unwrap()],
            deployment_configuration: service.request().deployment_configuration.clone(),
            fellow_writers: Some(Default::default()),
            ..Default::default()
        };
        let wanted = next.content.services.iter().find(|wanted| wanted.name() == name);
        observed.surroundings.insert(name.clone(), surroundings(service, wanted));
        observed.facts.insert(name.clone(), Facts::default());
        observed.services.insert(name, known);
    }
    for secret in &next.content.secrets {
        observed.secrets.push(match running.content.secrets.iter().find(|known| known.name == secret.name) {
            Some(known) if known == secret => Stored::Same,
            Some(known) => Stored::Other(known.value.clone()),
            None => Stored::Absent,
        });
    }
    observed
}

fn surroundings(running: &ProjectService, wanted: Option<&ProjectService>) -> Surroundings {
    let numbers = |service: &ProjectService| Vec::from_iter(service.ports.iter().map(|port| port.port));
    let wanted_ports = wanted.map(numbers).unwrap_or_default();
    let ports = DescribeExposedPortsResponse {
        is_current: numbers(running) == wanted_ports,
        open_ports: numbers(running),
        obsolete_ports: numbers(running).into_iter().filter(|port| !wanted_ports.contains(port)).collect(),
        ..Default::default()
    };
    let domain =
        |name: &String| Domain { name: name.clone(), status: "ACTIVE".to_owned(), ..Default::default() };
    Surroundings {
        ports,
        domains: (running.domains.iter().map(domain).collect(), None),
        ..Default::default()
    }
}
