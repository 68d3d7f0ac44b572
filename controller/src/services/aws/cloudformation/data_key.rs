//! The key that encrypts a stack's template, parameters, properties and attributes, any of which may contain a
//! password.
//!
//! Only this key is encrypted with the installation's key, so a key rotation re-encrypts just one value for each stack.

use std::sync::Arc;

use berth_process::entropy::Entropy;
use berth_stack::blueprint::{Blueprint, Inputs, Scope};
use berth_stack::resource;
use berth_stack::template::Template;
use berth_state::state::State;
use berth_types::cloudformation::{Definition, PhysicalResource, Resource, Sealed, Stack};
use berth_types::core::error::{ApiError, Exception};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::api::auth::SealingKey;
use crate::api::handlers::Shared;

/// Each stack has its own key, so its encrypted values need no associated data.
const SUBJECT: &str = "";

/// The encryption key of one stack.
#[derive(Clone)]
pub(super) struct DataKey {
    key: Arc<SealingKey>,
    entropy: Entropy,
}

/// The pseudo parameters of a stack.
pub(super) fn scope(name: &str, id: &str, view: &State) -> Scope {
    let scope = view.scope();
    Scope {
        partition: scope.partition.clone(),
        region: scope.region.clone(),
        account: scope.account.clone(),
        stack_name: name.to_owned(),
        stack_id: id.to_owned(),
    }
}

/// Runs `work` off the threads that serve requests, because evaluating a template can take a large part of a second.
pub(super) async fn compute<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    // Catch a panic, so that it fails only one request or one stack.
    let result = berth_process::compute::run_for_request(|| {
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(work))
    })
    .await;
    result.map_err(|_| ApiError::new(Exception::Server, "The template could not be evaluated."))
}

fn unreadable() -> ApiError {
    ApiError::client("The stack cannot be decrypted: this controller has a different sealing key.")
}

// === impl DataKey ===

impl DataKey {
    /// Generates an encryption key for a new stack. Returns the key and its encrypted form.
    pub(super) fn generate(name: &str, shared: &Shared) -> (Self, Vec<u8>) {
        let entropy = shared.parts.entropy.clone();
        let digits = format!("{:032x}{:032x}", entropy.u128(), entropy.u128());
        let key = Arc::new(SealingKey::from_hex(&digits).expect("the key has 64 hexadecimal digits"));
        let sealed = shared.authenticator.seal(&Stack::associated_data(name), &digits, &entropy);
        (Self { key, entropy }, sealed)
    }

    pub(super) fn of(stack: &Stack, shared: &Shared) -> Result<Self, ApiError> {
        let digits = shared.authenticator.unseal(&Stack::associated_data(&stack.name), &stack.sealed_key);
        let key = digits.and_then(|digits| SealingKey::from_hex(&digits).ok()).ok_or_else(unreadable)?;
        Ok(Self { key: Arc::new(key), entropy: shared.parts.entropy.clone() })
    }

    pub(super) fn seal_text(&self, text: &str) -> Sealed {
        self.key.seal(SUBJECT, text, &self.entropy).into()
    }

    pub(super) fn open_text(&self, sealed: &Sealed) -> Result<String, ApiError> {
        self.key.unseal(SUBJECT, sealed).ok_or_else(unreadable)
    }

    pub(super) fn seal(&self, value: &impl Serialize) -> Sealed {
        self.seal_text(&serde_json::to_string(value).expect("maps with string keys always serialise to JSON"))
    }

    pub(super) fn open<T: DeserializeOwned>(&self, sealed: &Sealed) -> Result<T, ApiError> {
        serde_json::from_str(&self.open_text(sealed)?).map_err(|_| unreadable())
    }

    pub(super) fn open_physical(
        &self,
        physical_resource: &PhysicalResource,
    ) -> Result<resource::PhysicalResource, ApiError> {
        Ok(resource::PhysicalResource {
            id: physical_resource.id.clone(),
            attributes: self.open(&physical_resource.attributes)?,
        })
    }

    /// Returns a resource's attribute `name`, or its `Ref` value if `name` is `None`. The result is `None` if there is
    /// no such attribute.
    pub(super) fn attribute(
        &self,
        physical_resource: &PhysicalResource,
        name: Option<&str>,
    ) -> Result<Option<Value>, String> {
        let mut opened = self.open_physical(physical_resource).map_err(|error| error.to_string())?;
        let value = opened.attributes.remove(name.unwrap_or("Ref"));
        Ok(value.or_else(|| name.is_none().then(|| opened.id.into())))
    }

    /// Returns the result of `Ref` or `Fn::GetAtt`. A property stands in for an attribute that the type lacks.
    pub(super) fn reference(&self, resource: &Resource, name: Option<&str>) -> Result<Option<Value>, String> {
        let Some(physical) = &resource.physical else { return Ok(None) };
        let property = || self.open::<resource::Properties>(&resource.properties).ok()?.remove(name?);
        Ok(self.attribute(physical, name)?.or_else(property))
    }

    /// Decrypts a stored stack definition, and returns its evaluated template (a `Blueprint`).
    pub(super) async fn blueprint(
        &self,
        definition: &Definition,
        scope: Scope,
    ) -> Result<Blueprint, ApiError> {
        let (text, inputs) =
            (self.open_text(&definition.template)?, self.open::<Inputs>(&definition.inputs)?);
        let build =
            move || Template::parse(&text).map(|template| Blueprint::new(Arc::new(template), inputs, scope));
        compute(build).await?.map_err(ApiError::client)
    }
}
