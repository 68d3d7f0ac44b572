//! CloudWatch Logs: groups, streams, metric filters and resource policies.

use serde_json::{Value, json};

use super::json::{find, merged, text};
use super::spec::Part::{Optional, Setting, Update};
use super::spec::Source::Derived;
use super::spec::{BASE, Call, Delete, Find, Read, Spec, named, reusable_name};
use super::tag;

pub(super) const TYPES: &[Spec] = &[LOG_GROUP, LOG_STREAM, METRIC_FILTER, RESOURCE_POLICY];

const LOGS: Spec = Spec { service: "logs", ..BASE };

const LOG_GROUP: Spec = Spec {
    name: "AWS::Logs::LogGroup",
    naming: named("LogGroupName", 512),
    mutable: "DeletionProtectionEnabled RetentionInDays Tags",
    no_effect: "FieldIndexPolicies KmsKeyId LogGroupClass",
    check: |r| super::hardening::key_rejection(r, "KmsKeyId"),
    find: Find::ByName(Read::Select(
        Call("DescribeLogGroups", |r| json!({"logGroupNamePrefix": r.name()})),
        |r, all| find(&all["logGroups"], "logGroupName", &r.name()),
    )),
    create: Some(Read::At(
        Call("CreateLogGroup", |r| {
            r.only("DeletionProtectionEnabled", json!({"logGroupName": r.name(), "tags": r.tag_map()}))
        }),
        "",
    )),
    attributes: &[
        ("Arn", Derived(|r, _| r.arn_of("logs", &format!("log-group:{}:*", r.id())))),
        ("_Arn", Derived(|r, _| r.arn_of("logs", &format!("log-group:{}", r.id())))),
    ],
    tags: Some(tag::MAP_BY_ARN),
    parts: &[
        Optional(
            "RetentionInDays",
            Call("PutRetentionPolicy", |r| r.only("RetentionInDays", json!({"logGroupName": r.id()}))),
            Call("DeleteRetentionPolicy", |r| json!({"logGroupName": r.id()})),
        ),
        Update(
            "DeletionProtectionEnabled",
            Call("PutLogGroupDeletionProtection", |r| {
                let is_protected = r.or("DeletionProtectionEnabled", false);
                json!({"logGroupIdentifier": r.id(), "deletionProtectionEnabled": is_protected})
            }),
        ),
    ],
    delete: Delete::Once(Call("DeleteLogGroup", |r| json!({"logGroupName": r.id()}))),
    ..LOGS
};

const LOG_STREAM: Spec = Spec {
    name: "AWS::Logs::LogStream",
    naming: reusable_name("LogStreamName", 512),
    immutable: "LogGroupName",
    required: "LogGroupName",
    find: Find::ByName(Read::Select(
        Call("DescribeLogStreams", |r| r.only("LogGroupName", json!({"logStreamNamePrefix": r.name()}))),
        |r, all| find(&all["logStreams"], "logStreamName", &r.name()),
    )),
    create: Some(Read::At(Call("CreateLogStream", |r| r.except("", json!({"LogStreamName": r.name()}))), "")),
    delete: Delete::Once(Call("DeleteLogStream", |r| r.except("", json!({"LogStreamName": r.id()})))),
    ..LOGS
};

const METRIC_FILTER: Spec = Spec {
    name: "AWS::Logs::MetricFilter",
    naming: reusable_name("FilterName", 512),
    mutable: "ApplyOnTransformedLogs FilterPattern MetricTransformations",
    immutable: "LogGroupName",
    required: "FilterPattern LogGroupName MetricTransformations",
    find: Find::ByName(Read::Select(
        Call("DescribeMetricFilters", |r| r.only("LogGroupName", json!({"filterNamePrefix": r.name()}))),
        |r, all| find(&all["metricFilters"], "filterName", &r.name()),
    )),
    parts: &[Setting(
        "*",
        Call("PutMetricFilter", |r| {
            let with_map = |given: &Value| {
                let dimensions = (!given["Dimensions"].is_null()).then(|| tag::parse(&given["Dimensions"]));
                merged(given.clone(), &json!({"Dimensions": dimensions}))
            };
            let transformations: Value = r.items("MetricTransformations").iter().map(with_map).collect();
            r.except("", json!({"FilterName": r.id(), "MetricTransformations": transformations}))
        }),
    )],
    delete: Delete::Once(Call("DeleteMetricFilter", |r| {
        r.only("LogGroupName", json!({"filterName": r.id()}))
    })),
    ..LOGS
};

const RESOURCE_POLICY: Spec = Spec {
    name: "AWS::Logs::ResourcePolicy",
    naming: named("PolicyName", 255),
    mutable: "PolicyDocument",
    required: "PolicyDocument PolicyName",
    find: Find::ByName(Read::Select(Call("DescribeResourcePolicies", |_| json!({})), |r, all| {
        find(&all["resourcePolicies"], "policyName", &text(&r["PolicyName"]))
    })),
    parts: &[Setting("PolicyDocument", Call("PutResourcePolicy", |r| r.except("", Value::Null)))],
    delete: Delete::Once(Call("DeleteResourcePolicy", |r| json!({"policyName": r.id()}))),
    ..LOGS
};
