//! Turns the template and parameters of a request into a stack definition, and finds all its problems before anything
//! is created.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::cloudformation::v1 as pb;
use berth_stack::blueprint::{Blueprint, Inputs, Lookup, Scope};
use berth_stack::template::{Argument, PatternBudget, Template};
use berth_stack::{Api as _, Failure, nested};
use berth_state::cloudformation::view::invalid;
use berth_state::state::RegionView;
use berth_types::cloudformation::{Definition, PlannedChange, Stack};
use berth_types::core::error::{ApiError, Exception, StackError};
use berth_types::core::tag;
use serde_json::{Value, json};

use super::data_key::{DataKey, compute};
use super::preview::{Detail, preview};
use super::secrets;
use super::stack_client::StackClient;
use crate::store::warning::stricter_on_aws;

/// The maximum number of passes that resolve a template's lookups. The result of one lookup can require another.
const ROUNDS: usize = 4;
/// The minimum number of availability zones that a lookup returns, because templates select up to three.
const ZONES: usize = 3;
const CAPABILITIES: [&str; 3] = ["CAPABILITY_IAM", "CAPABILITY_NAMED_IAM", "CAPABILITY_AUTO_EXPAND"];

/// The template, parameters and settings that a request specifies for a stack.
pub(super) struct StackInput<'a> {
    pub(super) template: String,
    pub(super) parameters: &'a [pb::Parameter],
    /// The new tags, or `None` to leave the stack's tags unchanged.
    pub(super) tags: Option<&'a [pb::Tag]>,
    pub(super) capabilities: &'a [String],
}

/// The stack that a request is about, which may not exist yet.
pub(super) struct TargetStack {
    pub(super) stack: Option<Arc<Stack>>,
    pub(super) scope: Scope,
    pub(super) key: DataKey,
    pub(super) account: StackClient,
    pub(super) view: RegionView,
}

/// A validated stack definition, and the changes that it would make.
pub(super) struct Proposal {
    pub(super) definition: Arc<Definition>,
    pub(super) changes: Vec<PlannedChange>,
    /// The problems that prevent the definition from being applied.
    pub(super) problems: Vec<String>,
    /// Whether the stack has this definition already.
    pub(super) is_current: bool,
    /// Whether there are problems, and all are mistakes in the template language, such as a reference to nothing.
    pub(super) is_malformed: bool,
    /// Whether the template imports values that are not exported yet.
    pub(super) awaits_exports: bool,
}

/// What a definition is proposed for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Operation,
    /// A change set, which explains its changes and can be created before the exports that it imports.
    Review,
}

