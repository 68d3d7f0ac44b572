//! Checks a workspace's templates before anything is built: their resources, and what they name outside themselves.
//!
//! Only a definite "not found" is an error. A caller may deploy a reference that they are not allowed to read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_client::stack::DesiredStack;
use berth_proto::acm::v1::{CertificateSummary, DescribeCertificateRequest, ListCertificatesRequest};
use berth_proto::admin::v1::{DescribeAccessModeRequest, DescribeSecurityGroupsRequest, WhoAmIRequest};
use berth_proto::ec2::v1::{DescribeSubnetsRequest, DescribeVpcsRequest};
use berth_proto::secretsmanager::v1::DescribeSecretRequest;
use berth_proto::ssm::v1::GetParameterRequest;
use berth_stack::blueprint::{Blueprint, Inputs, Lookup, Scope};
use berth_stack::template::{Argument, Template};
use serde_json::Value;

use super::template::ADDONS_STACK;
use super::{Manifests, StacksByName};
use crate::client::Operation;
use crate::context::Session;
use crate::failure::Failure;

/// What the templates need and provide. Each need comes with the name of its stack.
#[derive(Default)]
struct Findings {
    errors: Vec<String>,
    imports: BTreeMap<String, String>,
    exports: BTreeSet<String>,
    /// Whether the name of an export is known only during the deployment.
    has_unknown_export: bool,
    creates_secrets: bool,
    has_versioned_bucket: bool,
    ignores_hardening: bool,
    /// Values by their property, such as `CertificateArn`, with whether their stack starts tasks.
    references: BTreeMap<(String, String), (bool, String)>,
}

/// Lets resource types check their properties without a controller, which checks the nested ones later.
struct Offline {
    ignores_hardening: bool,
}

fn exports(stacks: &StacksByName) -> impl Iterator<Item = String> {
    stacks.values().flat_map(|stack| &stack.outputs).filter_map(|it| it.export_name.clone())
}

/// Returns notes for the user, or all errors.
pub(super) async fn check(
    session: &Session,
    stacks: &[DesiredStack],
    existing: &StacksByName,
) -> Result<Vec<String>, Failure> {
    let caller = session.client.call(WhoAmIRequest {}).await?;
    let part = |index| caller.arn.split(':').nth(index).unwrap_or_default().to_owned();
    let scope =
        Scope { partition: part(1), account: part(4), region: caller.region.clone(), ..Scope::default() };
    let ignores_hardening =
        session.client.call(DescribeAccessModeRequest {}).await.is_ok_and(|mode| mode.ignores_hardening);
    let mut found = Findings { ignores_hardening, ..Findings::default() };
    for stack in stacks {
        let scope = Scope { stack_name: stack.name.clone(), ..scope.clone() };
        found.add(&stack.template, &Value::Null, scope.clone());
        if let Some(addons) = &stack.nested {
            found.add(addons, &stack.template["Resources"][ADDONS_STACK]["Properties"]["Parameters"], scope);
        }
    }
    found.exports.extend(exports(existing));
    if found.imports.keys().any(|name| !found.exports.contains(name)) {
        found.exports.extend(exports(&berth_client::stack::all(session).await?));
    }
    for (name, stack) in &found.imports {
        if !found.exports.contains(name) && !found.has_unknown_export {
            found.errors.push(format!("{stack}: no stack exports {name}"));
        }
    }
    let mut notes = Vec::new();
    for ((property, value), (starts_tasks, stack)) in &found.references {
        let Some((noun, remedy)) = missing(session, property, value).await else { continue };
        let is_secret_or_parameter =
            !matches!(property.as_str(), "CertificateArn" | "VpcId" | "SecurityGroups");
        let may_come_later = is_secret_or_parameter && (found.creates_secrets || !starts_tasks);
        let list =
            if may_come_later || property == "SecurityGroups" { &mut notes } else { &mut found.errors };
        list.push(format!("{stack}: the {noun} {value} does not exist here; {remedy}"));
    }
    if found.errors.is_empty() {
        return Ok(notes);
    }
    let mut failure = Failure::rejected(format!(
        "the Copilot workspace cannot be deployed:\n  {}",
        found.errors.join("\n  ")
    ));
    if found.has_versioned_bucket && !ignores_hardening {
        failure = failure.hint("`--unversioned-buckets` creates the buckets of addons without versioning");
    }
    Err(failure)
}

