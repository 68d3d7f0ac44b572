//! Tests of the resource types against a scripted API. `tests/api` runs every type against the real API.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt as _;
use serde_json::{Value, json};

use super::*;

mod manual;
mod service;

const TOKEN: &str = "ABCDEFGH1234";

static NO_TAGS: BTreeMap<String, String> = BTreeMap::new();

type Respond = Box<dyn Fn(&str, &Value) -> Result<Value, Failure> + Send + Sync>;

struct ScriptedApi {
    respond: Respond,
    calls: Sender<(String, Value)>,
}

#[async_trait]
impl Api for ScriptedApi {
    async fn call(&self, _: &str, operation: &str, input: Value) -> Result<Value, Failure> {
        self.calls.send((operation.to_owned(), input.clone())).unwrap();
        (self.respond)(operation, &input)
    }

    fn unknown_fields(&self, _: &str, _: &str, _: &Value) -> Vec<String> {
        Vec::new()
    }

    fn request_fields(&self, _: &str, _: &str) -> Option<Vec<String>> {
        None
    }

    async fn last_log_lines(&self, _: &str, _: &str, _: u32) -> Vec<String> {
        vec!["from the log\u{1b}".to_owned()]
    }
}

/// Returns a scripted API, and a channel that receives the calls made to it.
fn api(
    respond: impl Fn(&str, &Value) -> Value + Send + Sync + 'static,
) -> (ScriptedApi, Receiver<(String, Value)>) {
    let (calls, received) = channel();
    (
        ScriptedApi { respond: Box::new(move |operation, input| Ok(respond(operation, input))), calls },
        received,
    )
}

fn context(api: &ScriptedApi) -> Context<'_> {
    Context {
        api,
        stack_name: "shop",
        stack_id: "",
        logical_id: "Web",
        type_name: "",
        partition: "aws",
        region: "us-east-1",
        account: "000000000000",
        token: TOKEN,
        step_id: "step",
        tags: &NO_TAGS,
        old_tags: &NO_TAGS,
        is_retry: false,
        is_rollback: false,
        replaces: None,
        update_policy: None,
        may_import: false,
        elapsed: Duration::ZERO,
    }
}

fn properties(value: Value) -> Properties {
    serde_json::from_value(value).unwrap()
}

fn declared(logical_id: &str, type_name: &str, given: Value) -> DeclaredResource {
    DeclaredResource {
        logical_id: logical_id.to_owned(),
        type_name: type_name.to_owned(),
        properties: properties(given),
    }
}

fn create(type_name: &str, context: Context<'_>, given: Value) -> Result<PhysicalResource, Failure> {
    lookup(type_name).unwrap().create(context, &properties(given)).now_or_never().unwrap()
}

fn operations(calls: &Receiver<(String, Value)>) -> Vec<String> {
    calls.try_iter().map(|(operation, _)| operation).collect()
}

/// Returns a scripted API in which the cluster exists with these tags.
fn with_cluster(tags: Value) -> (ScriptedApi, Receiver<(String, Value)>) {
    api(move |operation, _| match operation {
        "DescribeClusters" => json!({"clusters": [{"clusterArn": "arn", "status": "ACTIVE"}]}),
        _ => json!({"tags": tags}),
    })
}

#[test]
fn a_repeated_creation_adopts_its_own_resource_and_no_other() {
    let named = || json!({"ClusterName": "prod"});
    let (own, calls) = with_cluster(json!([{"key": tag::TOKEN, "value": TOKEN}]));
    let found = create("AWS::ECS::Cluster", Context { is_retry: true, ..context(&own) }, named()).unwrap();
    assert_eq!((found.id.as_str(), &found.attributes["Arn"]), ("prod", &json!("arn")));
    assert_eq!(operations(&calls), ["DescribeClusters", "ListTagsForResource"]);

    let (foreign, _calls) = with_cluster(json!([{"key": tag::STACK, "value": "other"}]));
    for (is_retry, may_import) in [(false, false), (true, false), (false, true)] {
        let context = Context { is_retry, may_import, ..context(&foreign) };
        let message = create("AWS::ECS::Cluster", context, named()).unwrap_err().message;
        assert_eq!(message, "AWS::ECS::Cluster prod already exists. It was created by the stack other.");
    }
}

#[test]
fn an_imported_resource_gets_the_settings_and_tags_of_its_template() {
    let (api, calls) = with_cluster(json!([]));
    let given = json!({"ClusterName": "prod", "CapacityProviders": ["FARGATE"]});
    let mut found =
        create("AWS::ECS::Cluster", Context { may_import: true, ..context(&api) }, given.clone()).unwrap();
    let given = properties(given);
    let configured = lookup("AWS::ECS::Cluster").unwrap().configure(context(&api), &mut found, None, &given);
    assert_eq!(configured.now_or_never(), Some(Ok(Progress::Done)));
    assert_eq!(operations(&calls)[2..], ["PutClusterCapacityProviders", "TagResource"]);
}

