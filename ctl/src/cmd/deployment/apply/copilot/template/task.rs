//! The task definition of a workload, with its roles, log group and topics.

use serde_json::{Value, json};

use super::container::{self, Variables};
use super::node::Node;
use super::{APPLICATION_TAG, ENVIRONMENT_TAG, TemplateBuilder, attribute, join, overrides, reference};

/// Copilot's defaults for a task's CPU, memory and log retention.
const CPU_UNITS: i64 = 256;
const MEMORY_MIB: i64 = 512;
const RETENTION_DAYS: i64 = 30;
/// The ephemeral storage that every Fargate task has by default. ECS rejects this size as an explicit setting.
const EPHEMERAL_GIB: i64 = 20;

pub(super) fn add(manifest: &Node<'_>, template_builder: &mut TemplateBuilder<'_>) {
    let topics = topics(&manifest.get("publish"), template_builder);
    let common = common_variables(&topics, template_builder);
    let (storage, retention) = (manifest.get("storage"), manifest.get("logging").get("retention").integer());
    let group = format!("/copilot/{}", template_builder.full_name());
    template_builder.add(
        "LogGroup",
        "Logs::LogGroup",
        json!({"LogGroupName": group, "RetentionInDays": retention.unwrap_or(RETENTION_DAYS)}),
    );
    let ephemeral = storage.get("ephemeral").integer().filter(|size| *size != EPHEMERAL_GIB);
    let containers = container::definitions(manifest, &common, template_builder);
    let mut definition = json!({
        "Family": template_builder.full_name(),
        "NetworkMode": "awsvpc",
        "RequiresCompatibilities": ["FARGATE"],
        "Cpu": manifest.get("cpu").integer().unwrap_or(CPU_UNITS).to_string(),
        "Memory": manifest.get("memory").integer().unwrap_or(MEMORY_MIB).to_string(),
        "RuntimePlatform": platform(&manifest.get("platform")),
        "EphemeralStorage": ephemeral.map(|size| json!({"SizeInGiB": size})),
        "ExecutionRoleArn": attribute("ExecutionRole", "Arn"),
        "TaskRoleArn": attribute("TaskRole", "Arn"),
        "Volumes": storage.get("volumes").entries().iter().map(|(name, given)| volume(name, given)).collect::<Vec<_>>(),
        "ContainerDefinitions": containers,
    });
    overrides::apply(&manifest.get("taskdef_overrides"), &mut definition);
    template_builder.add("TaskDefinition", "ECS::TaskDefinition", definition);
    // Retain replaced revisions, because a job's schedule refers to the previous revision until the stack update
    // completes.
    template_builder.resources["TaskDefinition"]["UpdateReplacePolicy"] = "Retain".into();
    roles(&topics, template_builder);
}

/// Adds the workload's SNS topics to the template, and returns their names and references.
fn topics(publish: &Node<'_>, template_builder: &mut TemplateBuilder<'_>) -> Vec<(String, Value)> {
    let mut all = Vec::new();
    for topic in publish.get("topics").items() {
        let is_plain =
            |name: &&str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        topic.get("name").required_text();
        let Some(name) =
            topic.get("name").parse("letters, digits, - and _", |name| Some(name).filter(is_plain))
        else {
            continue;
        };
        if topic.get("fifo").is_enabled() {
            topic.get("fifo").error("is not supported: topics are not ordered");
        }
        let id = format!("Topic{}", name.replace('-', "DASH").replace('_', "UNDERSCORE"));
        template_builder.add(
            &id,
            "SNS::Topic",
            json!({"TopicName": format!("{}-{name}", template_builder.full_name())}),
        );
        all.push((name.to_owned(), reference(&id)));
    }
    all
}

