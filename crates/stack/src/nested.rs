//! Nested stacks. They are created through the API like any other resource.
//!
//! An updated nested stack postpones its cleanup until the outcome of the parent stack is known, and rolls back if the
//! parent does.

use std::collections::BTreeMap;

use async_trait::async_trait;
use serde_json::{Value, json};

use crate::api::{Api, Failure, Refusal};
use crate::resource::{Context, DeclaredResource, PhysicalResource, Progress, Properties, Type};
use crate::template::text;

/// The resource type name of a nested stack.
pub const TYPE: &str = "AWS::CloudFormation::Stack";
const SERVICE: &str = "cloudformation";
const PROPERTIES: [&str; 5] = ["TemplateURL", "Parameters", "Tags", "TimeoutInMinutes", "NotificationARNs"];
/// The maximum length of a nested stack's generated name, excluding the token suffix.
const PREFIX_BYTES: usize = 115;

pub(crate) struct NestedStack;

/// Builds the request fields that `CreateStack` and `UpdateStack` share. The engine has already checked the
/// capabilities on the root stack.
fn request(context: Context<'_>, name: &str, properties: &Properties) -> Value {
    let parameters =
        properties.get("Parameters").and_then(Value::as_object).into_iter().flatten().map(|(key, value)| {
            let joined =
                value.as_array().map(|items| items.iter().filter_map(text).collect::<Vec<_>>().join(","));
            json!({"ParameterKey": key, "ParameterValue": joined.or_else(|| text(value))})
        });
    let own = properties.get("Tags").and_then(Value::as_array).into_iter().flatten();
    let mut tags = context.tags.clone();
    tags.extend(own.filter_map(|tag| text(&tag["Key"]).zip(text(&tag["Value"]))));
    json!({
        "StackName": name,
        "TemplateURL": properties.get("TemplateURL"),
        "Parameters": parameters.collect::<Vec<_>>(),
        "Tags": tags.iter().map(|(key, value)| json!({"Key": key, "Value": value})).collect::<Vec<_>>(),
        "NotificationARNs": properties.get("NotificationARNs"),
    })
}

/// Describes the stack with this ARN. Returns `None` once it has been deleted.
async fn describe(api: &dyn Api, id: &str) -> Result<Option<Value>, Failure> {
    match api.call(SERVICE, "DescribeStacks", json!({"StackName": id})).await {
        Ok(mut response) => {
            Ok(Some(response["Stacks"][0].take()).filter(|it| it["StackStatus"] != "DELETE_COMPLETE"))
        }
        Err(failure) if failure.is(Refusal::StackMissing) => Ok(None),
        Err(failure) => Err(failure),
    }
}

async fn status(api: &dyn Api, id: &str) -> Result<(String, Value), Failure> {
    let stack = describe(api, id)
        .await?
        .ok_or_else(|| Failure::new(format!("The nested stack {id} was deleted.")))?;
    Ok((text(&stack["StackStatus"]).unwrap_or_default(), stack))
}

fn failed(stack: &Value) -> Failure {
    let field = |name: &str| text(&stack[name]).unwrap_or_default();
    Failure::new(format!(
        "The nested stack {} is in {}: {}",
        field("StackName"),
        field("StackStatus"),
        field("StackStatusReason")
    ))
}

fn waiting() -> Progress {
    Progress::Waiting("Waiting for the nested stack.".to_owned())
}

#[async_trait]
impl Type for NestedStack {
    fn check(&self, _: &dyn Api, resource: &DeclaredResource) -> Vec<String> {
        let unknown = resource.properties.keys().filter(|name| !PROPERTIES.contains(&name.as_str()));
        let missing =
            (!resource.properties.contains_key("TemplateURL")).then(|| "TemplateURL is required.".to_owned());
        unknown.map(|name| format!("{name} is not a supported property.")).chain(missing).collect()
    }

    fn has_attribute(&self, name: &str) -> bool {
        name.starts_with("Outputs.")
    }

    fn is_replaced_by(&self, _: &str, _: Option<&Value>, _: Option<&Value>) -> bool {
        false
    }

    fn name_property(&self) -> Option<&str> {
        None
    }

    fn note(&self, _: &Properties) -> Option<String> {
        None
    }

