//! CodeDeploy applications, deployment groups and deployment configurations.

use serde_json::json;

use super::json::text;
use super::spec::Part::Update;
use super::spec::Source::Derived;
use super::spec::{BASE, Call, Delete, Find, Read, Spec, named, reusable_name};
use super::tag;

pub(super) const TYPES: &[Spec] = &[APPLICATION, DEPLOYMENT_CONFIG, DEPLOYMENT_GROUP];

const CODEDEPLOY: Spec = Spec { service: "codedeploy", tags: Some(tag::BY_ARN), ..BASE };

const APPLICATION: Spec = Spec {
    name: "AWS::CodeDeploy::Application",
    naming: named("ApplicationName", 100),
    mutable: "Tags",
    immutable: "ComputePlatform",
    find: Find::ByName(Read::At(
        Call("GetApplication", |r| json!({"applicationName": r.name()})),
        "application",
    )),
    create: Some(Read::At(
        Call("CreateApplication", |r| r.except("", json!({"ApplicationName": r.name(), "Tags": r.tags()}))),
        "",
    )),
    attributes: &[("_Arn", Derived(|r, _| r.arn_of("codedeploy", &format!("application:{}", r.id()))))],
    delete: Delete::Once(Call("DeleteApplication", |r| json!({"applicationName": r.id()}))),
    ..CODEDEPLOY
};

const DEPLOYMENT_GROUP: Spec = Spec {
    name: "AWS::CodeDeploy::DeploymentGroup",
    naming: reusable_name("DeploymentGroupName", 100),
    mutable: "AlarmConfiguration AutoRollbackConfiguration BlueGreenDeploymentConfiguration DeploymentConfigName \
        DeploymentStyle ECSServices LoadBalancerInfo OutdatedInstancesStrategy ServiceRoleArn Tags",
    immutable: "ApplicationName",
    required: "ApplicationName ServiceRoleArn",
    find: Find::ByName(Read::At(
        Call("GetDeploymentGroup", |r| r.only("ApplicationName", json!({"deploymentGroupName": r.name()}))),
        "deploymentGroupInfo",
    )),
    create: Some(Read::At(
        Call("CreateDeploymentGroup", |r| {
            r.except("", json!({"DeploymentGroupName": r.name(), "Tags": r.tags()}))
        }),
        "",
    )),
    attributes: &[(
        "_Arn",
        Derived(|r, _| {
            r.arn_of("codedeploy", &format!("deploymentgroup:{}/{}", text(&r["ApplicationName"]), r.id()))
        }),
    )],
    parts: &[Update(
        "*",
        Call("UpdateDeploymentGroup", |r| {
            let more = json!({
                "currentDeploymentGroupName": r.id(),
                "AlarmConfiguration": r.changed("AlarmConfiguration", json!({"enabled": false})),
                "AutoRollbackConfiguration": r.changed("AutoRollbackConfiguration", json!({"enabled": false})),
                "DeploymentConfigName": r.changed("DeploymentConfigName", "CodeDeployDefault.ECSAllAtOnce"),
            });
            r.except("DeploymentGroupName Tags", more)
        }),
    )],
    delete: Delete::Once(Call("DeleteDeploymentGroup", |r| {
        r.only("ApplicationName", json!({"deploymentGroupName": r.id()}))
    })),
    ..CODEDEPLOY
};

const DEPLOYMENT_CONFIG: Spec = Spec {
    name: "AWS::CodeDeploy::DeploymentConfig",
    naming: named("DeploymentConfigName", 100),
    immutable: "ComputePlatform TrafficRoutingConfig",
    find: Find::ByName(Read::At(
        Call("GetDeploymentConfig", |r| json!({"deploymentConfigName": r.name()})),
        "",
    )),
    create: Some(Read::At(
        Call("CreateDeploymentConfig", |r| r.except("", json!({"DeploymentConfigName": r.name()}))),
        "",
    )),
    tags: None,
    delete: Delete::Once(Call("DeleteDeploymentConfig", |r| json!({"deploymentConfigName": r.id()}))),
    ..CODEDEPLOY
};
