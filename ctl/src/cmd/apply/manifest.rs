//! What a file asks for, and files that say it as AWS does.

use berth_proto::ecs::v1::{CreateServiceRequest, RegisterTaskDefinitionRequest};
use serde::Deserialize;
use serde_json::Value;

use crate::failure::Failure;
use crate::image::Build;
use crate::input::message_of;

/// All that a file asks for.
#[derive(Debug, Default)]
pub(super) struct Manifest {
    /// By which what it made is known again.
    pub(super) name: String,
    /// In which its services find each other; none where the file says nothing of that.
    pub(super) namespace: Option<String>,
    pub(super) definitions: Vec<RegisterTaskDefinitionRequest>,
    /// In the order in which they are made.
    pub(super) services: Vec<Wanted>,
    /// Names and values.
    pub(super) secrets: Vec<(String, String)>,
    pub(super) networks: Vec<Network>,
    /// Images to build. The definitions that use them have no image yet.
    pub(super) builds: Vec<Buildable>,
    /// The name that Compose gives the project; none for a manifest.
    pub(super) project: Option<String>,
    /// Services of inactive profiles, which are neither deployed nor pruned.
    pub(super) inactive: Vec<String>,
    /// What people should know.
    pub(super) notes: Vec<String>,
}

/// An image that a Compose service builds.
#[derive(Debug)]
pub(super) struct Buildable {
    /// The service that has the `build` key.
    pub(super) service: String,
    /// The task definitions that run the image.
    pub(super) families: Vec<String>,
    /// Whether the service also names an `image`, which `--no-build` would deploy.
    pub(super) has_image: bool,
    pub(super) build: Build,
}

/// A service, and what belongs to it.
#[derive(Debug, Default)]
pub(super) struct Wanted {
    pub(super) request: CreateServiceRequest,
    pub(super) exposed: Vec<Exposed>,
    pub(super) scaling: Option<Scaling>,
    pub(super) depends_on: Vec<Dependency>,
    /// It is expected to exit, and is not run again once it has completed.
    pub(super) is_one_shot: bool,
}

/// A service that must reach a condition before another one is deployed.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Dependency {
    pub(super) service: String,
    pub(super) condition: Condition,
    pub(super) is_required: bool,
    /// A new task definition of the dependency also redeploys the dependent service.
    pub(super) restarts: bool,
}

/// What a service is waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    Started,
    Healthy,
    Completed,
    /// It has completed, or has run for so long that it is probably a server.
    Settled,
}

/// A Compose network.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Network {
    /// The name of its security group.
    pub(super) group: String,
    pub(super) is_internal: bool,
    /// Another project defines it.
    pub(super) is_external: bool,
}

/// The transport protocols of a published port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Transport {
    #[default]
    Tcp,
    Udp,
    Both,
}

/// A port that a load balancer has for a service.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Exposed {
    /// Of the container.
    pub(super) port: u16,
    /// Of the load balancer.
    pub(super) at: u16,
    /// The path of the health check. Empty: `/`, unless the target group has been given another.
    #[serde(default = "root")]
    pub(super) health_path: String,
    /// Connections are passed on as they are, and not request by request.
    #[serde(default)]
    pub(super) is_plain: bool,
    #[serde(skip)]
    pub(super) transport: Transport,
    /// Empty: every address of the hosts.
    #[serde(skip)]
    pub(super) host_addresses: Vec<String>,
}

/// Between which counts a service follows its load.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Scaling {
    pub(super) min: i32,
    pub(super) max: i32,
    pub(super) cpu: Option<f64>,
    pub(super) memory: Option<f64>,
    pub(super) requests: Option<f64>,
}

/// A secret of Secrets Manager.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Secret {
    pub(super) name: String,
    pub(super) value: String,
}

fn root() -> String {
    "/".to_owned()
}

/// 32 hexadecimal digits that identify a text.
pub(super) fn checksum(text: &str) -> String {
    berth_process::backup::checksum(text.as_bytes())[..32].to_owned()
}

/// As names of services, clusters and namespaces may be.
pub(super) fn plain_name(text: &str) -> String {
    let plain = |letter: char| if letter.is_ascii_alphanumeric() { letter.to_ascii_lowercase() } else { '-' };
    let name: String = text.chars().map(plain).collect();
    let name = name.trim_matches('-');
    if name.is_empty() { "app".to_owned() } else { name.to_owned() }
}

