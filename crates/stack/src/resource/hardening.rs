//! KMS keys, encryption and versioning, which an installation either rejects or accepts without effect.

use serde_json::Value;

use super::Properties;
use super::json::{at, is_blank};
use super::spec::Source::{Derived, Id};
use super::spec::{BASE, Spec, reusable_name};
use super::step::Step;

pub(super) const TYPES: &[Spec] = &[KEY, ALIAS];

/// The properties that the API stores without effect.
const PROPERTIES: [&str; 10] = [
    "Configuration/ExecuteCommandConfiguration/KmsKeyId",
    "Configuration/ExecuteCommandConfiguration/LogConfiguration/CloudWatchEncryptionEnabled",
    "Configuration/ManagedStorageConfiguration/FargateEphemeralStorageKmsKeyId",
    "Configuration/ManagedStorageConfiguration/KmsKeyId",
    "EncryptionConfiguration/EncryptionType",
    "KmsKeyArn",
    "KmsMasterKeyId",
    "ServiceConnectConfiguration/Services/0/Tls/KmsKey",
    "VolumeConfigurations/0/ManagedEBSVolume/Encrypted",
    "VolumeConfigurations/0/ManagedEBSVolume/KmsKeyId",
];

const KEY: Spec = Spec {
    name: "AWS::KMS::Key",
    no_effect: "*",
    check: |r| rejection(r, "KMS keys are not supported."),
    note: |_| Some("Not created: Berth encrypts nothing with KMS keys."),
    attributes: &[("Arn", Derived(|r, _| r.arn_of("kms", &format!("key/{}", r.id())))), ("KeyId", Id)],
    ..BASE
};

const ALIAS: Spec =
    Spec { name: "AWS::KMS::Alias", naming: reusable_name("AliasName", 256), attributes: &[], ..KEY };

/// Returns the problem with a resource's hardening, unless the installation ignores hardening.
pub(super) fn rejection(r: Step<'_>, problem: &str) -> Option<String> {
    let cure = "After `berth stack hardening ignore`, it is accepted without effect.";
    (!r.context.api.ignores_hardening()).then(|| format!("{problem} {cure}"))
}

/// Returns the problem with a KMS key in a property that has no effect, unless the installation ignores hardening.
pub(super) fn key_rejection(r: Step<'_>, property: &str) -> Option<String> {
    rejection(r, &format!("The property {property} is not supported.")).filter(|_| !is_blank(&r[property]))
}

/// Returns the names of a resource's properties that ask for encryption with KMS.
pub(super) fn requested(properties: &Properties) -> Vec<&'static str> {
    let all = Value::Object(properties.clone());
    let is_set = |value: &Value| !is_blank(value) && *value != false && value != "false" && value != "AES256";
    PROPERTIES
        .into_iter()
        .filter(|path| is_set(at(&all, path)))
        .filter_map(|path| path.rsplit('/').next())
        .collect()
}