/// Moves an environment to the default VPC if it imports a network of AWS, as ECS does with unknown subnets. Returns a note
/// if so. If any part of that network exists here, the id is a mistake, which [`check`] reports.
pub(super) async fn replace_foreign_vpc(session: &Session, manifests: &mut Manifests) -> Option<String> {
    missing(session, "VpcId", manifests.environment.vpc.as_ref()?).await?;
    for id in manifests.environment.subnets().into_iter().flat_map(|(_, ids)| ids) {
        if !is_missing(session, DescribeSubnetsRequest { subnet_ids: vec![id], ..Default::default() }).await {
            return None;
        }
    }
    for workload in &mut manifests.workloads {
        if let Some(Value::Object(group)) =
            workload.template.pointer_mut("/Resources/NetworkSecurityGroup/Properties")
        {
            group.remove("VpcId");
        }
    }
    let (name, id) = (&manifests.environment_name, manifests.environment.vpc.take()?);
    Some(format!("{name}: {id} and its subnets do not exist here, so the tasks run in the default VPC"))
}

/// Replaces the environment's certificates that exist only on AWS, if certificates here cover all aliases. Returns a note for each.
pub(super) async fn replace_foreign_certificates(
    session: &Session,
    manifests: &mut Manifests,
) -> Vec<String> {
    let resources =
        manifests.workloads.iter().filter_map(|it| it.template["Resources"].as_object()).flatten();
    let rules = resources.filter(|(_, it)| it["Properties"]["ListenerArn"].to_string().contains("HTTPS"));
    let conditions = rules.filter_map(|(_, it)| it["Properties"]["Conditions"].as_array()).flatten();
    let aliases = conditions
        .filter_map(|it| it["HostHeaderConfig"]["Values"].as_array())
        .flatten()
        .filter_map(Value::as_str);
    let aliases: BTreeSet<String> = aliases.map(str::to_lowercase).collect();
    if aliases.is_empty() {
        return Vec::new();
    }
    let mut known =
        crate::api::list_all(&session.client, ListCertificatesRequest::default()).await.unwrap_or_default();
    known.retain(|it| ["ISSUED", "PENDING_VALIDATION"].contains(&it.status()));
    known.sort_by_key(|it| it.status() != "ISSUED");
    let covering =
        aliases.iter().map(|alias| known.iter().find(|it| covers(it, alias))?.certificate_arn.clone());
    let (Some(covering), mut notes) = (covering.collect::<Option<BTreeSet<String>>>(), Vec::new()) else {
        return Vec::new();
    };
    for arns in manifests.environment.certificates_mut() {
        for arn in arns.clone() {
            if missing(session, "CertificateArn", &arn).await.is_some() {
                arns.retain(|other| *other != arn && !covering.contains(other));
                arns.extend(covering.iter().cloned());
                notes.push(format!(
                    "{}: {arn} does not exist here, so the certificates for the aliases replace it",
                    manifests.environment_name
                ));
            }
        }
    }
    notes
}

fn covers(certificate: &CertificateSummary, alias: &str) -> bool {
    let wildcard = alias.split_once('.').map(|(_, parent)| format!("*.{parent}"));
    let mut names = certificate.subject_alternative_names.iter().chain(&certificate.domain_name);
    names.any(|name| name == alias || Some(name) == wildcard.as_ref())
}

// === impl Findings ===