#[test]
fn every_creation_can_be_repeated() {
    // For these resource types, a creation can be retried without first looking for the resource. Each type either has
    // a client token, has a generated name that makes a retry overwrite the resource, or creates nothing.
    let safe = "AWS::AutoScaling::ScalingPolicy AWS::AutoScaling::ScheduledAction AWS::CertificateManager::Certificate \
        AWS::CloudFormation::CustomResource \
        AWS::ECS::Daemon AWS::ECS::Gateway AWS::ECS::TaskSet AWS::Route53::RecordSet AWS::Route53::RecordSetGroup";
    // A retry of this type leaves a second copy, as docs/network/authentication.md says. AWS's call has no token, name or tag, and
    // adopting a similar list could later remove a revocation that the stack does not own. The same holds for a key.
    let duplicated = "AWS::ElasticLoadBalancingV2::TrustStoreRevocation AWS::IAM::AccessKey";
    for spec in specs().filter(|spec| spec.create.is_some() && !spec::has(duplicated, spec.name)) {
        assert_eq!(matches!(spec.find, spec::Find::Unneeded), spec::has(safe, spec.name), "{}", spec.name);
    }
}

#[test]
fn generated_names_fit_and_end_with_the_token() {
    let (api, calls) = api(|_, _| Value::Null);
    let context =
        Context { stack_name: "a-long-na-me-of-a-stack", logical_id: "WebLBPublicListener", ..context(&api) };
    create("AWS::ElasticLoadBalancingV2::TargetGroup", context, json!({})).unwrap();
    assert_eq!(calls.recv().unwrap().1["Name"], "a-long-na-WebLBPubl-ABCDEFGH1234");
    let bucket = create("AWS::S3::Bucket", Context { stack_name: "Shop", ..context }, json!({})).unwrap();
    assert_eq!(bucket.id, "shop-weblbpubliclistener-abcdefgh1234");
}

#[test]
fn all_problems_of_a_resource_are_reported_and_no_input_panics() {
    let (api, _calls) = api(|_, _| Value::Null);
    let check = |id, name, given| lookup(name).unwrap().check(&api, &declared(id, name, given));
    let expected = [
        "The property KmsKeyId is not supported for AWS::Logs::LogStream.",
        "The property LogGroupName is required.",
    ];
    assert_eq!(
        check("A", "AWS::Logs::LogStream", json!({"KmsKeyId": {"Ref": "Key"}, "Other": false})),
        expected
    );

    let rules = json!({"Rules": [{"Id": "CleanupOldVersions", "Status": "Enabled"}]});
    let versioned =
        json!({"VersioningConfiguration": {"Status": "Enabled"}, "LifecycleConfiguration": rules});
    assert!(
        check("Data", "AWS::S3::Bucket", versioned.clone())[0].starts_with("Versioning is not supported")
    );
    assert_eq!(check("StagingBucket", "AWS::S3::Bucket", versioned.clone()), [""; 0]);
    assert!(lookup("AWS::S3::Bucket").unwrap().note(&properties(versioned)).unwrap().contains("left out"));

    for spec in specs() {
        for odd in [json!("é"), json!(-1), json!([[], "a", null]), json!({"a": []}), json!([{"Key": {}}])] {
            let names = [spec.mutable, spec.immutable, spec.naming.map_or("", |it| it.property)].join(" ");
            let given: Value = names.split_whitespace().map(|name| (name, odd.clone())).collect();
            check("A", spec.name, given.clone());
            let mut physical = create(spec.name, context(&api), given.clone()).unwrap_or_default();
            let (none, given) = (Properties::new(), properties(given));
            for (old, new) in [(None, &given), (Some(&none), &given), (Some(&given), &none)] {
                assert!(spec.configure(context(&api), &mut physical, old, new).now_or_never().is_some());
            }
            assert!(spec.poll(context(&api), &mut physical, &given).now_or_never().is_some());
            assert!(spec.delete(context(&api), &physical, &given).now_or_never().is_some());
            for name in spec.mutable.split_whitespace() {
                assert!(!spec.is_replaced_by(name, None, Some(&odd)), "{} {name}", spec.name);
            }
        }
    }
}

#[test]
fn an_explicit_default_or_another_scalar_type_causes_no_replacement() {
    let replaces = |name, property, old: Value, new: Value| {
        lookup(name).unwrap().is_replaced_by(property, Some(&old).filter(|it| !it.is_null()), Some(&new))
    };
    assert!(!replaces("AWS::ECS::TaskDefinition", "Cpu", json!(256), json!("256")));
    assert!(replaces("AWS::ECS::TaskDefinition", "Cpu", json!(256), json!(512)));
    assert!(!replaces("AWS::ECS::Service", "SchedulingStrategy", Value::Null, json!("REPLICA")));
    assert!(replaces("AWS::ECS::Service", "SchedulingStrategy", Value::Null, json!("DAEMON")));
    assert!(replaces("AWS::ECS::Service", "ServiceName", json!("a"), json!({"Ref": "Name"})));
}

