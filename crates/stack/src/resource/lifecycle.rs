//! Implements validation, creation, update and deletion for every resource type that a `Spec` describes.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use serde_json::{Value, json};

use super::json::{self, NULL, at, text};
use super::spec::{Call, Delete, Find, Part, Read, Set, Source, Spec, has};
use super::step::{Step, is_missing, or_missing};
use super::{Context, DeclaredResource, PhysicalResource, Progress, Properties, Type, limits, tag};
use crate::api::{Api, Failure, Refusal};

/// The attribute that marks an imported resource until the template's settings have been applied to it.
const IMPORTED: &str = "_IsImported";

/// The error codes of a deletion that can succeed later, once tasks have stopped or machines have been deleted.
const IN_USE: &str = "DependencyViolation ResourceInUse ResourceInUseException ScalingActivityInProgress \
    UpdateInProgressException ClusterContainsTasksException ClusterContainsContainerInstancesException";

/// The error codes with which EC2 reports that a rule already exists, or was already removed.
const ALREADY_APPLIED: &str = "InvalidPermission.Duplicate InvalidPermission.NotFound";

#[async_trait]
impl Type for Spec {
    fn check(&self, api: &dyn Api, resource: &DeclaredResource) -> Vec<String> {
        let given = &resource.properties;
        let mut problems = Vec::new();
        for (name, value) in given {
            let is_accepted = self.has_effect(name) || self.no_effect == "*" || has(self.no_effect, name);
            if !is_accepted && !json::is_blank(value) {
                problems.push(format!("The property {name} is not supported for {}.", self.name));
            }
        }
        let missing = self.required.split_whitespace().filter(|name| !given.contains_key(*name));
        problems.extend(missing.map(|name| format!("The property {name} is required.")));

        let known =
            given.iter().map(|(name, value)| (name.clone(), json::without_functions(value))).collect();
        let (tags, physical) = (BTreeMap::new(), PhysicalResource::default());
        let step = self.step(placeholder(api, resource, &tags), &known, &physical);
        problems.extend((self.check)(step));
        for (operation, input) in requests(step) {
            for problem in api.unknown_fields(self.service, operation, &input) {
                if !problems.contains(&problem) {
                    problems.push(problem);
                }
            }
        }
        problems
    }

    fn has_attribute(&self, name: &str) -> bool {
        !name.starts_with('_') && self.attributes.iter().any(|(known, _)| *known == name)
    }

    fn is_replaced_by(&self, property: &str, old: Option<&Value>, new: Option<&Value>) -> bool {
        let (old, new) = (old.unwrap_or(&NULL), new.unwrap_or(&NULL));
        let is_unchanged = !json::is_function(new) && json::is_same(old, new);
        self.is_immutable(property) && !is_unchanged && !(self.updates_in_place)(property, old, new)
    }

    fn name_property(&self) -> Option<&str> {
        self.naming.filter(|naming| naming.is_unique).map(|naming| naming.property)
    }

    fn note(&self, properties: &Properties) -> Option<String> {
        let unused = properties.iter().filter(|(name, it)| has(self.no_effect, name) && !json::is_blank(it));
        let unused: Vec<&str> =
            unused.map(|(name, _)| name.as_str()).chain(super::hardening::requested(properties)).collect();
        let unused = (!unused.is_empty()).then(|| format!("Without effect in Berth: {}.", unused.join(", ")));
        let notes: Vec<String> =
            (self.note)(properties).map(str::to_owned).into_iter().chain(unused).collect();
        (!notes.is_empty()).then(|| notes.join(" "))
    }

    async fn create(
        &self,
        context: Context<'_>,
        properties: &Properties,
    ) -> Result<PhysicalResource, Failure> {
        let none = PhysicalResource::default();
        let step = self.step(context, properties, &none);
        // Validate again, because the change set could not see values that come from other resources.
        if let Some(problem) = (self.check)(step) {
            return Err(Failure::new(problem));
        }
        if (self.is_skipped)(step) {
            return Ok(PhysicalResource { id: step.name(), ..none.clone() });
        }
        if let Some(physical) = find(step).await? {
            return Ok(physical);
        }
        let description = match self.create {
            Some(create) => step.read(create).await?,
            None => Value::Null,
        };
        Ok(describe(step, &description))
    }

    async fn configure(
        &self,
        context: Context<'_>,
        physical_resource: &mut PhysicalResource,
        old: Option<&Properties>,
        new: &Properties,
    ) -> Result<Progress, Failure> {
        let found = physical_resource.clone();
        let mut step = Step { old, ..self.step(context, new, &found) };
        if let Some(problem) = (self.check)(step) {
            return Err(Failure::new(problem));
        }
        if (self.is_skipped)(step) {
            return Ok(Progress::Done);
        }
        let is_imported = found.attributes.contains_key(IMPORTED);
        if is_imported {
            step.old = Some(step.before().properties);
        }
        for part in self.parts {
            let current = physical_resource.clone();
            let progress = apply(Step { physical: &current, ..step }, *part, physical_resource).await?;
            if progress != Progress::Done {
                return enforce_timeout(context, progress);
            }
        }
        if let Some(tagging) = self.tags.filter(|_| step.old.is_some()) {
            let old = if is_imported { tag::Tags::new() } else { tag::desired(step.before()) };
            tag::update(step, tagging, &old).await?;
        }
        physical_resource.attributes.remove(IMPORTED);
        for (name, source) in self.attributes {
            if let Source::Property(property) = source {
                physical_resource.attributes.insert((*name).to_owned(), step[property].clone());
            }
        }
        Ok(Progress::Done)
    }

