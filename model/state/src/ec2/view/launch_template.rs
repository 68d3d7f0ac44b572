//! Finds launch templates, and the Auto Scaling groups that use them.

use std::sync::Arc;

use berth_types::autoscaling::Group;
use berth_types::core::error::{ApiError, Ec2Error, Exception};
use berth_types::ec2::launch_template::{LaunchTemplate, Version};

use crate::state::State;

/// The template that a request names by id or by name.
pub fn find<'a>(
    id: Option<&str>,
    name: Option<&str>,
    view: &'a State,
) -> Result<&'a Arc<LaunchTemplate>, ApiError> {
    let given = |text: &&str| !text.is_empty();
    let missing = |error: Ec2Error, what: &str, text: &str| {
        let text =
            format!("The specified launch template, with template {what} {text:.255}, does not exist.");
        ApiError::new(error.into(), text)
    };
    let templates = view.launch_templates();
    let is_visible = |template: &&Arc<LaunchTemplate>| template.configuration.is_none();
    match (id.filter(given), name.filter(given)) {
        (Some(id), None) => templates
            .by_id(id)
            .filter(is_visible)
            .ok_or_else(|| missing(Ec2Error::TemplateIdNotFound, "ID", id)),
        (None, Some(name)) => templates
            .by_name(name)
            .filter(is_visible)
            .ok_or_else(|| missing(Ec2Error::TemplateNameNotFound, "name", name)),
        (None, None) | (Some(_), Some(_)) => {
            Err(ApiError::invalid("Specify either LaunchTemplateId or LaunchTemplateName, but not both."))
        }
    }
}

/// The version that `$Latest`, `$Default` or a number selects.
pub fn version<'a>(template: &'a LaunchTemplate, selector: &str) -> Result<&'a Arc<Version>, ApiError> {
    template.version(selector).ok_or_else(|| {
        let text =
            format!("Could not find launch template version {selector:.255} for template {}.", template.id);
        ApiError::new(Ec2Error::TemplateVersionNotFound.into(), text)
    })
}

/// Returns the Auto Scaling groups that launch machines from a template, each with its version selector.
pub fn users<'a>(id: &'a str, view: &'a State) -> impl Iterator<Item = (&'a Group, &'a str)> {
    view.asg().groups().filter(|group| !group.is_deleting).filter_map(move |group| {
        let used = group.template.as_ref().filter(|used| used.id == id)?;
        Some((&**group, used.version.as_str()))
    })
}

/// Checks that no Auto Scaling group uses the launch template. If `number` is given, checks only that no group names
/// that version.
pub fn check_unused(template: &LaunchTemplate, number: Option<u32>, view: &State) -> Result<(), ApiError> {
    let needs = |selector: &str| number.is_none_or(|number| selector.parse() == Ok(number));
    let Some((group, _)) = users(&template.id, view).find(|(_, selector)| needs(selector)) else {
        return Ok(());
    };
    let what = number.map_or_else(|| "Launch".to_owned(), |number| format!("Version {number} of launch"));
    let text = format!(
        "{what} template {} is used by the Auto Scaling group {}. Update or delete the group first.",
        template.name, group.name
    );
    Err(ApiError::new(Exception::DependencyViolation, text))
}

pub fn check_name_is_free(name: &str, view: &State) -> Result<(), ApiError> {
    match view.launch_templates().by_name(name) {
        None => Ok(()),
        Some(_) => {
            let text = format!("Launch template name {name} is already in use.");
            Err(ApiError::new(Ec2Error::TemplateNameExists.into(), text))
        }
    }
}
