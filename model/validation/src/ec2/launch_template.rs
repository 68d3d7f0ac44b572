//! Validates the requests that change launch templates.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::ec2::v1 as pb;
use berth_proto::rpc::Portable;
use berth_state::autoscaling::view::launch;
use berth_state::command;
use berth_state::ec2::view::launch_template::{check_name_is_free, check_unused, find, users, version};
use berth_state::state::State;
use berth_types::autoscaling::Drivers;
use berth_types::core::arn::fnv128;
use berth_types::core::error::{ApiError, Ec2Error, Exception};
use berth_types::core::tag;
use berth_types::core::wire::Wire;
use berth_types::ec2::image;
use berth_types::ec2::launch_template::{Command, Edit, IdempotencyRecord, LaunchTemplate, Version};
use berth_types::ec2::limits::{ALL_TEMPLATES_BYTES, LAUNCH_TEMPLATES, TEMPLATE_VERSIONS};
use imbl::OrdMap;

use crate::{Accepted, Admission, MaybeAccepted};

mod data;

/// The allowed length of a launch template's name. Source: EC2 API, `LaunchTemplateName`.
const NAME_LENGTH: std::ops::RangeInclusive<usize> = 3..=128;
/// The maximum length of a version's description. Source: EC2 API, `VersionDescription`.
const DESCRIPTION_LENGTH: usize = 255;
/// The maximum number of versions that one request may delete. Source: EC2 API, `DeleteLaunchTemplateVersions`.
const VERSIONS_PER_DELETE: usize = 200;
/// The fixed overhead that each version counts towards [`ALL_TEMPLATES_BYTES`], in addition to its data.
const VERSION_BYTES: usize = 512;

/// A callback that returns the value of a Systems Manager parameter. Values are encrypted, so only the controller's
/// handler can read them.
pub type ReadParameter<'a> = &'a dyn Fn(&str) -> Result<String, ApiError>;

/// Validates `CreateLaunchTemplate`, and returns the template's id. A retry with the same client token returns the
/// earlier template's id.
pub fn create(
    request: &pb::CreateLaunchTemplateRequest,
    read: ReadParameter<'_>,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<String> {
    let earlier = view.launch_templates().iter().map(|template| (&template.receipt, &template.id));
    match find_by_client_token(idempotency_record(request.client_token(), request), earlier)? {
        Some(id) => Ok((id.clone(), None)),
        None => {
            let template = new_template(request, read, view, admission)?;
            Ok((template.id.clone(), Some(log_command(Command::Create(Box::new(template))))))
        }
    }
}

/// Validates `CreateLaunchTemplateVersion`, and returns the template's id and the version's number.
pub fn create_version(
    request: &pb::CreateLaunchTemplateVersionRequest,
    read: ReadParameter<'_>,
    view: &State,
    drivers: &Drivers,
    admission: &Admission,
) -> MaybeAccepted<(String, u32)> {
    let template =
        find(request.launch_template_id.as_deref(), request.launch_template_name.as_deref(), view)?;
    let receipt = idempotency_record(request.client_token(), request);
    let earlier = template.versions.values().map(|version| (&version.receipt, version.number));
    if let Some(number) = find_by_client_token(receipt.clone(), earlier)? {
        return Ok(((template.id.clone(), number), None));
    }
    if template.versions.len() >= TEMPLATE_VERSIONS {
        return Err(limit(format!("A launch template can have at most {TEMPLATE_VERSIONS} versions.")));
    }
    let source = request.source_version.as_deref().map(|selector| version(template, selector)).transpose()?;
    let given = request.launch_template_data.clone().unwrap_or_default();
    let contents = (given, source.map(AsRef::as_ref));
    let first = new_version(contents, request.version_description.as_deref(), read, view, admission)?;
    let number = template.last_number + 1;
    let change = Edit::AddVersion(Box::new(Version { number, receipt, ..first }));
    check_groups(template, &change, view, drivers)?;
    Ok(((template.id.clone(), number), Some(edit(template, change))))
}

/// Validates `ModifyLaunchTemplate`, and returns the template's id. The operation is idempotent, so its client token is
/// not needed.
pub fn modify(
    request: &pb::ModifyLaunchTemplateRequest,
    view: &State,
    drivers: &Drivers,
) -> MaybeAccepted<String> {
    let template =
        find(request.launch_template_id.as_deref(), request.launch_template_name.as_deref(), view)?;
    let number = version(template, request.default_version())?.number;
    if number == template.default_version {
        return Ok((template.id.clone(), None));
    }
    let change = Edit::SetDefault(number);
    check_groups(template, &change, view, drivers)?;
    Ok((template.id.clone(), Some(edit(template, change))))
}

/// Validates `DeleteLaunchTemplate`, and returns the template as it was before deletion.
pub fn delete(request: &pb::DeleteLaunchTemplateRequest, view: &State) -> Accepted<Arc<LaunchTemplate>> {
    let template =
        find(request.launch_template_id.as_deref(), request.launch_template_name.as_deref(), view)?;
    check_unused(template, None, view)?;
    Ok((Arc::clone(template), log_command(Command::Delete(template.id.clone()))))
}

