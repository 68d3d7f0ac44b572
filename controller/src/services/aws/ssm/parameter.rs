//! The Parameter Store handlers. Values are encrypted before they are proposed, and decrypted only when a request needs
//! them.

use std::sync::Arc;

use berth_proto::ssm::v1 as pb;
use berth_proto::ssm::v1::parameters_server::Parameters;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::ec2::image;
use berth_types::ssm::parameter::{Parameter, ParameterType, ParameterVersion};
use berth_validation::ssm::parameter as validate;
use tonic::Request;

use super::public;
use crate::api::handlers::{Handlers, Reply, RpcResult, Shared};

impl Parameters for Handlers {
    async fn put_parameter(
        &self,
        request: Request<pb::PutParameterRequest>,
    ) -> RpcResult<pb::PutParameterResponse> {
        let (name, value) = (request.get_ref().name().to_owned(), request.get_ref().value().to_owned());
        let sealed = self.shared().seal(&Parameter::associated_data(&name), &value);
        self.change(
            request,
            |request, view, admission| validate::put(request, &sealed, view, admission),
            |(version, tier), _| {
                Ok(pb::PutParameterResponse { version: i64::try_from(version).ok(), tier: Some(tier) })
            },
        )
        .await
    }

    fn get_parameter(
        &self,
        request: Request<pb::GetParameterRequest>,
    ) -> Reply<'_, pb::GetParameterResponse> {
        let shared = self.shared();
        self.read(request, |request, view| {
            let decrypted = request.with_decryption();
            let parameter = shared.parameter(request.name(), decrypted, view)?;
            Ok(pb::GetParameterResponse { parameter: Some(parameter) })
        })
    }

    fn get_parameters(
        &self,
        request: Request<pb::GetParametersRequest>,
    ) -> Reply<'_, pb::GetParametersResponse> {
        let shared = self.shared();
        self.read(request, |request, view| {
            validate::check_count(&request.names)?;
            let mut response = pb::GetParametersResponse::default();
            for name in &request.names {
                match shared.parameter(name, request.with_decryption(), view) {
                    Ok(parameter) => response.parameters.push(parameter),
                    Err(error) if error.exception == Exception::Server => return Err(error),
                    Err(_) => response.invalid_parameters.push(name.clone()),
                }
            }
            Ok(response)
        })
    }

    fn get_parameters_by_path(
        &self,
        request: Request<pb::GetParametersByPathRequest>,
    ) -> Reply<'_, pb::GetParametersByPathResponse> {
        let shared = self.shared();
        self.read(request, |request, view| {
            if image::public_name(request.path()).is_some() {
                return public::by_path(request, view);
            }
            let page = validate::by_path(request, view)?;
            let decrypted = request.with_decryption();
            let render = |found: &Arc<Parameter>| {
                shared.render(found, validate::listed_version(request, found), None, decrypted, view)
            };
            let parameters = page.items.iter().map(render).collect::<Result<_, _>>()?;
            Ok(pb::GetParametersByPathResponse { parameters, next_token: page.next_token })
        })
    }

    fn get_parameter_history(
        &self,
        request: Request<pb::GetParameterHistoryRequest>,
    ) -> Reply<'_, pb::GetParameterHistoryResponse> {
        let shared = self.shared();
        self.read(request, |request, view| {
            let (known, page) = validate::history(request, view)?;
            let versions = page.items.iter().filter_map(|number| known.version(*number));
            let render = |version: &ParameterVersion| {
                let value = shared.value(known, version, request.with_decryption())?;
                Ok(history(known, version, value))
            };
            let parameters = versions.map(render).collect::<Result<_, ApiError>>()?;
            Ok(pb::GetParameterHistoryResponse { parameters, next_token: page.next_token })
        })
    }

    fn label_parameter_version(
        &self,
        request: Request<pb::LabelParameterVersionRequest>,
    ) -> Reply<'_, pb::LabelParameterVersionResponse> {
        self.decide(
            request,
            |request, view, _| validate::label::add(request, view),
            |done| {
                Ok(pb::LabelParameterVersionResponse {
                    invalid_labels: done.subject.invalid,
                    parameter_version: i64::try_from(done.subject.version).ok(),
                })
            },
        )
    }

    fn unlabel_parameter_version(
        &self,
        request: Request<pb::UnlabelParameterVersionRequest>,
    ) -> Reply<'_, pb::UnlabelParameterVersionResponse> {
        self.decide(
            request,
            |request, view, _| validate::label::remove(request, view),
            |done| {
                Ok(pb::UnlabelParameterVersionResponse {
                    removed_labels: done.subject.removed,
                    invalid_labels: done.subject.invalid,
                })
            },
        )
    }

    fn describe_parameters(
        &self,
        request: Request<pb::DescribeParametersRequest>,
    ) -> Reply<'_, pb::DescribeParametersResponse> {
        self.read(request, |request, view| {
            let page = validate::describe(request, view)?;
            let parameters = page.items.iter().map(|known| metadata(known, view)).collect();
            Ok(pb::DescribeParametersResponse { parameters, next_token: page.next_token })
        })
    }

    fn delete_parameter(
        &self,
        request: Request<pb::DeleteParameterRequest>,
    ) -> Reply<'_, pb::DeleteParameterResponse> {
        self.change(
            request,
            |request, view, _| validate::delete(request, view),
            |(), _| Ok(pb::DeleteParameterResponse {}),
        )
    }

    fn delete_parameters(
        &self,
        request: Request<pb::DeleteParametersRequest>,
    ) -> Reply<'_, pb::DeleteParametersResponse> {
        self.decide(
            request,
            |request, view, _| validate::delete_many(request, view),
            |done| {
                Ok(pb::DeleteParametersResponse {
                    deleted_parameters: done.subject.names,
                    invalid_parameters: done.subject.unknown,
                })
            },
        )
    }

    fn add_tags_to_resource(
        &self,
        request: Request<pb::AddTagsToResourceRequest>,
    ) -> Reply<'_, pb::AddTagsToResourceResponse> {
        let validate = |request: &_, view: &State, _: &mut _| validate::tags::add(request, view);
        self.change(request, validate, |(), _| Ok(pb::AddTagsToResourceResponse {}))
    }

    fn remove_tags_from_resource(
        &self,
        request: Request<pb::RemoveTagsFromResourceRequest>,
    ) -> Reply<'_, pb::RemoveTagsFromResourceResponse> {
        let validate = |request: &_, view: &State, _: &mut _| validate::tags::remove(request, view);
        self.change(request, validate, |(), _| Ok(pb::RemoveTagsFromResourceResponse {}))
    }

    fn list_tags_for_resource(
        &self,
        request: Request<pb::ListTagsForResourceRequest>,
    ) -> Reply<'_, pb::ListTagsForResourceResponse> {
        self.read(request, |request, view| {
            Ok(pb::ListTagsForResourceResponse { tag_list: validate::tags::list(request, view)? })
        })
    }
}

