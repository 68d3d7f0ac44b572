//! The handlers of launch templates.

use std::borrow::Cow;
use std::collections::BTreeSet;

use berth_proto::ec2::v1 as pb;
use berth_proto::ec2::v1::launch_templates_server::LaunchTemplates;
use berth_state::ec2::view::launch_template::{find, version};
use berth_state::state::State;
use berth_types::core::error::{ApiError, Ec2Error, Exception};
use berth_types::ec2::image;
use berth_types::ec2::launch_template::{DEFAULT, LATEST, LaunchTemplate, Version};
use berth_types::ssm::parameter::{Parameter, ParameterType};
use berth_validation::ec2::launch_template as validate;
use berth_validation::ssm::parameter;
use tonic::Request;

use super::render::tags;
use super::select::{Filterable, Selection, select, text_of};
use crate::api::handlers::{Handlers, Reply, RpcResult, WriteResult};

/// The maximum page size. Even if every version has the maximum size, a page stays below gRPC's default limit of 4 MiB.
const VERSIONS_PER_PAGE: i32 = 50;

impl LaunchTemplates for Handlers {
    fn create_launch_template(
        &self,
        request: Request<pb::CreateLaunchTemplateRequest>,
    ) -> Reply<'_, pb::CreateLaunchTemplateResponse> {
        let create = |request: &_, view: &State, admission: &mut _| {
            validate::create(request, &|name| self.image_parameter(name, view), view, admission)
        };
        let respond = |write_result: WriteResult<String>| {
            let created = find(Some(&write_result.subject), None, &write_result.view)?;
            Ok(pb::CreateLaunchTemplateResponse { launch_template: Some(render(created)) })
        };
        self.decide(request, create, respond)
    }

    fn describe_launch_templates(
        &self,
        request: Request<pb::DescribeLaunchTemplatesRequest>,
    ) -> Reply<'_, pb::DescribeLaunchTemplatesResponse> {
        self.read(request, |request, view| {
            let names = &request.launch_template_names;
            let named = names.iter().map(|name| find(None, Some(name), view).map(|found| found.id.clone()));
            let given = request.launch_template_ids.iter().cloned().map(Ok);
            let ids: Vec<String> = named.chain(given).collect::<Result<_, _>>()?;
            let requested = Selection {
                ids: &ids,
                filters: &request.filters,
                max_results: request.max_results,
                next_token: request.next_token.as_deref(),
            };
            let all = view.launch_templates().visible().map(|template| render(template)).collect();
            let (launch_templates, next_token) = select(all, &requested)?;
            Ok(pb::DescribeLaunchTemplatesResponse { launch_templates, next_token })
        })
    }

    fn modify_launch_template(
        &self,
        request: Request<pb::ModifyLaunchTemplateRequest>,
    ) -> Reply<'_, pb::ModifyLaunchTemplateResponse> {
        let modify = |request: &_, view: &State, _: &mut _| validate::modify(request, view, &self.drivers());
        let respond = |write_result: WriteResult<String>| {
            let modified = find(Some(&write_result.subject), None, &write_result.view)?;
            Ok(pb::ModifyLaunchTemplateResponse { launch_template: Some(render(modified)) })
        };
        self.decide(request, modify, respond)
    }

    fn delete_launch_template(
        &self,
        request: Request<pb::DeleteLaunchTemplateRequest>,
    ) -> Reply<'_, pb::DeleteLaunchTemplateResponse> {
        self.change(
            request,
            |request, view, _| validate::delete(request, view),
            |deleted, _| Ok(pb::DeleteLaunchTemplateResponse { launch_template: Some(render(&deleted)) }),
        )
    }

    async fn create_launch_template_version(
        &self,
        request: Request<pb::CreateLaunchTemplateVersionRequest>,
    ) -> RpcResult<pb::CreateLaunchTemplateVersionResponse> {
        let resolves = request.get_ref().resolve_alias();
        let create = |request: &_, view: &State, admission: &mut _| {
            let read = |name: &str| self.image_parameter(name, view);
            validate::create_version(request, &read, view, &self.drivers(), admission)
        };
        let respond = |write_result: WriteResult<(String, u32)>| {
            let template = find(Some(&write_result.subject.0), None, &write_result.view)?;
            let created =
                render_version(template, version(template, &write_result.subject.1.to_string())?, resolves);
            Ok(pb::CreateLaunchTemplateVersionResponse { launch_template_version: Some(created) })
        };
        self.decide(request, create, respond).await
    }

    fn describe_launch_template_versions(
        &self,
        request: Request<pb::DescribeLaunchTemplateVersionsRequest>,
    ) -> Reply<'_, pb::DescribeLaunchTemplateVersionsResponse> {
        self.read(request, |request, view| {
            let found = versions(request, view)?.into_iter();
            let all =
                found.map(|(template, version)| render_version(template, version, request.resolve_alias()));
            let requested = Selection {
                filters: &request.filters,
                max_results: Some(
                    request.max_results.map_or(VERSIONS_PER_PAGE, |most| most.min(VERSIONS_PER_PAGE)),
                ),
                next_token: request.next_token.as_deref(),
                ..Selection::default()
            };
            let (launch_template_versions, next_token) = select(all.collect(), &requested)?;
            Ok(pb::DescribeLaunchTemplateVersionsResponse { launch_template_versions, next_token })
        })
    }

    fn delete_launch_template_versions(
        &self,
        request: Request<pb::DeleteLaunchTemplateVersionsRequest>,
    ) -> Reply<'_, pb::DeleteLaunchTemplateVersionsResponse> {
        let delete =
            |request: &_, view: &State, _: &mut _| validate::delete_versions(request, view, &self.drivers());
        self.decide(request, delete, |done| Ok(done.subject))
    }
}

