//! The containers of a workload: the main one, its sidecars and the log router.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde_json::{Map, Value, json};

use super::node::{self, Node};
use super::{Build, Kind, TemplateBuilder, arn, reference};

const FLUENT_BIT: &str = "public.ecr.aws/aws-observability/aws-for-fluent-bit:stable";
const ROUTER_FIELDS: [&str; 8] = [
    "image",
    "destination",
    "enableMetadata",
    "secretOptions",
    "configFilePath",
    "variables",
    "secrets",
    "env_file",
];
const READ_SECRET: &str = "secretsmanager:GetSecretValue";
const READ_PARAMETER: &str = "ssm:GetParameters";

/// A container's environment variables, keyed by name. A value may be a CloudFormation intrinsic function.
pub(super) type Variables = BTreeMap<String, Value>;

/// Records the ports of `image.port` and of the sidecars. Load balancers may add further ports later.
pub(super) fn collect_ports(manifest: &Node<'_>, template_builder: &mut TemplateBuilder<'_>) {
    if matches!(template_builder.kind, Kind::Web | Kind::Backend) {
        let port = manifest.get("image").get("port");
        if template_builder.kind == Kind::Web && !port.is_set() {
            port.error("is missing");
        }
        let name = &template_builder.workload.name;
        template_builder.ports.extend(port.port().map(|port| (name.clone(), port, "tcp".to_owned())));
    }
    for (name, sidecar) in manifest.get("sidecars").entries() {
        let given = port_and_protocol(&sidecar.get("port"), &["tcp", "udp"]);
        template_builder.ports.extend(given.map(|(port, protocol)| (name.to_owned(), port, protocol)));
    }
}

