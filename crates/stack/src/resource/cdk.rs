//! The resources that CDK adds to a stack: its metadata, and custom resources with their Lambda functions.
//!
//! Berth runs no Lambda functions. It implements CDK's own custom resources natively, as the stack's principal. A
//! Lambda function is accepted only if its sole purpose is to serve those custom resources.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::ec2::security_group::{default_egress_rule, default_ipv6_egress_rule, request};
use super::json::{NULL, at, list, merged, references, text};
use super::spec::Part::{Always, Items, When};
use super::spec::Source::{Derived, Property};
use super::spec::{BASE, Delete, Edit, Set, Spec};
use super::step::{Step, or_missing};
use super::{DeclaredResource, Progress, tag};
use crate::api::Failure;

mod image_copy;

pub(super) const TYPES: &[Spec] = &[
    METADATA,
    FUNCTION,
    PERMISSION,
    LOG_RESOURCE_POLICY,
    AUTO_DELETE_IMAGES,
    image_copy::IMAGE_COPY,
    LOG_RETENTION,
    AUTO_DELETE_OBJECTS,
    RESTRICT_DEFAULT_GROUP,
];

const METADATA: Spec = Spec { name: "AWS::CDK::Metadata", no_effect: "*", ..BASE };

const FUNCTION: Spec = Spec {
    name: "AWS::Lambda::Function",
    no_effect: "*",
    note: |_| Some("Not created: Berth does the work of this function itself."),
    attributes: &[("Arn", Derived(|r, _| r.arn_of("lambda", &format!("function:{}", r.id()))))],
    ..BASE
};

const PERMISSION: Spec = Spec {
    name: "AWS::Lambda::Permission",
    no_effect: "*",
    note: |_| Some("Not created: Berth runs no functions."),
    ..BASE
};

const RESTRICT_DEFAULT_GROUP: Spec = Spec {
    name: "Custom::VpcRestrictDefaultSG",
    service: "ec2",
    mutable: "Account DefaultSecurityGroupId ServiceToken",
    required: "DefaultSecurityGroupId",
    // Adding and removing are deliberately swapped: creating this resource revokes the security group's default rules,
    // and deleting it restores them.
    parts: &[
        Items(Set {
            items: |r| r.items("DefaultSecurityGroupId"),
            key: "",
            add: Edit("RevokeSecurityGroupIngress", |_, id| request(id, &default_ingress_rule(id))),
            remove: Edit("AuthorizeSecurityGroupIngress", |_, id| request(id, &default_ingress_rule(id))),
            is_removed_on_delete: true,
        }),
        Items(Set {
            items: |r| r.items("DefaultSecurityGroupId"),
            key: "",
            add: Edit("RevokeSecurityGroupEgress", |_, id| request(id, &default_egress_rule())),
            remove: Edit("AuthorizeSecurityGroupEgress", |_, id| request(id, &default_egress_rule())),
            is_removed_on_delete: true,
        }),
        // The IPv6 rule is not restored, because only groups of dual-stack VPCs had it.
        Items(Set {
            items: |r| r.items("DefaultSecurityGroupId"),
            key: "",
            add: Edit("RevokeSecurityGroupEgress", |_, id| request(id, &default_ipv6_egress_rule())),
            remove: Edit("RevokeSecurityGroupEgress", |_, id| request(id, &default_ipv6_egress_rule())),
            is_removed_on_delete: false,
        }),
    ],
    ..BASE
};

const AUTO_DELETE_OBJECTS: Spec = Spec {
    name: "Custom::S3AutoDeleteObjects",
    service: "s3",
    mutable: "ServiceToken",
    immutable: "BucketName",
    required: "BucketName",
    delete: Delete::Steps(|r| Box::pin(empty_bucket(r))),
    ..BASE
};

const AUTO_DELETE_IMAGES: Spec = Spec {
    name: "Custom::ECRAutoDeleteImages",
    service: "ecr",
    mutable: "ServiceToken",
    immutable: "RepositoryName",
    required: "RepositoryName",
    delete: Delete::Steps(|r| Box::pin(empty_repository(r))),
    ..BASE
};

