//! Translates the names in Copilot's own templates, which patches and the parameters of addons refer to.
//!
//! Berth's templates cannot adopt those logical ids, because that would replace the resources of deployed stacks.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Environment, Target, attribute, reference};

const RENAMED: [(&str, &str); 20] = [
    ("AutoScalingPolicyALBAverageResponseTime", "ResponseTimeScaling"),
    ("AutoScalingPolicyALBSumRequestCountPerTarget", "RequestsScaling"),
    ("AutoScalingPolicyECSServiceAverageCPUUtilization", "CpuScaling"),
    ("AutoScalingPolicyECSServiceAverageMemoryUtilization", "MemoryScaling"),
    ("AutoScalingTarget", "ScalableTarget"),
    ("CPURollbackAlarm", "CopilotRollbackCPUAlarm"),
    ("EnvironmentSecurityGroupIngressFromInternalALB", "IngressFromInternal"),
    ("EnvironmentSecurityGroupIngressFromSelf", "IngressFromSelf"),
    ("HTTPListener", "PublicHTTPListener"),
    ("HTTPSListener", "PublicHTTPSListener"),
    ("InternalALBIngressFromEnvironmentSecurityGroup", "InternalIngressFromTasks"),
    ("InternalLoadBalancerSecurityGroup", "InternalSecurityGroup"),
    ("InternalWorkloadsHostedZone", "InternalZone"),
    ("LoadBalancerInternalDNSAlias", "InternalName"),
    ("MemoryRollbackAlarm", "CopilotRollbackMemAlarm"),
    ("NetworkLoadBalancerSecurityGroup", "NetworkSecurityGroup"),
    ("PublicHTTPLoadBalancerSecurityGroup", "PublicSecurityGroup"),
    ("PublicHTTPSLoadBalancerSecurityGroup", "PublicSecurityGroup"),
    ("PublicNetworkLoadBalancerV2", "NetworkLoadBalancer"),
    ("ServiceDiscoveryNamespace", "Namespace"),
];

/// The counterparts of Copilot's names in one template.
pub(super) struct Names {
    ids: BTreeMap<String, String>,
    /// The values of Copilot's parameters, and of resources that Berth does not create.
    values: BTreeMap<String, Value>,
}

// === impl Names ===

impl Names {
    pub(super) fn new(
        template: &Value,
        target: Target<'_>,
        environment: &Environment,
        workload: Option<&str>,
    ) -> Self {
        let properties = |id: &str| &template["Resources"][id]["Properties"];
        let task = properties("TaskDefinition");
        let known = [
            ("AppName", json!(target.application)),
            ("EnvName", json!(target.environment)),
            ("EnvironmentName", json!(target.environment)),
            ("WorkloadName", json!(workload)),
            ("ServiceDiscoveryEndpoint", json!(target.namespace())),
            ("TaskCPU", task["Cpu"].clone()),
            ("TaskMemory", task["Memory"].clone()),
            ("TaskCount", properties("Service")["DesiredCount"].clone()),
            ("LogRetention", properties("LogGroup")["RetentionInDays"].clone()),
            ("ContainerPort", task["ContainerDefinitions"][0]["PortMappings"][0]["ContainerPort"].clone()),
            ("TargetContainer", properties("Service")["LoadBalancers"][0]["ContainerName"].clone()),
            ("TargetPort", properties("TargetGroup0")["Port"].clone()),
            ("VPC", attribute("EnvironmentSecurityGroup", "VpcId")),
        ];
        let known = known.into_iter().filter(|(_, value)| !value.is_null());
        let mut values: BTreeMap<_, _> = known.map(|(name, value)| (name.to_owned(), value)).collect();
        for (side, subnets) in environment.subnets() {
            values
                .extend((1..).zip(subnets).map(|(number, id)| (format!("{side}Subnet{number}"), id.into())));
        }
        Self { ids: logical_ids(&template["Resources"]), values }
    }

    /// Returns Berth's logical id for one of Copilot's.
    pub(super) fn id<'a>(&'a self, id: &'a str) -> &'a str {
        self.ids.get(id).map_or(id, String::as_str)
    }

    /// Translates the references in a part of a template.
    pub(super) fn translate(&self, value: &mut Value) {
        if let Some(replacement) = value["Ref"].as_str().and_then(|name| self.variable(name)) {
            *value = replacement;
            return;
        }
        value.as_array_mut().into_iter().flatten().for_each(|item| self.translate(item));
        for (key, member) in value.as_object_mut().into_iter().flatten() {
            self.translate(member);
            match key.as_str() {
                "Fn::GetAtt" | "DependsOn" => self.rename(member),
                "Fn::Sub" => self.bind(member),
                _ => {}
            }
        }
    }

    /// Renames `ID`, `ID.ATTRIBUTE`, or the items of a list.
    pub(super) fn rename(&self, value: &mut Value) {
        value.as_array_mut().into_iter().flatten().for_each(|item| self.rename(item));
        if let Value::String(text) = value {
            let (id, rest) = text.split_at(text.find('.').unwrap_or(text.len()));
            *text = format!("{}{rest}", self.id(id));
        }
    }

    fn variable(&self, name: &str) -> Option<Value> {
        match name.split_once('.') {
            Some((id, field)) => self.ids.get(id).map(|id| attribute(id, field)),
            None => self.values.get(name).cloned().or_else(|| self.ids.get(name).map(|id| reference(id))),
        }
    }

    /// Defines the names that an `Fn::Sub` uses as its own variables.
    fn bind(&self, argument: &mut Value) {
        let Some(text) = argument.as_str().or_else(|| argument[0].as_str()) else { return };
        let mut variables = argument[1].as_object().cloned().unwrap_or_default();
        for (name, _) in text.split("${").skip(1).filter_map(|rest| rest.split_once('}')) {
            if let Some(value) = self.variable(name.trim()) {
                variables.entry(name.trim()).or_insert(value);
            }
        }
        if !variables.is_empty() {
            *argument = json!([text, variables]);
        }
    }
}

fn logical_ids(resources: &Value) -> BTreeMap<String, String> {
    let mut ids: BTreeMap<_, _> =
        RENAMED.iter().map(|(from, to)| ((*from).to_owned(), (*to).to_owned())).collect();
    let count = |prefix: &str| {
        (0..usize::MAX).take_while(|index| resources.get(format!("{prefix}{index}")).is_some()).count()
    };
    let numbered =
        |name: &str, index: usize| if index == 0 { name.to_owned() } else { format!("{name}{index}") };
    let rules = count("HTTPRule");
    for (from, to) in [
        ("TargetGroup", "TargetGroup"),
        ("HTTPListenerRule", "HTTPRule"),
        ("HTTPListenerRuleWithDomain", "HTTPRule"),
        ("HTTPSListenerRule", "HTTPSRule"),
    ] {
        ids.extend((0..rules).map(|index| (numbered(from, index), format!("{to}{index}"))));
    }
    // The target groups of the network load balancer follow those of the rules.
    for index in rules..count("TargetGroup") {
        let group = format!("TargetGroup{index}");
        let mut all = resources.as_object().into_iter().flatten();
        let listener =
            all.find(|(_, it)| it["Properties"]["DefaultActions"][0]["TargetGroupArn"]["Ref"] == group);
        ids.extend(listener.map(|(id, _)| (numbered("NLBListener", index - rules), id.clone())));
        ids.insert(numbered("NetworkLoadBalancerTargetGroup", index - rules), group);
    }
    ids
}
