//! The ECS service of a Copilot workload: its desired count, auto scaling, deployment settings and service discovery.

use serde_json::{Value, json};

use super::balancer::{self, Attached};
use super::node::Node;
use super::{Draft, Kind, attribute, join, reference};

const NO_QUEUES: &str = "is not supported: Berth does not offer SQS";

pub(super) fn add(manifest: &Node<'_>, draft: &mut Draft<'_>) {
    let (subnets, groups) = draft.network(manifest);
    let attached = balancer::add(manifest, draft);
    if draft.kind == Kind::Worker {
        manifest.get("subscribe").reject(NO_QUEUES);
        manifest.get("type").note("is Worker Service, but it has no queue, and COPILOT_QUEUE_URI is not set");
    }
    let own_port =
        || (draft.kind != Kind::Worker).then(|| manifest.get("image").get("port").port()).flatten();
    let port = attached.port.or_else(own_port);
    let (count, exec) = (manifest.get("count"), manifest.get("exec"));
    let (desired, strategy) = if count.is_map() {
        scaled(&count, &attached, draft)
    } else {
        (count.whole_number().unwrap_or(1).into(), on_demand())
    };
    let deployment = deployment(&manifest.get("deployment"), draft);
    let registries: Vec<Value> = port.map(|port| registry(port, draft)).into_iter().collect();
    let service = json!({
        "ServiceName": draft.workload.name,
        "Cluster": draft.target.import("ClusterId"),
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
        "ServiceConnectConfiguration": connect(&manifest.get("network").get("connect"), port, draft),
    });
    draft.add("Service", "ECS::Service", service);
    if !attached.routes.is_empty() {
        draft.resources["Service"]["DependsOn"] = attached.routes.into();
    }
}

fn on_demand() -> Value {
    json!([{"CapacityProvider": "FARGATE", "Weight": 1}])
}

/// Adds the Cloud Map service that provides the DNS name `NAME.ENVIRONMENT.APPLICATION.local`.
fn registry(port: i64, draft: &mut Draft<'_>) -> Value {
    let name = json!({
        "Name": draft.workload.name,
        "NamespaceId": draft.target.import("ServiceDiscoveryNamespaceID"),
        "DnsConfig": {"RoutingPolicy": "MULTIVALUE", "DnsRecords": [{"Type": "A", "TTL": 10}, {"Type": "SRV", "TTL": 10}]},
        "HealthCheckCustomConfig": {"FailureThreshold": 1},
    });
    draft.add("DiscoveryService", "ServiceDiscovery::Service", name);
    json!({"RegistryArn": attribute("DiscoveryService", "Arn"), "Port": port})
}

fn connect(given: &Node<'_>, port: Option<i64>, draft: &Draft<'_>) -> Value {
    if !given.is_enabled() {
        return json!({"Enabled": false});
    }
    let (name, alias) = (&draft.workload.name, given.field("alias"));
    if port.is_none() {
        alias.reject("needs a port");
    }
    let server = port.map(|port| {
        let alias = json!({"Port": port, "DnsName": alias.text().unwrap_or(name)});
        json!({"PortName": format!("tcp-{port}"), "DiscoveryName": format!("{name}-sc"), "ClientAliases": [alias]})
    });
    json!({"Enabled": true, "Namespace": draft.target.namespace(), "Services": server.as_slice()})
}

fn deployment(given: &Node<'_>, draft: &mut Draft<'_>) -> Value {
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
            "AlarmName": format!("{}-{id}", draft.full_name()),
            "Namespace": "AWS/ECS",
            "MetricName": metric,
            "Dimensions": [
                {"Name": "ClusterName", "Value": draft.target.stack()},
                {"Name": "ServiceName", "Value": draft.workload.name},
            ],
            "ComparisonOperator": "GreaterThanOrEqualToThreshold",
            "DatapointsToAlarm": 2,
            "EvaluationPeriods": 3,
            "Period": 60,
            "Statistic": "Average",
            "Threshold": threshold,
        });
        draft.add(&id, "CloudWatch::Alarm", alarm);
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
fn scaled(count: &Node<'_>, attached: &Attached, draft: &mut Draft<'_>) -> (Value, Value) {
    let (spot, range) = (json!({"CapacityProvider": "FARGATE_SPOT", "Weight": 1}), count.get("range"));
    count.get("queue_delay").reject(NO_QUEUES);
    if let Some(tasks) = count.get("spot").whole_number() {
        range.reject("cannot be combined with `spot`");
        return (tasks.into(), json!([spot]));
    }
    let bounds = if range.is_map() {
        range.get("min").whole_number().zip(range.get("max").whole_number())
    } else {
        let bound = |text: &str| text.trim().parse::<u16>().ok().map(i64::from);
        range.text().and_then(|text| text.split_once('-')).and_then(|(min, max)| bound(min).zip(bound(max)))
    };
    let Some((min, max)) = bounds.filter(|(min, max)| min <= max) else {
        range.error("must be such as 1-10, or have `min` and `max`");
        return (Value::Null, Value::Null);
    };
    draft.workload.range = Some((min, max));
    draft.parameters.insert("DesiredCount".to_owned(), json!({"Type": "Number"}));
    let id = join(&[format!("service/{}/", draft.target.stack()).into(), attribute("Service", "Name")]);
    draft.add(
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
    policies(count, attached, draft);
    let strategy = match range.field("spot_from").whole_number() {
        Some(from) if from >= min => {
            json!([spot, {"CapacityProvider": "FARGATE", "Weight": 0, "Base": (from - 1).max(0)}])
        }
        Some(_) => json!([spot]),
        None => on_demand(),
    };
    (reference("DesiredCount"), strategy)
}

fn policies(count: &Node<'_>, attached: &Attached, draft: &mut Draft<'_>) {
    let predefined = |kind: &str| ("PredefinedMetricSpecification", json!({"PredefinedMetricType": kind}));
    let of_balancer = |metric: &str, statistic: &str| {
        let (side, group) = draft.workload.side.zip(attached.main_group.as_ref())?;
        let dimensions = json!([
            {"Name": "LoadBalancer", "Value": draft.target.import(&format!("{}LoadBalancerFullName", side.prefix()))},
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
        draft.add(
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