/// Reads a file with lists of what AWS's requests have, or a single such request.
pub(super) fn read(document: &Value, name: &str, path: &str) -> Result<Manifest, Failure> {
    let wrong = |text: String| Failure::usage(format!("{path}: {text}"));
    let mut manifest = Manifest { name: name.to_owned(), ..Manifest::default() };
    let Some(members) = document.as_object() else {
        return Err(wrong("expected an object with `services` or `taskDefinitions`".to_owned()));
    };
    if members.contains_key("containerDefinitions") {
        manifest.definitions.push(message_of(document, path)?);
        return Ok(manifest);
    }
    if members.contains_key("serviceName") {
        manifest.services.push(service(document, path)?);
        return Ok(manifest);
    }
    for (member, value) in members {
        let list = || {
            value.as_array().ok_or_else(|| wrong(format!("`{member}` must be a list of AWS API requests")))
        };
        match member.as_str() {
            "name" => {}
            "namespace" => manifest.namespace = value.as_str().map(plain_name),
            "taskDefinitions" => {
                for definition in list()? {
                    manifest.definitions.push(message_of(definition, path)?);
                }
            }
            "services" => {
                for one in list()? {
                    manifest.services.push(service(one, path)?);
                }
            }
            "secrets" => {
                let secrets: Vec<Secret> = serde_json::from_value(value.clone()).map_err(|error| {
                    wrong(format!("each item of `secrets` needs a name and a value: {error}"))
                })?;
                manifest.secrets = secrets.into_iter().map(|one| (one.name, one.value)).collect();
            }
            other => {
                return Err(wrong(format!(
                    "`{other}` is not a manifest key: use taskDefinitions, services, secrets, namespace or name"
                )));
            }
        }
    }
    Ok(manifest)
}

/// A request, with `expose` and `scaling` beside its own members.
fn service(document: &Value, path: &str) -> Result<Wanted, Failure> {
    let mut request = document.clone();
    let mut own = |member: &str| request.as_object_mut().and_then(|members| members.remove(member));
    let (exposed, scaling) = (own("expose"), own("scaling"));
    let wrong = |what: &str, error: serde_json::Error| Failure::usage(format!("{path}: `{what}`: {error}"));
    let exposed = match exposed {
        Some(Value::Array(list)) => list,
        Some(one) => vec![one],
        None => Vec::new(),
    };
    let exposed = exposed.into_iter().map(serde_json::from_value).collect::<Result<_, _>>();
    let request: CreateServiceRequest = message_of(&request, path)?;
    if request.service_name().is_empty() || request.task_definition().is_empty() {
        return Err(Failure::usage(format!("{path}: a service needs a serviceName and a taskDefinition")));
    }
    Ok(Wanted {
        request,
        exposed: exposed.map_err(|error| wrong("expose", error))?,
        scaling: scaling.map(serde_json::from_value).transpose().map_err(|error| wrong("scaling", error))?,
        ..Wanted::default()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_file_has_requests_of_aws_and_what_belongs_to_them() {
        let document = json!({
            "namespace": "Shop",
            "taskDefinitions": [{"family": "web", "containerDefinitions": [{"name": "web", "image": "nginx", "memory": 64}]}],
            "services": [{
                "serviceName": "web", "taskDefinition": "web", "desiredCount": 2,
                "expose": {"port": 80, "at": 8080}, "scaling": {"min": 1, "max": 4, "cpu": 60.0},
            }],
            "secrets": [{"name": "key", "value": "s"}],
        });
        let read = read(&document, "shop", "shop.yaml").expect("it is right");
        assert_eq!((read.namespace.as_deref(), read.definitions.len()), (Some("shop"), 1));
        let web = &read.services[0];
        assert_eq!((web.request.desired_count(), web.exposed[0].at), (2, 8080));
        assert_eq!(web.exposed[0].health_path, "/");
        for (wrong, said) in [
            (json!([]), "expected an object"),
            (json!({"services": [{"serviceName": "web"}]}), "a taskDefinition"),
            (json!({"service": []}), "`service` is not a manifest key"),
            (
                json!({"services": [{"serviceName": "web", "taskDefinition": "w", "expose": {"port": 80}}]}),
                "`at`",
            ),
            (
                json!({"services": [{"serviceName": "web", "taskDefinition": "w", "desiredcount": 1}]}),
                "desiredCount",
            ),
        ] {
            let text = super::read(&wrong, "shop", "shop.yaml").expect_err("it is wrong").to_string();
            assert!(text.contains(said), "{text}");
        }
    }
}
