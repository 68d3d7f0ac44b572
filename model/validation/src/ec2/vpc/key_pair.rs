//! Validates key pair requests. Key pairs are stored only so that stacks can create them. The key is not installed on
//! any machine.

use berth_proto::ec2::v1 as pb;
use berth_state::ec2::view::vpc::Catalog;
use berth_types::core::error::{ApiError, Ec2Error};
use berth_types::ec2::vpc::{KeyPair, Resource};

use super::{add, error, new, remove, required};
use crate::{Admission, MaybeAccepted};

/// The maximum length of a key pair's name. Source: EC2 API, `ImportKeyPair`.
const NAME_LENGTH: usize = 255;
/// The maximum size of an imported public key: enough for a 4,096-bit RSA key and a comment.
const KEY_BYTES: usize = 2_048;

/// Validates `ImportKeyPair`.
pub fn import(
    request: &pb::ImportKeyPairRequest,
    catalog: &Catalog<'_>,
    admission: &mut Admission,
) -> MaybeAccepted<Resource<KeyPair>> {
    let is_text =
        |text: &str, length| text.len() <= length && text.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    let name = required("KeyName", request.key_name())?;
    if !is_text(name, NAME_LENGTH) {
        return Err(ApiError::invalid(format!(
            "KeyName can have at most {NAME_LENGTH} printable ASCII characters."
        )));
    }
    if by_name(name, catalog).is_ok() {
        return Err(error(Ec2Error::KeyPairExists, format!("The key pair '{name}' already exists")));
    }
    let key = str::from_utf8(request.public_key_material()).unwrap_or_default().trim();
    if !is_text(key, KEY_BYTES) || !["ssh-rsa ", "ssh-ed25519 "].iter().any(|kind| key.starts_with(kind)) {
        return Err(ApiError::invalid(
            "PublicKeyMaterial must be an RSA or Ed25519 public key in OpenSSH's format.",
        ));
    }
    let spec = KeyPair { name: name.to_owned(), public_key: key.to_owned() };
    add(new(spec, &request.tag_specifications, catalog, admission)?, "", catalog)
}

/// Validates `DeleteKeyPair`. As on AWS, it succeeds for a name that does not exist.
pub fn delete(
    request: &pb::DeleteKeyPairRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<()> {
    let found = match request.key_pair_id() {
        "" => by_name(required("KeyName", request.key_name())?, catalog).ok(),
        id => Some(catalog.get::<KeyPair>(id)?),
    };
    found.map_or(Ok(((), None)), |pair| remove(vec![pair.id], catalog))
}

/// The key pair with this name.
pub fn by_name(name: &str, catalog: &Catalog<'_>) -> Result<Resource<KeyPair>, ApiError> {
    let found = catalog.all::<KeyPair>().into_iter().find(|pair| pair.spec.name == name);
    found
        .ok_or_else(|| error(Ec2Error::KeyPairNotFound, format!("The key pair '{name:.255}' does not exist")))
}