/// Parses a port such as `443` or `443/tcp`. The protocol is returned in lower case.
pub(super) fn port_and_protocol(given: &Node<'_>, protocols: &[&str]) -> Option<(i64, String)> {
    given.parse(&format!("PORT or PORT/PROTOCOL, with one of {}", protocols.join(", ")), |text| {
        let (port, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let protocol = Some(protocol.to_ascii_lowercase()).filter(|it| protocols.contains(&it.as_str()))?;
        Some((node::port(port)?, protocol))
    })
}

/// Returns the workload's container definitions. `common` holds the environment variables that Copilot gives to every
/// container.
pub(super) fn definitions(
    manifest: &Node<'_>,
    common: &Variables,
    template_builder: &mut TemplateBuilder<'_>,
) -> Vec<Value> {
    let (name, image, storage) =
        (template_builder.workload.name.clone(), manifest.get("image"), manifest.get("storage"));
    let mounts = storage.get("volumes").entries().iter().map(|(name, volume)| mount(name, volume)).collect();
    let mut main = container(&name, (manifest, &image), (common, mounts), template_builder);
    main["Image"] = location(&name, &image, template_builder);
    main["RepositoryCredentials"] = credentials(&image.get("credentials"), template_builder);
    main["ReadonlyRootFilesystem"] = storage.get("readonly_fs").boolean().into();
    let router = log_router(&manifest.get("logging"), &mut main, common, template_builder);
    let mut all = vec![main];
    all.extend(router);
    for (name, given) in manifest.get("sidecars").entries() {
        let points = given.get("mount_points").items();
        let mounts =
            points.iter().map(|point| mount(point.get("source_volume").required_text(), point)).collect();
        let mut sidecar = container(name, (&given, &given), (common, mounts), template_builder);
        let image = given.get("image");
        sidecar["Image"] = if image.is_map() {
            location(name, &image, template_builder)
        } else {
            image.required_text().into()
        };
        sidecar["RepositoryCredentials"] = credentials(&given.get("credentialsParameter"), template_builder);
        sidecar["Essential"] = given.get("essential").boolean().into();
        all.push(sidecar);
    }
    all
}

/// Builds the settings that are common to all containers. The main container's labels, dependencies and health check
/// are under `image` in the manifest.
fn container(
    name: &str,
    (given, image): (&Node<'_>, &Node<'_>),
    (common, mounts): (&Variables, Vec<Value>),
    template_builder: &mut TemplateBuilder<'_>,
) -> Value {
    let mut common = common.clone();
    if !mounts.is_empty() {
        let path = |mount: &Value| {
            Some((mount["SourceVolume"].as_str()?.to_owned(), mount["ContainerPath"].clone()))
        };
        let paths: Map<String, Value> = mounts.iter().filter_map(path).collect();
        common.insert("COPILOT_MOUNT_POINTS".to_owned(), Value::from(paths).to_string().into());
    }
    let dependencies = image.get("depends_on").entries().into_iter().map(|(other, condition)| {
        json!({"ContainerName": other, "Condition": condition.one_of(&["START", "HEALTHY", "COMPLETE", "SUCCESS"])})
    });
    let ports = template_builder.ports.iter().filter(|(owner, ..)| owner == name).map(|(_, port, protocol)| {
        json!({"ContainerPort": port, "Protocol": protocol, "Name": format!("{protocol}-{port}")})
    });
    let ports: Vec<Value> = ports.collect();
    json!({
        "Name": name,
        "EntryPoint": words(&given.get("entrypoint")),
        "Command": words(&given.get("command")),
        "Environment": environment(given, common, template_builder),
        "Secrets": secrets(&given.get("secrets"), template_builder),
        "PortMappings": ports,
        "MountPoints": mounts,
        "DockerLabels": Some(texts(&image.get("labels"))).filter(|labels| !labels.is_empty()),
        "DependsOn": dependencies.collect::<Vec<_>>(),
        "HealthCheck": health_check(&image.get("healthcheck")),
        "LogConfiguration": log_group(),
    })
}

/// Returns the image named by `location`. An image from `build` is left unset until it has been pushed.
fn location(container: &str, image: &Node<'_>, template_builder: &mut TemplateBuilder<'_>) -> Value {
    let (build, location) = (image.get("build"), image.get("location"));
    if build.is_set() == location.is_set() {
        image.error("needs either `build` or `location`");
    }
    if !build.is_set() {
        return location.text().into();
    }
    let dockerfile = if build.is_map() { build.get("dockerfile").text() } else { build.text() }.map(relative);
    let context = build.field("context").text().map(relative);
    let context = context.or_else(|| Some(dockerfile.as_ref()?.parent()?.to_owned())).unwrap_or_default();
    let arguments = build.field("args").entries().into_iter();
    let mut flags: Vec<String> = arguments
        .map(|(name, value)| format!("--build-arg={name}={}", value.text().unwrap_or_default()))
        .collect();
    flags.extend(build.field("target").text().map(|target| format!("--target={target}")));
    flags.extend(build.field("cache_from").texts().iter().map(|image| format!("--cache-from={image}")));
    let dockerfile = dockerfile.unwrap_or_else(|| context.join("Dockerfile"));
    template_builder.workload.builds.push(Build {
        container: container.to_owned(),
        context,
        dockerfile,
        flags,
    });
    Value::Null
}

/// Strips leading slashes, because Copilot resolves even an absolute path against the root of the workspace.
/// On Windows, it writes backslashes.
fn relative(path: &str) -> PathBuf {
    path.replace('\\', "/").trim_start_matches('/').into()
}

fn credentials(given: &Node<'_>, template_builder: &mut TemplateBuilder<'_>) -> Value {
    let Some(secret) = given.text() else { return Value::Null };
    let secret = if secret.starts_with("arn:") {
        literal_secret(secret, template_builder)
    } else {
        named_secret(secret, template_builder)
    };
    json!({"CredentialsParameter": secret})
}

fn words(given: &Node<'_>) -> Vec<String> {
    if given.is_list() {
        return given.texts();
    }
    given.parse("a command with matching quotes", shlex::split).unwrap_or_default()
}

fn texts(given: &Node<'_>) -> Map<String, Value> {
    given
        .entries()
        .iter()
        .map(|(key, value)| ((*key).to_owned(), value.text().unwrap_or_default().into()))
        .collect()
}

/// Returns a container's environment variables. As in ECS, `variables` take precedence over `env_file`.
fn environment(
    given: &Node<'_>,
    common: Variables,
    template_builder: &mut TemplateBuilder<'_>,
) -> Vec<Value> {
    let (file, mut all) = (given.get("env_file"), Variables::new());
    match file.text().map(|path| (template_builder.target.read)(&relative(path).to_string_lossy())) {
        Some(Ok(text)) => {
            let lines = text
                .trim_start_matches('\u{feff}')
                .lines()
                .map(str::trim_start)
                .filter(|line| !line.starts_with('#'));
            let pairs = lines.filter_map(|line| line.split_once('=')).filter(|(name, _)| !name.is_empty());
            all.extend(pairs.map(|(name, value)| (name.to_owned(), value.into())));
        }
        Some(Err(error)) => file.error(&format!("cannot be read: {error}")),
        None => {}
    }
    let only_here =
        all.keys().filter(|name| !common.contains_key(*name) && !given.get("variables").get(name).is_set());
    template_builder.workload.file_variables.extend(only_here.cloned());
    all.extend(common);
    all.extend(
        given
            .get("variables")
            .entries()
            .iter()
            .map(|(name, value)| ((*name).to_owned(), value.text_or_import())),
    );
    all.into_iter().map(|(name, value)| json!({"Name": name, "Value": value})).collect()
}

fn secrets(given: &Node<'_>, template_builder: &mut TemplateBuilder<'_>) -> Vec<Value> {
    let source = |(name, secret): (&str, Node<'_>)| {
        let source = match secret.field("secretsmanager").text() {
            Some(name) => named_secret(name, template_builder),
            None if secret.is_map() => secret.text_or_import(),
            None => literal_secret(secret.required_text(), template_builder),
        };
        json!({"Name": name, "ValueFrom": source})
    };
    given.entries().into_iter().map(source).collect()
}

/// Resolves a Secrets Manager secret given as `NAME` or `NAME:KEY:STAGE:VERSION`.
fn named_secret(given: &str, template_builder: &mut TemplateBuilder<'_>) -> Value {
    let name = given.split(':').next().unwrap_or_default();
    let resources =
        ["", "-??????"].map(|suffix| (READ_SECRET, arn("secretsmanager", &format!("secret:{name}{suffix}"))));
    template_builder.readable.extend(resources);
    arn("secretsmanager", &format!("secret:{given}"))
}

/// Resolves a secret given as the name of an SSM parameter, or as the ARN of a parameter or secret.
fn literal_secret(given: &str, template_builder: &mut TemplateBuilder<'_>) -> Value {
    let parts: Vec<&str> = given.split(':').collect();
    match parts.as_slice() {
        ["arn", _, "secretsmanager", _, _, _, _, ..] => {
            template_builder
                .readable
                .extend(["", "-??????"].map(|suffix| (READ_SECRET, (parts[..7].join(":") + suffix).into())));
        }
        ["arn", _, "ssm", _, _, _, ..] => {
            template_builder.readable.push((READ_PARAMETER, parts[..6].join(":").into()))
        }
        [name, ..] => template_builder
            .readable
            .push((READ_PARAMETER, arn("ssm", &format!("parameter/{}", name.trim_start_matches('/'))))),
        [] => {}
    }
    given.into()
}

fn mount(volume: &str, given: &Node<'_>) -> Value {
    let is_read_only = given.get("read_only").boolean().unwrap_or(true);
    json!({"SourceVolume": volume, "ContainerPath": given.get("path").required_text(), "ReadOnly": is_read_only})
}

fn health_check(given: &Node<'_>) -> Option<Value> {
    let default = || vec!["CMD-SHELL".to_owned(), "curl -f http://localhost/ || exit 1".to_owned()];
    given.is_set().then(|| {
        json!({
            "Command": Some(given.get("command").texts()).filter(|command| !command.is_empty()).unwrap_or_else(default),
            "Interval": given.get("interval").seconds().unwrap_or(10),
            "Retries": given.get("retries").integer().unwrap_or(2),
            "Timeout": given.get("timeout").seconds().unwrap_or(5),
            "StartPeriod": given.get("start_period").seconds().unwrap_or(0),
        })
    })
}

fn log_group() -> Value {
    json!({"LogDriver": "awslogs", "Options": {
        "awslogs-region": reference("AWS::Region"),
        "awslogs-group": reference("LogGroup"),
        "awslogs-stream-prefix": "copilot",
    }})
}

/// Sends the main container's output through FireLens, if the manifest's `logging` section sets anything besides
/// `retention`.
fn log_router(
    given: &Node<'_>,
    main: &mut Value,
    common: &Variables,
    template_builder: &mut TemplateBuilder<'_>,
) -> Option<Value> {
    ROUTER_FIELDS.iter().find(|field| given.get(field).is_set())?;
    main["LogConfiguration"] = json!({
        "LogDriver": "awsfirelens",
        "Options": Some(texts(&given.get("destination"))).filter(|options| !options.is_empty()),
        "SecretOptions": secrets(&given.get("secretOptions"), template_builder),
    });
    let file = given.get("configFilePath").text();
    Some(json!({
        "Name": "firelens_log_router",
        "Image": given.get("image").text().unwrap_or(FLUENT_BIT),
        "Environment": environment(given, common.clone(), template_builder),
        "Secrets": secrets(&given.get("secrets"), template_builder),
        "FirelensConfiguration": {"Type": "fluentbit", "Options": {
            "enable-ecs-log-metadata": given.get("enableMetadata").boolean().unwrap_or(true).to_string(),
            "config-file-type": file.map(|_| "file"),
            "config-file-value": file,
        }},
        "LogConfiguration": log_group(),
    }))
}