pub(super) async fn propose(
    stack_input: StackInput<'_>,
    purpose: Purpose,
    target_stack: &TargetStack,
) -> Result<Proposal, ApiError> {
    let current = target_stack.stack.as_ref().and_then(|stack| stack.definition.as_ref());
    let mut previous: Inputs =
        current.map(|it| target_stack.key.open(&it.inputs)).transpose()?.unwrap_or_default();
    let tags = match stack_input.tags {
        Some(tags) => tags_of(tags)?,
        None => current.map(|definition| definition.tags.clone()).unwrap_or_default(),
    };
    let text = stack_input.template.clone();
    let template = Arc::new(compute(move || Template::parse(&text)).await?.map_err(invalid)?);
    let old_text = current.and_then(|it| target_stack.key.open_text(&it.template).ok());
    let has_same_text = old_text.as_ref() == Some(&stack_input.template);
    template.objection_of_aws().into_iter().for_each(stricter_on_aws);
    let (declared, given) = (Arc::clone(&template), stack_input.parameters.to_vec());
    let known = previous.arguments.clone();
    let (mut arguments, objection) =
        compute(move || arguments(&declared, &given, &known, old_text.as_deref())).await??;
    objection.into_iter().for_each(stricter_on_aws);
    secrets::inherit(&mut arguments, &previous.arguments);
    resolve_stored(&template, &mut arguments, &target_stack.account).await?;
    secrets::split(arguments.values_mut().chain(previous.arguments.values_mut()), &template);
    let (blueprint, mut problems) =
        evaluate(template, Inputs { arguments, ..Inputs::default() }, purpose, target_stack).await?;
    check_capabilities(blueprint.capability(), stack_input.capabilities)?;
    problems.extend(nested_problems(&blueprint, &target_stack.account).await?);

    let (blueprint, checked) = (Arc::new(blueprint), tags.clone());
    let (stack, key, account, view) = (
        target_stack.stack.clone(),
        target_stack.key.clone(),
        target_stack.account.clone(),
        target_stack.view.clone(),
    );
    let detail = match (purpose, current) {
        (Purpose::Operation, _) => Detail::None,
        (Purpose::Review, None) => Detail::Since(None),
        (Purpose::Review, Some(it)) => {
            Detail::Since(key.blueprint(it, target_stack.scope.clone()).await.ok().map(Box::new))
        }
    };
    let evaluated = Arc::clone(&blueprint);
    let (private_outputs, found, preview) = compute(move || {
        (
            evaluated.private_outputs(),
            evaluated.check(&account),
            preview(&evaluated, &detail, &checked, stack.as_deref(), &key, view.stacks()),
        )
    })
    .await?;
    problems.extend(found);
    // Ignore the preview's problems if the template itself has problems, because they would be duplicates.
    problems.extend(preview.problems.into_iter().filter(|_| blueprint.problems().is_empty()));

    let inputs = &Inputs { private_outputs, ..blueprint.inputs().clone() };
    let mask = secrets::of(inputs.arguments.values().chain(previous.arguments.values())).mask;
    let problems =
        compute(move || Vec::from_iter(problems.iter().map(|problem| mask.apply(problem)))).await?;
    let is_malformed = !problems.is_empty() && problems.len() == blueprint.problems().len();
    let awaits_exports = purpose == Purpose::Review && !blueprint.missing().is_empty();
    let is_current = preview.changes.is_empty()
        && (&previous.arguments, &previous.lookups) == (&inputs.arguments, &inputs.lookups)
        && target_stack.stack.as_ref().is_some_and(|stack| stack.stable.is_none())
        && current.is_some_and(|it| it.tags == tags && has_same_text);
    let definition = Definition {
        template: target_stack.key.seal_text(&stack_input.template),
        inputs: target_stack.key.seal(inputs),
        description: blueprint.template().description().map(|text| super::truncate_reason(&text)),
        tags,
        capabilities: stack_input.capabilities.to_vec(),
        imports: imports(inputs),
    };
    Ok(Proposal {
        definition: Arc::new(definition),
        changes: preview.changes,
        problems,
        is_current,
        is_malformed,
        awaits_exports,
    })
}

/// Reads the exports that a change set's definition awaited. Its other inputs stay as they were reviewed.
pub(super) async fn complete(
    definition: &Definition,
    target_stack: &TargetStack,
) -> Result<Definition, ApiError> {
    let key = &target_stack.key;
    let template = Arc::new(super::parse(key.open_text(&definition.template)?).await?);
    let (blueprint, problems) =
        evaluate(template, key.open(&definition.inputs)?, Purpose::Operation, target_stack).await?;
    if let Some(problem) = problems.iter().chain(blueprint.problems()).next() {
        return Err(invalid(super::format_problems(
            &[secrets::masked(problem, &blueprint)],
            super::ERROR_BYTES,
        )));
    }
    Ok(Definition {
        inputs: key.seal(blueprint.inputs()),
        imports: imports(blueprint.inputs()),
        ..definition.clone()
    })
}

fn imports(inputs: &Inputs) -> BTreeMap<String, String> {
    let imports = inputs.lookups.iter().filter_map(|(lookup, value)| match lookup {
        Lookup::Export(name) => Some((name.clone(), value.as_str()?.to_owned())),
        Lookup::Output(..) | Lookup::Zones => None,
    });
    imports.collect()
}

fn tags_of(tags: &[pb::Tag]) -> Result<BTreeMap<String, String>, ApiError> {
    let tags: Vec<_> = tags
        .iter()
        .map(|it| berth_proto::ecs::v1::Tag { key: it.key.clone(), value: it.value.clone() })
        .collect();
    Ok(tag::parse(&tags)?.into_iter().map(|tag| (tag.key, tag.value)).collect())
}

fn check_capabilities(needed: Option<&str>, given: &[String]) -> Result<(), ApiError> {
    if let Some(other) = given.iter().find(|it| !CAPABILITIES.contains(&it.as_str())) {
        return Err(invalid(format!("The capability {other} must be one of {}.", CAPABILITIES.join(", "))));
    }
    match needed.filter(|needed| !given.iter().any(|it| it == needed || it == "CAPABILITY_NAMED_IAM")) {
        Some(needed) => Err(ApiError::new(
            StackError::InsufficientCapabilities.into(),
            format!("Requires capabilities : [{needed}]"),
        )),
        None => Ok(()),
    }
}

