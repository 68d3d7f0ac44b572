//! The ECS service of a Copilot workload: its desired count, auto scaling, deployment settings and service discovery.

use serde_json::{Value, json};

use super::balancer::{self, Attachments};
use super::node::Node;
use super::{Kind, TemplateBuilder, attribute, join, reference};

const NO_QUEUES: &str = "is not supported: Berth does not offer SQS";

pub(super) fn add(manifest: &Node<'_>, template_builder: &mut TemplateBuilder<'_>) {
    let (subnets, groups) = template_builder.network(manifest);
    let attached = balancer::add(manifest, template_builder);
    if template_builder.kind == Kind::Worker {
        manifest.get("subscribe").reject(NO_QUEUES);
        manifest.get("type").note("is Worker Service, but it has no queue, and COPILOT_QUEUE_URI is not set");
    }
    let own_port = || {
        (template_builder.kind != Kind::Worker).then(|| manifest.get("image").get("port").port()).flatten()
    };
    let port = attached.port.or_else(own_port);
    let (count, exec) = (manifest.get("count"), manifest.get("exec"));
    let (desired, strategy) = if count.is_map() {
        scaled(&count, &attached, template_builder)
    } else {
        (count.integer().unwrap_or(1).into(), on_demand())
    };
    let deployment = deployment(&manifest.get("deployment"), template_builder);
    let registries: Vec<Value> = port.map(|port| registry(port, template_builder)).into_iter().collect();
    let service = json!({
        "ServiceName": template_builder.workload.name,
        "Cluster": template_builder.target.import("ClusterId"),
        "TaskDefinition": reference("TaskDefinition"),
        "DesiredCount": desired,
        "CapacityProviderStrategy": strategy,
        "DeploymentConfiguration": deployment,
        "PropagateTags": "SERVICE",
        "EnableExecuteCommand": if exec.is_map() { exec.get("enable").is_true() } else { exec.is_true() },
        "NetworkConfiguration": {"AwsvpcConfiguration": {"Subnets": subnets, "SecurityGroups": groups}},
        "LoadBalancers": attached.groups,
        "HealthCheckGracePeriodSeconds": attached.grace_period_s,
        "ServiceRegistries": registries,
        "ServiceConnectConfiguration": connect(&manifest.get("network").get("connect"), port, template_builder),
    });
    template_builder.add("Service", "ECS::Service", service);
    if !attached.routes.is_empty() {
        template_builder.resources["Service"]["DependsOn"] = attached.routes.into();
    }
}

fn on_demand() -> Value {
    json!([{"CapacityProvider": "FARGATE", "Weight": 1}])
}

/// Adds the Cloud Map service that provides the DNS name `NAME.ENVIRONMENT.APPLICATION.local`.
fn registry(port: i64, template_builder: &mut TemplateBuilder<'_>) -> Value {
    let name = json!({
        "Name": template_builder.workload.name,
        "NamespaceId": template_builder.target.import("ServiceDiscoveryNamespaceID"),
        "DnsConfig": {"RoutingPolicy": "MULTIVALUE", "DnsRecords": [{"Type": "A", "TTL": 10}, {"Type": "SRV", "TTL": 10}]},
        "HealthCheckCustomConfig": {"FailureThreshold": 1},
    });
    template_builder.add("DiscoveryService", "ServiceDiscovery::Service", name);
    json!({"RegistryArn": attribute("DiscoveryService", "Arn"), "Port": port})
}

fn connect(given: &Node<'_>, port: Option<i64>, template_builder: &TemplateBuilder<'_>) -> Value {
    if !given.is_enabled() {
        return json!({"Enabled": false});
    }
    let (name, alias) = (&template_builder.workload.name, given.field("alias"));
    if port.is_none() {
        alias.reject("needs a port");
    }
    let server = port.map(|port| {
        let alias = json!({"Port": port, "DnsName": alias.text().unwrap_or(name)});
        json!({"PortName": format!("tcp-{port}"), "DiscoveryName": format!("{name}-sc"), "ClientAliases": [alias]})
    });
    json!({"Enabled": true, "Namespace": template_builder.target.namespace(), "Services": server.as_slice()})
}

fn deployment(given: &Node<'_>, template_builder: &mut TemplateBuilder<'_>) -> Value {
    let recreates = given.get("rolling").one_of(&["default", "recreate"]) == Some("recreate");
    let alarms = given.get("rollback_alarms");
    let mut names: Vec<Value> =
        if alarms.is_map() { Vec::new() } else { alarms.texts().into_iter().map(Value::from).collect() };
    alarms.field("messages_delayed").reject(NO_QUEUES);
    for (field, id, metric) in
        [("cpu_utilization", "CPU", "CPUUtilization"), ("memory_utilization", "Mem", "MemoryUtilization")]
    {
        let Some(threshold) = alarms.field(field).number() else { continue };
        let id = format!("CopilotRollback{id}Alarm");
        let alarm = json!({
            "AlarmName": format!("{}-{id}", template_builder.full_name()),
            "Namespace": "AWS/ECS",
            "MetricName": metric,
            "Dimensions": [
                {"Name": "ClusterName", "Value": template_builder.target.stack()},
                {"Name": "ServiceName", "Value": template_builder.workload.name},
            ],
            "ComparisonOperator": "GreaterThanOrEqualToThreshold",
            "DatapointsToAlarm": 2,
            "EvaluationPeriods": 3,
            "Period": 60,
            "Statistic": "Average",
            "Threshold": threshold,
        });
        template_builder.add(&id, "CloudWatch::Alarm", alarm);
        names.push(reference(&id));
    }
    json!({
        "MinimumHealthyPercent": if recreates { 0 } else { 100 },
        "MaximumPercent": if recreates { 100 } else { 200 },
        "DeploymentCircuitBreaker": {"Enable": true, "Rollback": true},
        "Alarms": {"Enable": !names.is_empty(), "Rollback": true, "AlarmNames": names},
    })
}