    async fn poll(
        &self,
        context: Context<'_>,
        physical_resource: &mut PhysicalResource,
        properties: &Properties,
    ) -> Result<Progress, Failure> {
        let Some(wait) = self.wait else { return Ok(Progress::Done) };
        let current = physical_resource.clone();
        enforce_timeout(context, wait(self.step(context, properties, &current), physical_resource).await?)
    }

    async fn delete(
        &self,
        context: Context<'_>,
        physical_resource: &PhysicalResource,
        properties: &Properties,
    ) -> Result<Progress, Failure> {
        let step = self.step(context, properties, physical_resource);
        if (self.is_skipped)(step) {
            return Ok(Progress::Done);
        }
        match delete(step).await {
            Err(failure) if has(IN_USE, &failure.code) && context.elapsed < limits::IN_USE_TIMEOUT => {
                Ok(Progress::Waiting(failure.message))
            }
            Err(failure) if is_missing(&failure) => Ok(Progress::Done),
            result => enforce_timeout(context, result?),
        }
    }
}

// === impl Spec ===

impl Spec {
    fn step<'a>(
        &'a self,
        context: Context<'a>,
        properties: &'a Properties,
        physical: &'a PhysicalResource,
    ) -> Step<'a> {
        Step { spec: self, context, properties, old: None, physical }
    }
}

/// Returns the requests that creating a resource would send, as far as its `Spec` declares them.
fn requests(step: Step<'_>) -> Vec<(&'static str, Value)> {
    if (step.spec.is_skipped)(step) {
        return Vec::new();
    }
    let request = |call: Call| (call.0, call.1(step));
    let mut requests: Vec<_> = step.spec.validated_call.map(request).into_iter().collect();
    if let Some(Read::At(call, _) | Read::Select(call, _)) = step.spec.create {
        requests.push(request(call));
    }
    for part in step.spec.parts {
        match *part {
            Part::Setting(names, call) | Part::Optional(names, call, _) if step.changes(names) => {
                requests.push(request(call));
            }
            Part::Items(set) => {
                requests.extend((set.items)(step).iter().map(|item| (set.add.0, set.add.1(step, item))));
            }
            _ => {}
        }
    }
    requests
}

/// Returns a placeholder context, for validating a resource without creating it.
fn placeholder<'a>(api: &'a dyn Api, resource: &'a DeclaredResource, tags: &'a tag::Tags) -> Context<'a> {
    Context {
        api,
        stack_name: "",
        stack_id: "",
        logical_id: &resource.logical_id,
        type_name: &resource.type_name,
        partition: "",
        region: "",
        account: "",
        token: "",
        step_id: "",
        tags,
        old_tags: tags,
        is_retry: false,
        is_rollback: false,
        replaces: None,
        update_policy: None,
        may_import: false,
        elapsed: Duration::ZERO,
    }
}

/// Finds the resource that an earlier attempt created, or that is to be imported. Fails if an unrelated resource has
/// the same name, because many create calls would overwrite that resource.
async fn find(step: Step<'_>) -> Result<Option<PhysicalResource>, Failure> {
    let Context { is_retry, may_import, stack_name, .. } = step.context;
    let (read, is_own) = match step.spec.find {
        Find::Unneeded => return Ok(None),
        Find::ByToken(read) => (read, true),
        Find::ByName(read) => (read, step.spec.naming.is_some() && step.custom_name().is_none()),
    };
    if is_own && !is_retry {
        return Ok(None);
    }
    let description = or_missing(step.read(read).await)?;
    if description.is_null() {
        return Ok(None);
    }
    let mut physical = describe(step, &description);
    let tags = match step.spec.tags.filter(|_| !is_own) {
        Some(tagging) => tag::read(Step { physical: &physical, ..step }, tagging).await?,
        // Without tags, the result of an earlier attempt cannot be distinguished from a resource that already existed.
        // So a retry assumes that the earlier attempt created the resource.
        None if is_retry => return Ok(Some(physical)),
        None => tag::Tags::new(),
    };
    if tags.get(tag::TOKEN).is_some_and(|token| token == step.token()) {
        return Ok(Some(physical));
    }
    let stack = tags.get(tag::STACK);
    if may_import && step.custom_name().is_some() && stack.is_none_or(|name| name == stack_name) {
        physical.attributes.insert(IMPORTED.to_owned(), json!(true));
        return Ok(Some(physical));
    }
    let owner = stack.map(|name| format!(" It was created by the stack {name}.")).unwrap_or_default();
    Err(Failure::new(format!("{} {} already exists.{owner}", step.spec.name, physical.id)))
}