#[test]
fn a_deletion_waits_while_its_resource_is_in_use_but_not_for_ever() {
    let delete = |code: &str, seconds| {
        let failure = Failure { code: code.to_owned(), ..Failure::new("It has tasks.") };
        let (calls, _received) = channel();
        let api = ScriptedApi { respond: Box::new(move |_, _| Err(failure.clone())), calls };
        let context = Context { elapsed: Duration::from_secs(seconds), ..context(&api) };
        let (physical, none) = (PhysicalResource::default(), Properties::new());
        lookup("AWS::ECS::Cluster").unwrap().delete(context, &physical, &none).now_or_never().unwrap().ok()
    };
    assert_eq!(
        delete("ClusterContainsTasksException", 5),
        Some(Progress::Waiting("It has tasks.".to_owned()))
    );
    assert_eq!(delete("ClusterContainsTasksException", 500), None);
    assert_eq!(delete("ClusterNotFoundException", 5), Some(Progress::Done));
    assert_eq!(delete("AccessDeniedException", 5), None);
}

#[test]
fn only_lambda_functions_that_berth_emulates_are_accepted() {
    let arn = |id: &str| json!({"Fn::GetAtt": [id, "Arn"]});
    let code = json!({"ZipFile": "container_instance complete_lifecycle_action"});
    let transition = "autoscaling:EC2_INSTANCE_TERMINATING";
    let hook =
        |topic: &str| json!({"LifecycleTransition": transition, "NotificationTargetARN": {"Ref": topic}});
    let subscription = |id: &str, topic: &str| json!({"Protocol": "lambda", "Endpoint": arn(id), "TopicArn": {"Ref": topic}});
    let resources = [
        declared("Known", "AWS::Lambda::Function", json!({})),
        declared("Restrict", "Custom::VpcRestrictDefaultSG", json!({"ServiceToken": arn("Known")})),
        declared(
            "Drain",
            "AWS::Lambda::Function",
            json!({"Code": code, "Environment": {"Variables": {"CLUSTER": "a"}}}),
        ),
        declared("Drained", "AWS::SNS::Subscription", subscription("Drain", "Topic")),
        declared("DrainHook", "AWS::AutoScaling::LifecycleHook", hook("Topic")),
        declared("Own", "AWS::Lambda::Function", json!({})),
        declared("Custom", "Custom::Own", json!({"ServiceToken": arn("Own")})),
        declared("Invoke", "AWS::Lambda::Permission", json!({"FunctionName": arn("Known")})),
        declared("Subscribed", "AWS::SNS::Subscription", subscription("Known", "Other")),
        declared("Hook", "AWS::AutoScaling::LifecycleHook", hook("Other")),
    ];
    let rejected: Vec<String> = check_across_resources(&resources).into_iter().map(|(id, _)| id).collect();
    assert_eq!(rejected, ["Own", "Invoke", "Subscribed", "Hook"]);
}

#[test]
fn a_service_is_created_after_its_supporting_resources() {
    let to = |id: &str| json!({"Ref": id});
    let resources = [
        declared(
            "Service",
            "AWS::ECS::Service",
            json!({"A": [to("Cluster"), to("Definition"), to("Targets")]}),
        ),
        declared("Cluster", "AWS::ECS::Cluster", json!({})),
        declared("Definition", "AWS::ECS::TaskDefinition", json!({"Role": {"Fn::GetAtt": ["Role", "Arn"]}})),
        declared("Role", "AWS::IAM::Role", json!({})),
        declared("Targets", "AWS::ElasticLoadBalancingV2::TargetGroup", json!({})),
        declared(
            "Policy",
            "AWS::IAM::Policy",
            json!({"Roles": [to("Role")], "PolicyDocument": to("OtherRole")}),
        ),
        declared("OtherRole", "AWS::IAM::Role", json!({})),
        declared("OtherPolicy", "AWS::IAM::Policy", json!({"Roles": [to("OtherRole")]})),
        declared(
            "Listener",
            "AWS::ElasticLoadBalancingV2::Listener",
            json!({"DefaultActions": [to("Targets")]}),
        ),
        declared(
            "Template",
            "AWS::EC2::LaunchTemplate",
            json!({"LaunchTemplateData": {"Fn::Unknown": ["A", "Cluster"]}}),
        ),
        declared("Hosts", "AWS::AutoScaling::AutoScalingGroup", json!({"LaunchTemplate": to("Template")})),
    ];
    let pairs = implied_dependencies(&resources);
    assert!(pairs.iter().all(|(first, _)| first == "Service"));
    assert_eq!(
        pairs.iter().map(|(_, it)| it).collect::<Vec<_>>(),
        ["Hosts", "Listener", "Policy", "Template"]
    );
}