const LOG_RETENTION: Spec = Spec {
    name: "Custom::LogRetention",
    service: "logs",
    mutable: "LogGroupRegion RemovalPolicy RetentionInDays SdkRetry ServiceToken",
    immutable: "LogGroupName",
    required: "LogGroupName",
    check: |r| {
        let is_elsewhere =
            r["LogGroupRegion"].as_str().is_some_and(|it| ![it, ""].contains(&r.context.region));
        is_elsewhere.then(|| "The log group must be in the region of the stack.".to_owned())
    },
    id: Property("LogGroupName"),
    attributes: &[("LogGroupName", Property("LogGroupName"))],
    parts: &[When("LogGroupName RetentionInDays", |r, _| Box::pin(set_retention(r)))],
    delete: Delete::Steps(|r| Box::pin(delete_log_group(r))),
    ..BASE
};

/// CDK's custom resource for a log resource policy. Its properties are SDK calls as JSON text.
const LOG_RESOURCE_POLICY: Spec = Spec {
    name: "Custom::CloudwatchLogResourcePolicy",
    service: "logs",
    mutable: "Create Delete InstallLatestAwsSdk ServiceToken Update",
    required: "Create",
    parts: &[Always(|r, _| Box::pin(call_logs(r, "PutResourcePolicy", "Create")))],
    delete: Delete::Steps(|r| Box::pin(call_logs(r, "DeleteResourcePolicy", "Delete"))),
    ..BASE
};

/// Returns the problems that involve several resources, by logical id, such as a Lambda function that serves no
/// supported custom resource.
pub fn check_across_resources(resources: &[DeclaredResource]) -> Vec<(String, String)> {
    let of = |name: &'static str| resources.iter().filter(move |resource| resource.type_name == name);
    let names_one = |resource: &DeclaredResource, name: &str, ids: &BTreeSet<&str>| {
        references(property(resource, name)).iter().any(|id| ids.contains(id))
    };
    let drains: BTreeSet<&str> =
        of(FUNCTION.name).filter(|it| is_drain_function(it)).map(|it| it.logical_id.as_str()).collect();
    let is_known = |it: &&DeclaredResource| {
        is_certificate(it) || (it.type_name.starts_with("Custom::") && super::lookup(&it.type_name).is_some())
    };
    let known = resources.iter().filter(is_known);
    let mut replaced: BTreeSet<&str> =
        known.flat_map(|it| references(property(it, "ServiceToken"))).collect();
    replaced.extend(&drains);

    let mut problems = Vec::new();
    let mut reject = |resource: &DeclaredResource, problem: &str| {
        problems.push((resource.logical_id.clone(), problem.to_owned()))
    };
    for function in of(FUNCTION.name).filter(|it| !replaced.contains(it.logical_id.as_str())) {
        reject(
            function,
            "Berth does not run Lambda functions. It replaces only those that CDK adds for VPCs, buckets, \
             repositories, log groups, certificates, OIDC providers and draining.",
        );
    }
    for custom in of(super::acm::CDK_CERTIFICATE.name).filter(|it| !is_certificate(it)) {
        reject(custom, "Custom resources are not supported, except those that CDK adds.");
    }
    for permission in of(PERMISSION.name).filter(|it| !names_one(it, "FunctionName", &drains)) {
        reject(permission, "Berth does not run Lambda functions, so nothing can invoke one.");
    }
    let mut drain_topics = BTreeSet::new();
    for subscription in of("AWS::SNS::Subscription").filter(|it| property(it, "Protocol") == "lambda") {
        if names_one(subscription, "Endpoint", &drains) {
            drain_topics.extend(references(property(subscription, "TopicArn")));
        } else {
            reject(subscription, "Berth does not run Lambda functions, so a topic cannot deliver to one.");
        }
    }
    for hook in of("AWS::AutoScaling::LifecycleHook") {
        let is_at_end = property(hook, "LifecycleTransition") == "autoscaling:EC2_INSTANCE_TERMINATING";
        let is_drain = is_at_end && names_one(hook, "NotificationTargetARN", &drain_topics);
        if !is_drain && !property(hook, "NotificationTargetARN").is_null() {
            reject(hook, super::autoscaling::HOOK_PROBLEM);
        }
    }
    problems
}

fn property<'a>(resource: &'a DeclaredResource, name: &str) -> &'a Value {
    resource.properties.get(name).unwrap_or(&NULL)
}

/// Whether this is CDK's `DnsValidatedCertificate`, which has no type name of its own.
fn is_certificate(resource: &DeclaredResource) -> bool {
    resource.type_name == super::acm::CDK_CERTIFICATE.name
        && references(property(resource, "ServiceToken"))
            .iter()
            .any(|id| id.contains("CertificateRequestorFunction"))
}