// === impl Handlers ===

impl Handlers {
    /// Returns the value of the SSM parameter that an `ImageId` refers to.
    fn image_parameter(&self, reference: &str, view: &State) -> Result<String, ApiError> {
        let found = parameter::select(reference, view).ok();
        let Some((known, version, _)) = found.filter(|(_, version, _)| version.kind == ParameterType::String)
        else {
            let text = format!(
                "The parameter {reference:.255} in ImageId does not exist, or its type is not String."
            );
            return Err(ApiError::invalid(text));
        };
        self.shared().unseal(&Parameter::associated_data(&known.name), &version.sealed_value)
    }
}

/// Returns the launch template versions that a request selects, before its filters are applied.
fn versions<'a>(
    request: &pb::DescribeLaunchTemplateVersionsRequest,
    view: &'a State,
) -> Result<Vec<(&'a LaunchTemplate, &'a Version)>, ApiError> {
    let (id, name) = (request.launch_template_id.as_deref(), request.launch_template_name.as_deref());
    let selectors = &request.versions;
    let is_symbolic = |selector: &String| selector == LATEST || selector == DEFAULT;
    let templates = if id.or(name).is_none() && !selectors.is_empty() && selectors.iter().all(is_symbolic) {
        view.launch_templates().visible().collect()
    } else {
        vec![find(id, name, view)?]
    };
    let bound = |given: &Option<String>, default: u32| {
        let number = given.as_deref().map_or(Ok(default), str::parse);
        number.map_err(|_| ApiError::invalid("MinVersion and MaxVersion must be version numbers."))
    };
    let range = bound(&request.min_version, 0)?..=bound(&request.max_version, u32::MAX)?;
    let selectors: BTreeSet<&String> = selectors.iter().collect();
    let mut found = Vec::new();
    for template in templates {
        let numbers =
            selectors.iter().map(|selector| version(template, selector).map(|version| version.number));
        let numbers: BTreeSet<u32> = numbers.collect::<Result<_, _>>()?;
        let is_wanted =
            |number: &u32| range.contains(number) && (numbers.is_empty() || numbers.contains(number));
        let wanted = template.versions.values().filter(|version| is_wanted(&version.number));
        found.extend(wanted.map(|version| (&**template, &**version)));
    }
    Ok(found)
}

fn render(template: &LaunchTemplate) -> pb::LaunchTemplate {
    pb::LaunchTemplate {
        launch_template_id: Some(template.id.clone()),
        launch_template_name: Some(template.name.clone()),
        create_time: Some(template.created_at.to_message()),
        created_by: Some(template.created_by.clone()),
        default_version_number: Some(template.default_version.into()),
        latest_version_number: Some(template.latest_version().into()),
        tags: tags(&template.tags),
    }
}

fn render_version(
    template: &LaunchTemplate,
    version: &Version,
    resolves_alias: bool,
) -> pb::LaunchTemplateVersion {
    let mut data = version.data.to_owned_message();
    if resolves_alias && data.image_id().starts_with(image::ALIAS) {
        data.image_id.clone_from(&version.image_id);
    }
    pb::LaunchTemplateVersion {
        launch_template_id: Some(template.id.clone()),
        launch_template_name: Some(template.name.clone()),
        version_number: Some(version.number.into()),
        version_description: version.description.clone(),
        create_time: Some(version.created_at.to_message()),
        created_by: Some(version.created_by.clone()),
        default_version: Some(version.number == template.default_version),
        launch_template_data: Some(data),
    }
}

impl Filterable for pb::LaunchTemplate {
    const MISSING: (Exception, &'static str) =
        (Exception::Ec2(Ec2Error::TemplateIdNotFound), "launch template ID");

    fn id(&self) -> &str {
        self.launch_template_id()
    }

    fn tags(&self) -> &[pb::Tag] {
        &self.tags
    }

    fn values(&self, filter: &str) -> Option<Vec<&str>> {
        (filter == "launch-template-name").then(|| vec![self.launch_template_name()])
    }
}

impl Filterable for pb::LaunchTemplateVersion {
    const MISSING: (Exception, &'static str) = pb::LaunchTemplate::MISSING;

    fn id(&self) -> &str {
        self.launch_template_id()
    }

    /// Returns a sort key that lists the newest version first.
    fn sort_key(&self) -> Cow<'_, str> {
        Cow::Owned(format!("{}-{:010}", self.id(), i64::from(u32::MAX) - self.version_number()))
    }

    fn values(&self, filter: &str) -> Option<Vec<&str>> {
        let data = self.launch_template_data.as_ref();
        let value = match filter {
            "is-default-version" => Some(text_of(self.default_version())),
            "image-id" => data.map(pb::LaunchTemplateData::image_id),
            "instance-type" => data.map(pb::LaunchTemplateData::instance_type),
            "ebs-optimized" => data.map(|data| text_of(data.ebs_optimized())),
            "iam-instance-profile" => {
                data.and_then(|data| data.iam_instance_profile.as_ref()?.arn.as_deref())
            }
            "http-tokens" => data.and_then(|data| data.metadata_options.as_ref()?.http_tokens.as_deref()),
            _ => return None,
        };
        Some(value.into_iter().collect())
    }
}
