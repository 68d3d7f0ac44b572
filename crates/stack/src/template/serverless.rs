//! The part of the SAM transform that needs no Lambda: an application is a nested stack. The other
//! `AWS::Serverless::*` types are left as they are, and so are rejected by their logical ids.

use serde_json::{Map, Value, json};

use super::function;

pub(super) const TRANSFORM: &str = "AWS::Serverless-2016-10-31";

pub(super) fn transform(sections: &mut Map<String, Value>) -> Result<(), String> {
    // Globals apply only to types that Berth lacks.
    sections.remove("Globals");
    let resources = sections.get_mut("Resources").and_then(Value::as_object_mut).into_iter().flatten();
    for (id, resource) in resources.filter(|(_, it)| it["Type"] == "AWS::Serverless::Application") {
        resource["Type"] = "AWS::CloudFormation::Stack".into();
        let missing = || format!("{id}: The property Location is required.");
        let properties = resource["Properties"].as_object_mut().ok_or_else(missing)?;
        let location = properties.remove("Location").ok_or_else(missing)?;
        if location.get("ApplicationId").is_some() {
            return Err(format!(
                "{id}: The Serverless Application Repository is not supported. Location must be the URL of a template."
            ));
        }
        properties.insert("TemplateURL".to_owned(), location);
        if let Some(tags) = properties.get_mut("Tags") {
            let map = tags.as_object().filter(|_| function(tags).is_none());
            let map = map.ok_or_else(|| format!("{id}: Tags must be a map."))?;
            *tags = map.iter().map(|(key, value)| json!({"Key": key, "Value": value})).collect();
        }
    }
    Ok(())
}