// === impl Shared ===

impl Shared {
    /// Encrypts a value for storage in the replicated state.
    pub(crate) fn seal(&self, subject: &str, value: &str) -> Vec<u8> {
        self.authenticator.seal(subject, value, &self.parts.entropy)
    }

    /// Decrypts a value from the replicated state.
    pub(crate) fn unseal(&self, subject: &str, sealed: &[u8]) -> Result<String, ApiError> {
        self.authenticator.unseal(subject, sealed).ok_or_else(|| {
            let text = format!(
                "The value of {subject} cannot be decrypted: this controller has a different sealing key."
            );
            ApiError::new(Exception::Server, text)
        })
    }

    fn parameter(&self, reference: &str, decrypted: bool, view: &State) -> Result<pb::Parameter, ApiError> {
        if let Some(parameter) = public::get(reference, view) {
            return Ok(parameter);
        }
        let (known, version, selector) = validate::select(reference, view)?;
        let mut parameter = self.render(known, version, selector, decrypted, view)?;
        // `a` and `/a` are the same parameter. Clients look for the spelling that they sent.
        if !reference.starts_with("arn:") {
            parameter.name = reference.split(':').next().map(str::to_owned);
        }
        Ok(parameter)
    }

    fn value(
        &self,
        known: &Parameter,
        version: &ParameterVersion,
        decrypted: bool,
    ) -> Result<String, ApiError> {
        if version.kind == ParameterType::SecureString && !decrypted {
            // AWS returns the ciphertext, and an empty value would pass for an empty password. This read is not
            // audited, so it gets only a digest of the ciphertext.
            return Ok(hex::encode(ring::digest::digest(&ring::digest::SHA256, &version.sealed_value)));
        }
        self.unseal(&Parameter::associated_data(&known.name), &version.sealed_value)
    }

    fn render(
        &self,
        known: &Parameter,
        version: &ParameterVersion,
        selector: Option<String>,
        decrypted: bool,
        view: &State,
    ) -> Result<pb::Parameter, ApiError> {
        Ok(pb::Parameter {
            name: Some(known.name.clone()),
            r#type: Some(version.kind.as_str().to_owned()),
            value: Some(self.value(known, version, decrypted)?),
            version: i64::try_from(version.version).ok(),
            selector,
            last_modified_date: Some(version.written_at.to_message()),
            arn: Some(view.scope().parameter(&known.name)),
            data_type: Some(version.data_type.clone()),
        })
    }
}

fn non_empty(text: &str) -> Option<String> {
    Some(text.to_owned()).filter(|text| !text.is_empty())
}

fn history(known: &Parameter, version: &ParameterVersion, value: String) -> pb::ParameterHistory {
    pb::ParameterHistory {
        name: Some(known.name.clone()),
        r#type: Some(version.kind.as_str().to_owned()),
        key_id: non_empty(&version.key_id),
        last_modified_date: Some(version.written_at.to_message()),
        last_modified_user: Some(version.written_by.clone()),
        description: non_empty(&version.description),
        value: Some(value),
        version: i64::try_from(version.version).ok(),
        tier: Some(version.tier.clone()),
        data_type: Some(version.data_type.clone()),
        labels: version.labels.clone(),
        allowed_pattern: non_empty(&version.allowed_pattern),
    }
}

fn metadata(known: &Parameter, view: &State) -> pb::ParameterMetadata {
    let latest = known.latest();
    pb::ParameterMetadata {
        name: Some(known.name.clone()),
        arn: Some(view.scope().parameter(&known.name)),
        r#type: Some(latest.kind.as_str().to_owned()),
        key_id: non_empty(&latest.key_id),
        last_modified_date: Some(latest.written_at.to_message()),
        last_modified_user: Some(latest.written_by.clone()),
        description: non_empty(&latest.description),
        version: i64::try_from(latest.version).ok(),
        tier: Some(latest.tier.clone()),
        data_type: Some(latest.data_type.clone()),
        allowed_pattern: non_empty(&latest.allowed_pattern),
    }
}