/// Returns the desired count and the capacity provider strategy, for a manifest whose `count` is a map.
fn scaled(
    count: &Node<'_>,
    attachments: &Attachments,
    template_builder: &mut TemplateBuilder<'_>,
) -> (Value, Value) {
    let (spot, range) = (json!({"CapacityProvider": "FARGATE_SPOT", "Weight": 1}), count.get("range"));
    count.get("queue_delay").reject(NO_QUEUES);
    if let Some(tasks) = count.get("spot").integer() {
        range.reject("cannot be combined with `spot`");
        return (tasks.into(), json!([spot]));
    }
    let bounds = if range.is_map() {
        range.get("min").integer().zip(range.get("max").integer())
    } else {
        let bound = |text: &str| text.trim().parse::<u16>().ok().map(i64::from);
        range.text().and_then(|text| text.split_once('-')).and_then(|(min, max)| bound(min).zip(bound(max)))
    };
    let Some((min, max)) = bounds.filter(|(min, max)| min <= max) else {
        range.error("must be such as 1-10, or have `min` and `max`");
        return (Value::Null, Value::Null);
    };
    template_builder.workload.range = Some((min, max));
    template_builder.parameters.insert("DesiredCount".to_owned(), json!({"Type": "Number"}));
    let id =
        join(&[format!("service/{}/", template_builder.target.stack()).into(), attribute("Service", "Name")]);
    template_builder.add(
        "ScalableTarget",
        "ApplicationAutoScaling::ScalableTarget",
        json!({
            "ServiceNamespace": "ecs",
            "ScalableDimension": "ecs:service:DesiredCount",
            "ResourceId": id,
            "MinCapacity": min,
            "MaxCapacity": max,
        }),
    );
    policies(count, attachments, template_builder);
    let strategy = match range.field("spot_from").integer() {
        Some(from) if from >= min => {
            json!([spot, {"CapacityProvider": "FARGATE", "Weight": 0, "Base": (from - 1).max(0)}])
        }
        Some(_) => json!([spot]),
        None => on_demand(),
    };
    (reference("DesiredCount"), strategy)
}

fn policies(count: &Node<'_>, attachments: &Attachments, template_builder: &mut TemplateBuilder<'_>) {
    let predefined = |kind: &str| ("PredefinedMetricSpecification", json!({"PredefinedMetricType": kind}));
    let of_balancer = |metric: &str, statistic: &str| {
        let (side, group) = template_builder.workload.scheme.zip(attachments.main_group.as_ref())?;
        let dimensions = json!([
            {"Name": "LoadBalancer", "Value": template_builder.target.import(&format!("{}LoadBalancerFullName", side.prefix()))},
            {"Name": "TargetGroup", "Value": attribute(group, "TargetGroupFullName")},
        ]);
        let metric = json!({"Namespace": "AWS/ApplicationELB", "MetricName": metric, "Statistic": statistic, "Dimensions": dimensions});
        Some(("CustomizedMetricSpecification", metric))
    };
    let all = [
        ("cpu_percentage", "Cpu", Some(predefined("ECSServiceAverageCPUUtilization"))),
        ("memory_percentage", "Memory", Some(predefined("ECSServiceAverageMemoryUtilization"))),
        ("requests", "Requests", of_balancer("RequestCountPerTarget", "Sum")),
        ("response_time", "ResponseTime", of_balancer("TargetResponseTime", "Average")),
    ];
    for (field, id, metric) in all {
        let given = count.get(field);
        let Some((key, metric)) = metric.filter(|_| given.is_set()) else {
            given.reject("needs `http`");
            continue;
        };
        let value = if given.is_map() { given.get("value") } else { given.clone() };
        value.required_text();
        let value = if field == "response_time" {
            value.duration().map(|it| it.as_secs_f64())
        } else {
            value.number()
        };
        let cooldown = |direction: &str| {
            let general = count.get("cooldown").get(direction).seconds();
            given.field("cooldown").get(direction).seconds().or(general)
        };
        template_builder.add(
            &format!("{id}Scaling"),
            "ApplicationAutoScaling::ScalingPolicy",
            json!({
                "PolicyName": field,
                "PolicyType": "TargetTrackingScaling",
                "ScalingTargetId": reference("ScalableTarget"),
                "TargetTrackingScalingPolicyConfiguration": {
                    key: metric,
                    "TargetValue": value,
                    "ScaleInCooldown": cooldown("in").unwrap_or(120),
                    "ScaleOutCooldown": cooldown("out").unwrap_or(60),
                },
            }),
        );
    }
}