impl Findings {
    /// Evaluates a template. `given` holds the parameters of a nested one.
    fn add(&mut self, document: &Value, given: &Value, scope: Scope) {
        let stack = scope.stack_name.clone();
        let template = match Template::parse(&document.to_string()) {
            Ok(template) => template,
            Err(problem) => return self.errors.push(format!("{stack}: {problem}")),
        };
        let (mut inputs, mut is_exact) = (Inputs::default(), true);
        for (name, parameter) in &template.parameters {
            let value = match &given[name] {
                _ if parameter.type_name.starts_with("AWS::SSM") => None,
                // These are the priorities and the desired count, on which nothing else depends.
                Value::Null => parameter.default.clone().or_else(|| Some("1".to_owned())),
                value => value.as_str().map(str::to_owned),
            };
            is_exact &= value.is_some();
            inputs
                .arguments
                .insert(name.clone(), Argument { value: value.unwrap_or_default(), ..Argument::default() });
        }
        self.creates_secrets |= ["AWS::SecretsManager::Secret", "AWS::SSM::Parameter"]
            .iter()
            .any(|kind| document["Resources"].to_string().contains(kind));
        let mut resources =
            document["Resources"].as_object().into_iter().flat_map(|resources| resources.values());
        self.has_versioned_bucket |= resources
            .any(|resource| resource["Properties"]["VersioningConfiguration"]["Status"] == "Enabled");
        let blueprint = Blueprint::new(Arc::new(template), inputs, scope);
        // Without the values of all parameters, only what is never supported is certain.
        let is_certain = |problem: &String| is_exact || problem.contains("not supported");
        self.errors.extend(
            blueprint
                .check(&Offline { ignores_hardening: self.ignores_hardening })
                .into_iter()
                .filter(is_certain)
                .map(|it| format!("{stack}: {it}")),
        );
        for output in blueprint.outputs(&|_, _| Ok(None)).unwrap_or_default() {
            self.exports.extend(output.export);
        }
        if !is_exact {
            self.has_unknown_export = true;
            return;
        }
        for lookup in blueprint.missing() {
            if let Lookup::Export(name) = lookup {
                self.imports.insert(name.clone(), stack.clone());
            }
        }
        let count = &document["Resources"]["Service"]["Properties"]["DesiredCount"];
        let user = (!count.is_null() && *count != 0, stack);
        for (property, value) in blueprint.resources().iter().flat_map(|node| &node.declared.properties) {
            self.collect(property, value, &user);
        }
    }

    fn collect(&mut self, property: &str, value: &Value, user: &(bool, String)) {
        match value {
            Value::Object(members) => {
                members.iter().for_each(|(key, member)| self.collect(key, member, user))
            }
            Value::Array(items) => items.iter().for_each(|item| self.collect(property, item, user)),
            Value::String(text)
                if matches!(
                    property,
                    "CertificateArn" | "VpcId" | "SecurityGroups" | "ValueFrom" | "CredentialsParameter"
                ) && !text.contains("{{") =>
            {
                let known = self.references.entry((property.to_owned(), text.clone())).or_default();
                *known = user.clone().max(known.clone());
            }
            _ => {}
        }
    }
}

#[tonic::async_trait]
impl berth_stack::Api for Offline {
    async fn call(&self, _: &str, operation: &str, _: Value) -> Result<Value, berth_stack::Failure> {
        Err(berth_stack::Failure::new(format!("A check cannot call {operation}.")))
    }

    fn unknown_fields(&self, _: &str, _: &str, _: &Value) -> Vec<String> {
        Vec::new()
    }

    fn request_fields(&self, _: &str, _: &str) -> Option<Vec<String>> {
        None
    }

    fn ignores_hardening(&self) -> bool {
        self.ignores_hardening
    }

    async fn last_log_lines(&self, _: &str, _: &str, _: u32) -> Vec<String> {
        Vec::new()
    }
}

/// Returns the kind of resource and a remedy, if `value` names one that does not exist.
async fn missing(session: &Session, property: &str, value: &str) -> Option<(&'static str, &'static str)> {
    match property {
        "CertificateArn" => {
            is_missing(session, DescribeCertificateRequest { certificate_arn: Some(value.to_owned()) })
                .await
                .then_some((
                    "certificate",
                    "request one for each alias with Berth's `aws acm request-certificate`",
                ))
        }
        "VpcId" => {
            is_missing(session, DescribeVpcsRequest { vpc_ids: vec![value.to_owned()], ..Default::default() })
                .await
                .then_some(("VPC", "remove `network.vpc.id` to use the default VPC"))
        }
        "SecurityGroups" => {
            is_missing(session, DescribeSecurityGroupsRequest { groups: vec![value.to_owned()] })
                .await
                .then_some(("security group", "it restricts nothing"))
        }
        _ if value.contains(":secretsmanager:") => {
            let secret_id = Some(Vec::from_iter(value.split(':').take(7)).join(":"));
            is_missing(session, DescribeSecretRequest { secret_id })
                .await
                .then_some(("secret", "see `berth secret`"))
        }
        _ => is_missing(session, GetParameterRequest { name: Some(value.to_owned()), with_decryption: None })
            .await
            .then_some(("parameter", "create it with `berth parameter put`")),
    }
}

async fn is_missing(session: &Session, request: impl Operation) -> bool {
    matches!(crate::cmd::deployment::apply::deployed::find(session, request).await, Ok(None))
}