    async fn create(
        &self,
        context: Context<'_>,
        properties: &Properties,
    ) -> Result<PhysicalResource, Failure> {
        let mut prefix = format!("{}-{}", context.stack_name, context.logical_id);
        prefix.truncate(PREFIX_BYTES);
        let mut request = request(context, &format!("{prefix}-{}", context.token), properties);
        request["ParentId"] = context.stack_id.into();
        request["ClientRequestToken"] = context.token.into();
        request["TimeoutInMinutes"] = json!(properties.get("TimeoutInMinutes"));
        // Do not roll back a failed nested stack: the parent's rollback deletes it.
        request["OnFailure"] = "DO_NOTHING".into();
        let response = context.api.call(SERVICE, "CreateStack", request).await?;
        Ok(PhysicalResource {
            id: text(&response["StackId"]).unwrap_or_default(),
            attributes: BTreeMap::new(),
        })
    }

    async fn configure(
        &self,
        context: Context<'_>,
        physical_resource: &mut PhysicalResource,
        old: Option<&Properties>,
        new: &Properties,
    ) -> Result<Progress, Failure> {
        let (status, _) = status(context.api, &physical_resource.id).await?;
        let operation = match status.as_str() {
            _ if old.is_none() => return Ok(Progress::Done),
            "UPDATE_ROLLBACK_FAILED" if context.is_rollback && !context.is_retry => "ContinueUpdateRollback",
            // A nested stack rolls back with its parent automatically, so no call is needed.
            status
                if context.is_rollback
                    && (status.starts_with("UPDATE_ROLLBACK") || status.ends_with("PROGRESS")) =>
            {
                return Ok(Progress::Done);
            }
            _ => "UpdateStack",
        };
        let is_update = operation == "UpdateStack";
        let mut request = if is_update {
            request(context, &physical_resource.id, new)
        } else {
            json!({"StackName": physical_resource.id})
        };
        request["ClientRequestToken"] = context.step_id.into();
        physical_resource.attributes.insert("_updated".to_owned(), true.into());
        match context.api.call(SERVICE, operation, request).await {
            Err(failure) if failure.is(Refusal::StackUnchanged) => {
                physical_resource.attributes.remove("_updated");
                Ok(Progress::Done)
            }
            Err(failure) if failure.is(Refusal::UpdateMustWait) => Ok(waiting()),
            result => result.map(|_| Progress::Done),
        }
    }

    async fn poll(
        &self,
        context: Context<'_>,
        physical_resource: &mut PhysicalResource,
        _: &Properties,
    ) -> Result<Progress, Failure> {
        let (status, stack) = status(context.api, &physical_resource.id).await?;
        let may_be_rolled_back =
            context.is_rollback || !physical_resource.attributes.contains_key("_updated");
        match status.as_str() {
            "CREATE_COMPLETE" | "UPDATE_COMPLETE" => {}
            "UPDATE_COMPLETE_CLEANUP_IN_PROGRESS" if !context.is_rollback => {}
            "UPDATE_ROLLBACK_COMPLETE" | "UPDATE_ROLLBACK_COMPLETE_CLEANUP_IN_PROGRESS"
                if may_be_rolled_back => {}
            "UPDATE_ROLLBACK_COMPLETE_CLEANUP_IN_PROGRESS" => return Err(failed(&stack)),
            status if status.ends_with("_IN_PROGRESS") => return Ok(waiting()),
            _ => return Err(failed(&stack)),
        }
        let outputs = stack["Outputs"].as_array().into_iter().flatten();
        let named = outputs.filter_map(|it| {
            Some((format!("Outputs.{}", it["OutputKey"].as_str()?), it["OutputValue"].clone()))
        });
        physical_resource.attributes = named.collect();
        if let Some((name, _)) = physical_resource.attributes.iter().find(|(_, value)| *value == "****") {
            return Err(Failure::new(format!(
                "{name} is masked. Allow cloudformation:GetTemplate on the nested stack."
            )));
        }
        Ok(Progress::Done)
    }

    async fn delete(
        &self,
        context: Context<'_>,
        physical_resource: &PhysicalResource,
        _: &Properties,
    ) -> Result<Progress, Failure> {
        let Some(stack) = describe(context.api, &physical_resource.id).await? else {
            return Ok(Progress::Done);
        };
        let request = json!({"StackName": physical_resource.id, "ClientRequestToken": context.step_id});
        match context.api.call(SERVICE, "DeleteStack", request).await {
            Err(failure) if failure.is(Refusal::DeletionMustWait) => return Ok(waiting()),
            result => result?,
        };
        // Repeating `DeleteStack` with the same token starts no new attempt. So if the stack is `DELETE_FAILED` both
        // before and after the call, this step's deletion has failed.
        match describe(context.api, &physical_resource.id).await? {
            Some(after)
                if after["StackStatus"] == "DELETE_FAILED" && stack["StackStatus"] == "DELETE_FAILED" =>
            {
                Err(failed(&after))
            }
            Some(_) => Ok(waiting()),
            None => Ok(Progress::Done),
        }
    }
}