/// Returns the checked values of the parameters, and why CloudFormation would reject their declarations.
fn arguments(
    template: &Template,
    given: &[pb::Parameter],
    previous: &BTreeMap<String, Argument>,
    old_text: Option<&str>,
) -> Result<(BTreeMap<String, Argument>, Option<&'static str>), ApiError> {
    let given: BTreeMap<_, _> =
        given.iter().map(|parameter| (parameter.parameter_key(), parameter)).collect();
    let unknown: Vec<_> =
        given.keys().copied().filter(|name| !template.parameters.contains_key(*name)).collect();
    if !unknown.is_empty() {
        return Err(invalid(format!("Parameters: [{}] do not exist in the template", unknown.join(", "))));
    }
    let (mut arguments, mut missing) = (BTreeMap::new(), Vec::new());
    let mut budget = PatternBudget::default();
    let old_template = LazyCell::new(|| Template::parse(old_text?).ok());
    for (name, parameter) in &template.parameters {
        let mut is_hidden = parameter.is_hidden;
        let value = match given.get(name.as_str()) {
            Some(given) if given.use_previous_value() => {
                let old = previous.get(name).filter(|_| given.parameter_value().is_empty());
                let old = old.ok_or_else(|| {
                    invalid(format!(
                        "Parameter '{name}' has UsePreviousValue, and also a value or no previous one."
                    ))
                })?;
                is_hidden |= old.is_hidden;
                Some(old.value.clone())
            }
            Some(given) => Some(given.parameter_value().to_owned()),
            None => parameter.default.clone(),
        };
        let Some(value) = value else {
            missing.push(name.as_str());
            continue;
        };
        // Earlier versions checked fewer patterns, and what they accepted must not block an update.
        let is_unchanged = || {
            previous.get(name).is_some_and(|old| old.value == value)
                && old_template.as_ref().is_some_and(|old| old.parameters.get(name) == Some(parameter))
        };
        if let Err(problem) = parameter.check(&value, &mut budget)
            && !is_unchanged()
        {
            return Err(invalid(format!("Parameter '{name}' {problem}")));
        }
        arguments.insert(name.clone(), Argument { value, is_hidden, ..Argument::default() });
    }
    if missing.is_empty() {
        Ok((
            arguments,
            budget
                .has_invalid
                .then_some("On AWS, an AllowedPattern must be valid. Berth does not check an invalid one."),
        ))
    } else {
        Err(invalid(format!("Parameters: [{}] must have values", missing.join(", "))))
    }
}

/// Converts the failure of an internal call to the request's error. A transient failure becomes throttling, which
/// clients retry.
fn to_api_error(subject: &str, failure: &Failure) -> ApiError {
    let message = format!("{subject}: {failure}");
    if failure.is_transient { ApiError::new(Exception::Throttling, message) } else { invalid(message) }
}

async fn resolve_stored(
    template: &Template,
    arguments: &mut BTreeMap<String, Argument>,
    stack_client: &StackClient,
) -> Result<(), ApiError> {
    for (name, argument) in
        arguments.iter_mut().filter(|(name, _)| template.parameters[*name].is_ssm_reference())
    {
        let subject = format!("Unable to fetch parameter {name} from Parameter Store");
        let response = stack_client.call("ssm", "GetParameters", json!({"Names": [argument.value]})).await;
        let found = &response.map_err(|failure| to_api_error(&subject, &failure))?["Parameters"][0];
        argument.resolved = Some(match found["Value"].as_str() {
            Some(_) if found["Type"] == "SecureString" => {
                return Err(invalid(format!("{subject}: it is a SecureString.")));
            }
            Some(value) => value.to_owned(),
            None if argument.is_hidden => return Err(invalid(format!("{subject}: it does not exist."))),
            None => return Err(invalid(format!("{subject}: {} does not exist.", argument.value))),
        });
    }
    Ok(())
}