/// Validates `DeleteLaunchTemplateVersions`. A version that cannot be deleted does not prevent deleting the others.
pub fn delete_versions(
    request: &pb::DeleteLaunchTemplateVersionsRequest,
    view: &State,
    drivers: &Drivers,
) -> MaybeAccepted<pb::DeleteLaunchTemplateVersionsResponse> {
    let template =
        find(request.launch_template_id.as_deref(), request.launch_template_name.as_deref(), view)?;
    if !(1..=VERSIONS_PER_DELETE).contains(&request.versions.len()) {
        return Err(ApiError::invalid(format!("Specify 1 to {VERSIONS_PER_DELETE} versions.")));
    }
    let (mut response, mut numbers) = (pb::DeleteLaunchTemplateVersionsResponse::default(), Vec::new());
    for selector in &request.versions {
        let number = template.version_number(selector).or_else(|| selector.parse().ok());
        let number =
            number.ok_or_else(|| ApiError::invalid(format!("'{selector:.255}' is not a version.")))?;
        let (id, name) = (Some(template.id.clone()), Some(template.name.clone()));
        match undeletable_reason(template, number, view) {
            None if numbers.contains(&number) => {}
            None => {
                numbers.push(number);
                let item = pb::DeleteLaunchTemplateVersionsResponseSuccessItem {
                    launch_template_id: id,
                    launch_template_name: name,
                    version_number: Some(number.into()),
                };
                response.successfully_deleted_launch_template_versions.push(item);
            }
            Some((code, message)) => {
                let item = pb::DeleteLaunchTemplateVersionsResponseErrorItem {
                    launch_template_id: id,
                    launch_template_name: name,
                    version_number: Some(number.into()),
                    response_error: Some(pb::ResponseError {
                        code: Some(code.into()),
                        message: Some(message),
                    }),
                };
                response.unsuccessfully_deleted_launch_template_versions.push(item);
            }
        }
    }
    if numbers.is_empty() {
        return Ok((response, None));
    }
    let change = Edit::DeleteVersions(numbers);
    check_groups(template, &change, view, drivers)?;
    Ok((response, Some(edit(template, change))))
}

/// Validates `CreateTags` for one launch template.
pub fn put_tags(template: &LaunchTemplate, tags: &[pb::GivenTag]) -> Accepted<()> {
    let given = data::tags(tags.iter().map(|tag| (tag.key(), tag.value())))?;
    let tags = tag::update(&template.tags, given, &[], |_| data::too_many_tags())?;
    Ok(((), edit(template, Edit::SetTags(tags))))
}

/// Validates `DeleteTags` for one launch template.
pub fn remove_tags(template: &LaunchTemplate, tags: &[pb::GivenTag]) -> Accepted<()> {
    let mut left = template.tags.clone();
    left.retain(|key, value| !super::permission::is_removed(key, value, tags));
    Ok(((), edit(template, Edit::SetTags(left))))
}

/// Validates a new template.
pub(crate) fn new_template(
    request: &pb::CreateLaunchTemplateRequest,
    read: ReadParameter<'_>,
    view: &State,
    admission: &mut Admission,
) -> Result<LaunchTemplate, ApiError> {
    let name = request.launch_template_name();
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"().-/_".contains(&byte);
    if !NAME_LENGTH.contains(&name.len()) || !name.bytes().all(is_allowed) {
        let text = "A launch template name must have 3 to 128 letters, numbers or the characters - ( ) . / _";
        return Err(ApiError::new(Ec2Error::TemplateNameMalformed.into(), text));
    }
    check_name_is_free(name, view)?;
    if view.launch_templates().iter().count() >= LAUNCH_TEMPLATES {
        return Err(limit(format!("A region can have at most {LAUNCH_TEMPLATES} launch templates.")));
    }
    let given = request.launch_template_data.clone().unwrap_or_default();
    let first = new_version((given, None), request.version_description.as_deref(), read, view, admission)?;
    Ok(LaunchTemplate {
        id: format!("lt-0{:016x}", admission.ids.short()),
        name: name.to_owned(),
        created_at: admission.now,
        created_by: admission.principal.clone(),
        receipt: idempotency_record(request.client_token(), request),
        tags: own_tags(&request.tag_specifications)?,
        generation: 1,
        default_version: 1,
        last_number: 1,
        versions: OrdMap::unit(1, Arc::new(first)),
        configuration: None,
    })
}