fn common_variables(topics: &[(String, Value)], template_builder: &TemplateBuilder<'_>) -> Variables {
    let target = template_builder.target;
    let mut all = vec![
        ("COPILOT_APPLICATION_NAME", target.application.into()),
        ("COPILOT_ENVIRONMENT_NAME", target.environment.into()),
        ("COPILOT_SERVICE_NAME", template_builder.workload.name.as_str().into()),
        ("COPILOT_SERVICE_DISCOVERY_ENDPOINT", target.namespace().into()),
    ];
    all.extend(
        template_builder
            .workload
            .scheme
            .map(|side| ("COPILOT_LB_DNS", target.import(&format!("{}LoadBalancerDNS", side.prefix())))),
    );
    if !topics.is_empty() {
        let mut parts: Vec<Value> = Vec::new();
        for (name, arn) in topics {
            let start = if parts.is_empty() { "{" } else { "\"," };
            parts.extend([format!("{start}\"{name}\":\"").into(), arn.clone()]);
        }
        parts.push("\"}".into());
        all.push(("COPILOT_SNS_TOPIC_ARNS", join(&parts)));
    }
    all.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

fn platform(given: &Node<'_>) -> Option<Value> {
    let architecture = if given.is_map() {
        given.get("osfamily").one_of(&["linux"]);
        given.get("architecture").one_of(&["amd64", "x86_64", "arm", "arm64"])?
    } else {
        given.one_of(&["linux/amd64", "linux/x86_64", "linux/arm", "linux/arm64"])?
    };
    let architecture = if architecture.contains("arm") { "ARM64" } else { "X86_64" };
    Some(json!({"OperatingSystemFamily": "LINUX", "CpuArchitecture": architecture}))
}

fn volume(name: &str, given: &Node<'_>) -> Value {
    let efs = given.get("efs");
    if !efs.is_enabled() {
        return json!({"Name": name});
    }
    let (id, auth) = (efs.field("id"), efs.field("auth"));
    if !id.is_set() {
        efs.error("needs an `id`: Berth creates no file systems, but an agent's --file-system maps an ID to an NFS export");
    }
    if auth.get("iam").is_true() || auth.get("access_point_id").is_set() {
        auth.error("is not supported: the volume is mounted over plain NFS");
    }
    json!({"Name": name, "EFSVolumeConfiguration": {"FilesystemId": id.text_or_import(), "RootDirectory": efs.field("root_dir").text()}})
}

fn roles(topics: &[(String, Value)], template_builder: &mut TemplateBuilder<'_>) {
    // Allow reading secrets by their Copilot tags, as Copilot does. This is the only way to grant access to a
    // `from_cfn` secret, whose ARN is not known here.
    let tagged = json!({
        "Effect": "Allow",
        "Action": ["secretsmanager:GetSecretValue", "ssm:GetParameters"],
        "Resource": "*",
        "Condition": {"StringEquals": {
            format!("aws:ResourceTag/{APPLICATION_TAG}"): template_builder.target.application,
            format!("aws:ResourceTag/{ENVIRONMENT_TAG}"): template_builder.target.environment,
        }},
    });
    let mut statements = vec![tagged];
    for action in ["secretsmanager:GetSecretValue", "ssm:GetParameters"] {
        let mut resources: Vec<&Value> = Vec::new();
        for (_, resource) in template_builder.readable.iter().filter(|(of, _)| *of == action) {
            resources.extend(Some(resource).filter(|resource| !resources.contains(resource)));
        }
        statements.extend(
            resources.first().map(|_| json!({"Effect": "Allow", "Action": action, "Resource": resources})),
        );
    }
    let mut execution = role(&statements);
    let managed = "arn:${AWS::Partition}:iam::aws:policy/service-role/AmazonECSTaskExecutionRolePolicy";
    execution["ManagedPolicyArns"] = json!([{"Fn::Sub": managed}]);
    template_builder.add("ExecutionRole", "IAM::Role", execution);
    let mut statements = vec![json!({"Effect": "Deny", "Action": "iam:*", "Resource": "*"})];
    statements.extend(
        topics.iter().map(|(_, arn)| json!({"Effect": "Allow", "Action": "sns:Publish", "Resource": arn})),
    );
    template_builder.add("TaskRole", "IAM::Role", role(&statements));
}

fn role(statements: &[Value]) -> Value {
    let trust = json!({"Effect": "Allow", "Principal": {"Service": "ecs-tasks.amazonaws.com"}, "Action": "sts:AssumeRole"});
    json!({
        "AssumeRolePolicyDocument": {"Version": "2012-10-17", "Statement": [trust]},
        "Policies": [{"PolicyName": "copilot", "PolicyDocument": {"Version": "2012-10-17", "Statement": statements}}],
    })
}