/// Evaluates the template with all its lookups. Failed lookups are returned as problems.
async fn evaluate(
    template: Arc<Template>,
    mut inputs: Inputs,
    purpose: Purpose,
    target_stack: &TargetStack,
) -> Result<(Blueprint, Vec<String>), ApiError> {
    for _ in 0..ROUNDS {
        let (template, known, scope) = (Arc::clone(&template), inputs.clone(), target_stack.scope.clone());
        let blueprint = compute(move || Blueprint::new(template, known, scope)).await?;
        let mut problems = Vec::new();
        for lookup in blueprint.missing() {
            match look_up(lookup, target_stack).await {
                Ok(value) => inputs.lookups.push((lookup.clone(), value)),
                Err(failure) if failure.is_transient => {
                    return Err(to_api_error("A lookup failed", &failure));
                }
                Err(_) if purpose == Purpose::Review && matches!(lookup, Lookup::Export(_)) => {}
                Err(failure) => problems.push(failure.message),
            }
        }
        if inputs.lookups.len() == blueprint.inputs().lookups.len() || !problems.is_empty() {
            return Ok((blueprint, problems));
        }
    }
    Err(invalid("The names of imported values depend on each other too deeply."))
}

async fn look_up(lookup: &Lookup, target_stack: &TargetStack) -> Result<Value, Failure> {
    match lookup {
        Lookup::Export(name) => {
            let export = target_stack
                .view
                .stacks()
                .export(name)
                .filter(|(stack, _)| stack.id != target_stack.scope.stack_id);
            export
                .map(|(_, output)| output.value.as_str().into())
                .ok_or_else(|| Failure::new(format!("No export named {name} found.")))
        }
        Lookup::Output(stack, key) => {
            let response = target_stack
                .account
                .call("cloudformation", "DescribeStacks", json!({"StackName": stack}))
                .await?;
            let output = response["Stacks"][0]["Outputs"]
                .as_array()
                .into_iter()
                .flatten()
                .find(|it| it["OutputKey"] == *key);
            output
                .map(|it| it["OutputValue"].clone())
                .filter(|value| value != berth_types::core::mask::MASKED)
                .ok_or_else(|| {
                    Failure::new(format!("The stack {stack} has no output {key} that the caller may read."))
                })
        }
        Lookup::Zones => {
            let response = target_stack.account.call("ec2", "DescribeAvailabilityZones", json!({})).await?;
            let zones = response["availabilityZoneInfo"].as_array().map_or(&[][..], Vec::as_slice);
            Ok(zones
                .iter()
                .cycle()
                .take(zones.len().max(ZONES))
                .map(|zone| zone["zoneName"].clone())
                .collect())
        }
    }
}

/// Returns the problems of nested templates that can be found without their parameters. The remaining problems are
/// found when each nested stack starts.
async fn nested_problems(blueprint: &Blueprint, stack_client: &StackClient) -> Result<Vec<String>, ApiError> {
    let mut problems = Vec::new();
    for resource in
        blueprint.resources().iter().map(|node| &node.declared).filter(|it| it.type_name == nested::TYPE)
    {
        let Some(url) = resource.properties.get("TemplateURL").filter(|url| url.is_string()) else {
            continue;
        };
        let id = &resource.logical_id;
        match stack_client.call("cloudformation", "ValidateTemplate", json!({"TemplateURL": url})).await {
            Ok(response) => {
                let found = response["Problems"].as_array().into_iter().flatten().filter_map(Value::as_str);
                problems.extend(found.map(|problem| format!("{id}/{problem}")));
            }
            Err(failure) if failure.is_transient => return Err(to_api_error(id, &failure)),
            // A role may be allowed to create stacks but not to validate templates, so ignore a denial.
            Err(failure) if failure.code.starts_with("AccessDenied") => {}
            Err(failure) => problems.push(format!("{id}: {failure}")),
        }
    }
    Ok(problems)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_value_stays_valid_until_it_or_its_declaration_changes() {
        let text =
            "Parameters: {P: {Type: String, Default: a, AllowedPattern: 'x+'}}\nResources: {A: {Type: T}}";
        let is_accepted = |value: &str, old_text: &str| {
            let previous = BTreeMap::from([(
                "P".to_owned(),
                Argument { value: value.to_owned(), ..Argument::default() },
            )]);
            arguments(&Template::parse(text).unwrap(), &[], &previous, Some(old_text)).is_ok()
        };
        assert!(is_accepted("a", text));
        assert!(!is_accepted("b", text));
        assert!(!is_accepted("a", &text.replace("x+", "a")));
    }
}