/// Validates the given data and builds a version numbered 1. Fields that are not given are inherited from the source
/// version, if there is one.
fn new_version(
    (given, source): (pb::LaunchTemplateData, Option<&Version>),
    description: Option<&str>,
    read: ReadParameter<'_>,
    view: &State,
    admission: &Admission,
) -> Result<Version, ApiError> {
    if description.is_some_and(|text| !data::is_text(text, DESCRIPTION_LENGTH)) {
        let text = format!("VersionDescription can have at most {DESCRIPTION_LENGTH} printable characters.");
        return Err(ApiError::invalid(text));
    }
    let image_id = match given.image_id.as_deref() {
        Some("") => None,
        Some(text) => Some(image_id(text, read)?),
        None => source.and_then(|source| source.image_id.clone()),
    };
    let data = match source {
        Some(source) => data::inherit(given, source.data.to_owned_message()),
        None => given,
    };
    let settings = data::check(&data, view)?;
    let versions = view.launch_templates().iter().flat_map(|template| template.versions.values());
    let sizes = versions.map(|version| &*version.data).chain([&data]).map(data::size);
    if sizes.map(|size| size + VERSION_BYTES).sum::<usize>() > ALL_TEMPLATES_BYTES {
        let mib = ALL_TEMPLATES_BYTES >> 20;
        return Err(limit(format!(
            "The launch templates of a region can hold {mib} MiB. Delete old versions."
        )));
    }
    Ok(Version {
        number: 1,
        description: description.map(str::to_owned),
        created_at: admission.now,
        created_by: admission.principal.clone(),
        receipt: None,
        data: Wire::new(data),
        image_id,
        settings,
    })
}

/// Resolves an `ImageId` that names a Systems Manager parameter. A value that is not an AMI id may be a secret, so
/// errors never quote it.
fn image_id(text: &str, read: ReadParameter<'_>) -> Result<String, ApiError> {
    let Some(reference) = text.strip_prefix(image::ALIAS) else { return Ok(text.to_owned()) };
    let value = match image::public_name(reference) {
        Some(name) => image::parameter(name),
        None => Some(read(reference)?),
    };
    value.filter(|value| image::is_id(value)).ok_or_else(|| {
        ApiError::invalid(format!(
            "The parameter {reference:.255} in ImageId is unknown or is not an AMI id."
        ))
    })
}

fn own_tags(specifications: &[pb::TagSpecification]) -> Result<BTreeMap<String, String>, ApiError> {
    if let Some(other) = specifications.iter().find(|one| one.resource_type() != "launch-template") {
        let kind = other.resource_type();
        return Err(ApiError::invalid(format!(
            "'{kind:.128}' is not a valid taggable resource type for this operation."
        )));
    }
    data::tags(specifications.iter().flat_map(|one| &one.tags).map(|tag| (tag.key(), tag.value())))
}

/// Returns the error code and message if a version cannot be deleted, or `None` if it can.
fn undeletable_reason(
    template: &LaunchTemplate,
    number: u32,
    view: &State,
) -> Option<(&'static str, String)> {
    if !template.versions.contains_key(&number) {
        return Some((
            "launchTemplateVersionDoesNotExist",
            "The launch template version does not exist.".into(),
        ));
    }
    if number == template.default_version {
        let text =
            "The default version cannot be deleted. Set another default, or delete the launch template.";
        return Some(("unexpectedError", text.into()));
    }
    check_unused(template, Some(number), view).err().map(|error| ("unexpectedError", error.message))
}

/// Rejects a change if an Auto Scaling group that follows `$Latest` or `$Default` could not launch machines afterwards.
fn check_groups(
    template: &LaunchTemplate,
    change: &Edit,
    view: &State,
    drivers: &Drivers,
) -> Result<(), ApiError> {
    let mut draft = view.clone();
    draft.launch_templates.templates.insert(template.id.clone(), Arc::new(template.edited(change)));
    for (group, selector) in users(&template.id, view) {
        if let (Ok(_), Err(reason)) =
            (launch::resolve(group, view, drivers), launch::resolve(group, &draft, drivers))
        {
            return Err(ApiError::invalid(format!(
                "The Auto Scaling group {} uses version {selector} of this template, and could no longer launch \
                 machines. {reason}",
                group.name
            )));
        }
    }
    Ok(())
}

fn idempotency_record(token: &str, request: &impl Portable) -> Option<IdempotencyRecord> {
    let digest = || format!("{:032x}", fnv128(&request.written()));
    (!token.is_empty()).then(|| IdempotencyRecord { token: token.to_owned(), digest: digest() })
}

/// Returns the resource created by an earlier request with the same client token, if there is one.
fn find_by_client_token<'a, T>(
    receipt: Option<IdempotencyRecord>,
    mut earlier: impl Iterator<Item = (&'a Option<IdempotencyRecord>, T)>,
) -> Result<Option<T>, ApiError> {
    let Some(receipt) = receipt else { return Ok(None) };
    match earlier.find(|(known, _)| known.as_ref().is_some_and(|known| known.token == receipt.token)) {
        Some((known, _)) if known.as_ref() != Some(&receipt) => {
            let text = "The client token was already used with different parameters.";
            Err(ApiError::new(Ec2Error::IdempotentParameterMismatch.into(), text))
        }
        found => Ok(found.map(|(_, created)| created)),
    }
}

fn edit(template: &LaunchTemplate, edit: Edit) -> command::Command {
    log_command(Command::Edit { id: template.id.clone(), generation: template.generation, edit })
}

fn log_command(command: Command) -> command::Command {
    command::Command::LaunchTemplate(Box::new(command))
}

fn limit(text: String) -> ApiError {
    ApiError::new(Exception::LimitExceeded, text)
}

#[cfg(test)]
mod tests;