fn describe(step: Step<'_>, description: &Value) -> PhysicalResource {
    let value = |source: Source, physical: &PhysicalResource| match source {
        Source::Id => json!(physical.id),
        Source::Name => json!(step.name()),
        Source::Path(path) => at(description, path).clone(),
        Source::Property(name) => step[name].clone(),
        Source::Derived(function) => function(Step { physical, ..step }, description),
    };
    let mut physical =
        PhysicalResource { id: text(&value(step.spec.id, step.physical)), ..PhysicalResource::default() };
    for (name, source) in step.spec.attributes {
        let value = value(*source, &physical);
        physical.attributes.insert((*name).to_owned(), if value.is_null() { json!("") } else { value });
    }
    physical
}

async fn apply(
    step: Step<'_>,
    part: Part,
    physical_resource: &mut PhysicalResource,
) -> Result<Progress, Failure> {
    match part {
        Part::Update(names, call) if step.old.is_some() && step.changes(names) => step.send(call).await?,
        Part::Setting(names, call) if step.changes(names) => step.send(call).await?,
        Part::Optional(name, _, remove) if step.changes(name) && step[name].is_null() => {
            or_missing(step.send(remove).await)?
        }
        Part::Optional(name, put, _) if step.changes(name) => step.send(put).await?,
        Part::Items(set) => return update_set(step, set).await.map(|()| Progress::Done),
        Part::When(names, hook) if step.changes(names) => return hook(step, physical_resource).await,
        Part::Always(hook) => return hook(step, physical_resource).await,
        Part::Update(..) | Part::Setting(..) | Part::Optional(..) | Part::When(..) => Value::Null,
    };
    Ok(Progress::Done)
}

async fn update_set(step: Step<'_>, set: Set) -> Result<(), Failure> {
    let (old, new) = ((set.items)(step.before()), (set.items)(step));
    let has_key = |one: &Value, other: &Value| match set.key {
        "" => json::is_same(one, other),
        key => key.split_whitespace().all(|name| json::is_same(at(one, name), at(other, name))),
    };
    for item in old.iter().filter(|item| !new.iter().any(|other| has_key(item, other))) {
        remove(step.before(), set, item).await?;
    }
    let may_exist = step.context.is_retry || step.context.is_rollback;
    for item in new.iter().filter(|item| !old.iter().any(|other| json::is_same(item, other))) {
        match step.edit(set.add, item).await {
            // EventBridge reports the failure of a target in a successful response.
            Ok(response) => match at(&response, "FailedEntries/0/ErrorMessage") {
                Value::Null => {}
                message => return Err(Failure::new(text(message))),
            },
            Err(failure) if has(ALREADY_APPLIED, &failure.code) => {}
            Err(failure) if may_exist && failure.is(Refusal::AlreadyExists) => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(())
}

async fn remove(step: Step<'_>, set: Set, item: &Value) -> Result<(), Failure> {
    match or_missing(step.edit(set.remove, item).await) {
        Err(failure) if has(ALREADY_APPLIED, &failure.code) => Ok(()),
        // The DNS record's values were changed outside the stack, so leave it alone.
        Err(failure) if failure.is(Refusal::RecordDiffers) => Ok(()),
        result => result.map(drop),
    }
}

async fn delete(step: Step<'_>) -> Result<Progress, Failure> {
    for part in step.spec.parts.iter().rev() {
        if let Part::Items(set @ Set { is_removed_on_delete: true, .. }) = part {
            for item in (set.items)(step) {
                remove(step, *set, &item).await?;
            }
        }
    }
    match (step.spec.delete, step.spec.find) {
        (Delete::Nothing, _) => Ok(Progress::Done),
        (Delete::Steps(function), _) => function(step).await,
        (Delete::CallAndWait(call), Find::ByName(read) | Find::ByToken(read)) => {
            let description = step.read(read).await?;
            if description.is_null() {
                return Ok(Progress::Done);
            }
            let status = text(at(&description, "Status")).to_lowercase();
            if !status.starts_with("delet") && status != "draining" {
                step.send(call).await?;
                if step.read(read).await?.is_null() {
                    return Ok(Progress::Done);
                }
            }
            Ok(Progress::Waiting("Waiting for the deletion to finish.".to_owned()))
        }
        (Delete::Once(call) | Delete::CallAndWait(call), _) => step.send(call).await.map(|_| Progress::Done),
    }
}

fn enforce_timeout(context: Context<'_>, progress: Progress) -> Result<Progress, Failure> {
    match progress {
        Progress::Waiting(reason) if context.elapsed > limits::WAIT_TIMEOUT => Err(Failure::new(format!(
            "Timed out after {} hours. {reason}",
            limits::WAIT_TIMEOUT.as_secs() / 3_600
        ))),
        other => Ok(other),
    }
}
