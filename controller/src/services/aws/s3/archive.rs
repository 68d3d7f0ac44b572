//! Stores and reads the archives of secrets, which are encrypted and split into parts as objects are.

use berth_proto::s3::v1::Content;
use berth_proto::volume::v1::PutArchivePartRequest;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::s3::Part;
use berth_types::secretsmanager::Secret;
use berth_validation::archive as validate;

use super::cipher::DataKey;
use super::content::{Incoming, Source};
use crate::api::error::Error;
use crate::api::handlers::Shared;
use crate::store::blobs::ByteStream;

// === impl Shared ===

impl Shared {
    /// Stores a part durably. Returns it, and the version of the secret that encrypts it.
    pub(crate) async fn store_archive_part(
        &self,
        request: &PutArchivePartRequest,
        view: &State,
    ) -> Result<(Part, String), Error> {
        let (secret, version) = validate::key(&request.secret_id, view)?;
        validate::check_part(request, secret)?;
        let value = self.unseal(&Secret::associated_data(&secret.name), &version.sealed_value)?;
        let key = DataKey::parse(value)
            .ok_or_else(|| ApiError::invalid("The secret's value must be 32 bytes in Base64."))?;
        let mut content = Content { body: request.data.clone(), ..Content::default() };
        let incoming = Incoming::of(None, Some(&mut content));
        Ok((self.store_part(incoming, &content, &key).await?.part, version.id.clone()))
    }

    /// Streams a complete archive from `offset`. The caller must have authorised the read.
    pub(crate) async fn open_archive(
        &self,
        secret_id: &str,
        offset: u64,
        view: &State,
    ) -> Result<ByteStream, Error> {
        let (secret, version) = validate::key(secret_id, view)?;
        let archive =
            secret.archive.as_ref().filter(|it| it.stored_bytes() == it.size_bytes && offset < it.size_bytes);
        let archive = archive.ok_or_else(|| ApiError::invalid("The archive is incomplete."))?;
        let subject = Secret::associated_data(&secret.name);
        let source = Source { subject, sealed_key: &version.sealed_value, parts: &archive.parts };
        self.open_object(source, offset..archive.size_bytes).await
    }
}