/// Whether this is the Lambda function that CDK's `addCapacity` adds to delay an instance's termination until its tasks
/// have stopped.
fn is_drain_function(function: &DeclaredResource) -> bool {
    let code = text(&property(function, "Code")["ZipFile"]);
    let has_cluster = !at(property(function, "Environment"), "Variables/CLUSTER").is_null();
    has_cluster && code.contains("complete_lifecycle_action") && code.contains("container_instance")
}

/// Returns the ingress rule of a default security group, which allows all traffic from the group itself.
fn default_ingress_rule(group: &Value) -> Value {
    json!({"IpProtocol": "-1", "SourceSecurityGroupId": group})
}

/// Deletes a bucket's objects if it has the `aws-cdk:auto-delete-objects` tag, as CDK's function does. A missing tag
/// means that the option was switched off and the bucket stays.
async fn empty_bucket(r: Step<'_>) -> Result<Progress, Failure> {
    let bucket = json!({"bucketName": r["BucketName"]});
    let tags = r.call("GetBucketSetting", merged(json!({"setting": "tagging"}), &bucket)).await?;
    if tags["tags"]["aws-cdk:auto-delete-objects"] != "true" {
        return Ok(Progress::Done);
    }
    let page = r.call("ListObjects", bucket.clone()).await?;
    let keys: Vec<&Value> = list(&page["objects"]).iter().map(|object| &object["key"]).collect();
    if !keys.is_empty() {
        r.call("DeleteObjects", merged(json!({"keys": keys}), &bucket)).await?;
    }
    let is_last = text(&page["nextMarker"]).is_empty();
    Ok(if is_last { Progress::Done } else { Progress::Waiting("Deleting the objects.".to_owned()) })
}

async fn empty_repository(r: Step<'_>) -> Result<Progress, Failure> {
    let arn = r.arn_of("ecr", &format!("repository/{}", text(&r["RepositoryName"])));
    let tags = tag::parse(&r.call("ListTagsForResource", json!({"resourceArn": arn})).await?["tags"]);
    if tags.get("aws-cdk:auto-delete-images").is_none_or(|value| value != "true") {
        return Ok(Progress::Done);
    }
    let images = r.all("ListImages", r.only("RepositoryName", Value::Null), "imageIds").await?;
    let digests: BTreeSet<String> = list(&images).iter().map(|image| text(&image["imageDigest"])).collect();
    let ids: Vec<Value> = digests.iter().map(|digest| json!({"imageDigest": digest})).collect();
    // The images of an image index can be deleted only after the index, so they are deleted when this step runs again.
    for batch in ids.chunks(100) {
        r.call("BatchDeleteImage", r.only("RepositoryName", json!({"imageIds": batch}))).await?;
    }
    Ok(if ids.is_empty() { Progress::Done } else { Progress::Waiting("Deleting the images.".to_owned()) })
}

async fn set_retention(r: Step<'_>) -> Result<Progress, Failure> {
    match r.call("CreateLogGroup", r.only("LogGroupName", Value::Null)).await {
        Err(failure) if failure.code != "ResourceAlreadyExistsException" => return Err(failure),
        _ => {}
    }
    let operation =
        if r["RetentionInDays"].is_null() { "DeleteRetentionPolicy" } else { "PutRetentionPolicy" };
    r.call(operation, r.only("LogGroupName RetentionInDays", Value::Null)).await.map(|_| Progress::Done)
}

async fn delete_log_group(r: Step<'_>) -> Result<Progress, Failure> {
    if r["RemovalPolicy"] == "destroy" {
        or_missing(r.call("DeleteLogGroup", r.only("LogGroupName", Value::Null)).await)?;
    }
    Ok(Progress::Done)
}

/// Calls `operation` with the `parameters` in `property`, if that property is set.
async fn call_logs(r: Step<'_>, operation: &str, property: &str) -> Result<Progress, Failure> {
    if !r[property].is_null() {
        let invalid = |_| Failure::new(format!("{property} must be an SDK call in JSON."));
        let call: Value = serde_json::from_str(&text(&r[property])).map_err(invalid)?;
        r.call(operation, call["parameters"].clone()).await?;
    }
    Ok(Progress::Done)
}
