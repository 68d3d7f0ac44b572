//! Reads the roles of the tasks and services, with their policies.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::draft::{ROLES, attribute, local_arn, logical_id, reference, substitution, visit};
use super::properties::has;
use super::{Aws, Draft, items, text};
use crate::failure::Failure;
use crate::names::short;

const PROPERTIES: &str = "ExecutionRoleArn RoleArn TaskRoleArn";
const POLICIES: &str = "ManagedPolicyArns PermissionsBoundary";
/// The services whose resources move with the cluster. Actions of others suggest that a task depends on the source.
const MOVED: &str = "application-autoscaling cloudwatch ecr ecs elasticloadbalancing iam logs secretsmanager servicediscovery ssm ssmmessages";

pub(super) async fn read(aws: &Aws, draft: &mut Draft) -> Result<(), Failure> {
    let (arns, of_tasks, of_execution) =
        (draft.values(PROPERTIES), draft.values("TaskRoleArn"), draft.values("ExecutionRoleArn"));
    let names: BTreeSet<&str> = arns.iter().map(|arn| short(arn)).collect();
    let each = |operation| aws.each(operation, names.iter().map(|name| json!({"RoleName": name})));
    let (roles, inline, attached) = (
        each("iam get-role").await?,
        each("iam list-role-policies").await?,
        each("iam list-attached-role-policies").await?,
    );
    for (index, name) in names.iter().copied().enumerate() {
        let (role, subject, id) = (&roles[index]["Role"], &format!("role {name}"), logical_id("Role", name));
        let requests = items(&inline[index]["PolicyNames"])
            .map(|policy| json!({"RoleName": name, "PolicyName": policy}));
        let mut policies = aws.each("iam get-role-policy", requests).await?;
        for policy in policies.iter_mut().filter(|policy| policy.is_object()) {
            *policy = json!({"PolicyName": policy["PolicyName"], "PolicyDocument": document(draft, subject, &policy["PolicyDocument"])});
        }
        let is_this = |arn: &String| short(arn) == name;
        // The source may grant this by tags or resource policies, which the copies lack.
        let readable =
            Vec::from_iter(draft.readable.iter().filter(|(arn, _)| is_this(arn)).flat_map(|(_, arns)| arns));
        if !readable.is_empty() {
            let statement = json!({"Effect": "Allow", "Action": ["secretsmanager:GetSecretValue", "ssm:GetParameters"], "Resource": readable});
            policies.retain(|policy| policy["PolicyName"] != "imported-secrets");
            policies.push(json!({"PolicyName": "imported-secrets", "PolicyDocument": policy_of(&statement)}));
        }
        let (is_task, is_execution) = (of_tasks.iter().any(is_this), of_execution.iter().any(is_this));
        let principal = json!({"Service": if is_task || is_execution { "ecs-tasks.amazonaws.com" } else { "ecs.amazonaws.com" }});
        if role.is_null() {
            draft.note(subject, "does not exist in the source, and is created without its policies");
        } else if items(&role["AssumeRolePolicyDocument"]["Statement"])
            .any(|it| it["Principal"] != principal || !it["Condition"].is_null())
        {
            draft.note(subject, format!("trusts only {}, without conditions", text(&principal["Service"])));
        }
        let managed = Vec::from_iter(
            items(&attached[index]["AttachedPolicies"]).map(|policy| text(&policy["PolicyArn"])),
        );
        for arn in managed.iter().filter(|arn| is_of_aws(arn) && !short(arn).starts_with("AmazonECS")) {
            draft.note(
                subject,
                format!("{} gives no access to resources that stay in the source", short(arn)),
            );
        }
        draft.add(ROLES, &id, "IAM::Role", json!({
            // Other roles, such as ecsTaskExecutionRole, are often shared with further clusters.
            "RoleName": (is_task && !is_execution).then_some(name),
            "Path": role["Path"],
            "AssumeRolePolicyDocument": policy_of(&json!({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": principal})),
            "ManagedPolicyArns": managed,
            "PermissionsBoundary": role["PermissionsBoundary"]["PermissionsBoundaryArn"],
            "Policies": policies,
        }));
        for arn in arns.iter().filter(|arn| is_this(arn)) {
            draft.replace(PROPERTIES, arn, &attribute(&id, "Arn"));
        }
    }
    read_managed_policies(aws, draft).await
}

async fn read_managed_policies(aws: &Aws, draft: &mut Draft) -> Result<(), Failure> {
    let arns = draft.values(POLICIES).into_iter().filter(|arn| !is_of_aws(arn));
    let mut policies = aws.each("iam get-policy", arns.map(|arn| json!({"PolicyArn": arn}))).await?;
    policies.retain(Value::is_object);
    let requests = policies
        .iter()
        .map(|it| json!({"PolicyArn": it["Policy"]["Arn"], "VersionId": it["Policy"]["DefaultVersionId"]}));
    for (policy, version) in policies.iter().zip(aws.each("iam get-policy-version", requests).await?) {
        let arn = text(&policy["Policy"]["Arn"]);
        let (id, document) = (
            logical_id("Policy", short(arn)),
            document(draft, &format!("policy {}", short(arn)), &version["PolicyVersion"]["Document"]),
        );
        draft.add(ROLES, &id, "IAM::ManagedPolicy", json!({"PolicyDocument": document}));
        draft.replace(POLICIES, arn, &reference(&id));
    }
    Ok(())
}

fn is_of_aws(policy: &str) -> bool {
    policy.contains(":iam::aws:")
}

fn policy_of(statement: &Value) -> Value {
    json!({"Version": "2012-10-17", "Statement": [statement]})
}

fn document(draft: &mut Draft, subject: &str, given: &Value) -> Value {
    let (mut document, mut services) = (given.clone(), BTreeSet::new());
    visit(&mut document, "Action", &mut |action| {
        services.extend(text(action).split(':').next().map(str::to_ascii_lowercase))
    });
    services.retain(|service| !has(MOVED, service));
    if !services.is_empty() {
        draft.note(
            subject,
            format!(
                "has actions of {}, whose resources stay in the source",
                Vec::from_iter(services).join(", ")
            ),
        );
    }
    localise(draft, &mut document);
    document
}

/// Moves every ARN of the source's account to the target's, so that a `Deny` applies there too.
fn localise(draft: &Draft, value: &mut Value) {
    value.as_array_mut().into_iter().flatten().for_each(|item| localise(draft, item));
    value.as_object_mut().into_iter().flatten().for_each(|(_, member)| localise(draft, member));
    let parts = Vec::from_iter(text(value).splitn(6, ':'));
    let ["arn", _, service, region, account, resource] = parts[..] else { return };
    if let Some(name) = draft.secret_names.get(text(value)) {
        *value = local_arn(service, &format!("secret:{name}"));
    } else if region == draft.region || account == draft.account {
        let region = if region == draft.region { "${AWS::Region}" } else { region };
        let account = if account == draft.account { "${AWS::AccountId}" } else { account };
        let prefix = format!("arn:${{AWS::Partition}}:{service}:{region}:{account}:");
        *value = match resource.split_once(&format!("/{}", draft.cluster)) {
            Some((kind, rest))
                if service == "ecs"
                    && has("cluster container-instance service task", kind)
                    && (rest.is_empty() || rest.starts_with('/')) =>
            {
                substitution(&format!("{prefix}{kind}/${{Cluster}}"), rest)
            }
            _ => substitution(&prefix, resource),
        };
    }
}
