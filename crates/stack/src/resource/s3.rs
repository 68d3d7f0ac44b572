//! S3 buckets and their policies, through the calls of `berth.s3.v1`.
//!
//! Berth has no object versioning and no KMS, so by default it rejects a template that relies on either. The bootstrap buckets of CDK
//! and SAM are accepted, because their objects are named by their hashes and they specify no KMS key.

use serde_json::{Value, json};

use super::json::{at, find, is_blank, list, text};
use super::spec::Part::{Setting, When};
use super::spec::Source::{Derived, Property};
use super::spec::{BASE, Call, Delete, Edit, Find, Read, Spec, Tagging, has, named_in_lowercase};
use super::step::{Step, or_missing};
use super::{Progress, Properties};
use crate::api::Failure;

pub(super) const TYPES: &[Spec] = &[BUCKET, BUCKET_POLICY];

/// The fields of a lifecycle rule that Berth supports.
const RULE_FIELDS: &str = "AbortIncompleteMultipartUpload ExpirationDate ExpirationInDays ExpiredObjectDeleteMarker Id \
    NoncurrentVersionExpiration NoncurrentVersionExpirationInDays Prefix Status";

/// The fields of a lifecycle rule that select objects, besides the prefix.
const FILTERS: &str = "ObjectSizeGreaterThan ObjectSizeLessThan TagFilters";

/// The fields of a lifecycle rule that move objects to cheaper storage. Berth has one storage class.
const TRANSITIONS: &str = "NoncurrentVersionTransition NoncurrentVersionTransitions Transition Transitions";

const S3: Spec = Spec { service: "s3", ..BASE };

/// Sets a bucket's tags. The S3 API replaces all tags at once.
const PUT_TAGS: Edit = Edit("PutBucketTagging", |r, _| setting(r, json!({"tags": r.tag_map()})));

const BUCKET: Spec = Spec {
    name: "AWS::S3::Bucket",
    naming: named_in_lowercase("BucketName", 63),
    mutable: "AccessControl BucketEncryption LifecycleConfiguration OwnershipControls PublicAccessBlockConfiguration \
        Tags VersioningConfiguration",
    no_effect: "AccelerateConfiguration AnalyticsConfigurations IntelligentTieringConfigurations MetricsConfigurations",
    check,
    note: |properties| {
        let encryption =
            properties.get("BucketEncryption").map(|it| default_encryption(it)["SSEAlgorithm"].clone());
        match (is_versioned(properties), encryption.is_some_and(|it| it != "AES256")) {
            (true, _) => Some(
                "Versioning and KMS are left out. Objects are encrypted with Berth's own key, and a deleted one cannot be restored.",
            ),
            (false, true) => Some("Objects are encrypted with Berth's own key instead of a KMS key."),
            (false, false) => list(&properties.get("LifecycleConfiguration")?["Rules"])
                .iter()
                .any(has_transition)
                .then_some("Transitions have no effect: there is one storage class."),
        }
    },
    find: Find::ByName(Read::At(Call("HeadBucket", |r| json!({"bucketName": r.name()})), "")),
    create: Some(Read::At(
        Call("CreateBucket", |r| json!({"bucketName": r.name(), "tags": r.tag_map()})),
        "",
    )),
    attributes: &[
        ("Arn", Derived(|r, _| json!(format!("arn:{}:s3:::{}", r.context.partition, r.id())))),
        ("DomainName", Derived(|r, _| json!(format!("{}.s3.amazonaws.com", r.id())))),
        (
            "DualStackDomainName",
            Derived(|r, _| json!(format!("{}.s3.dualstack.{}.amazonaws.com", r.id(), r.context.region))),
        ),
        (
            "RegionalDomainName",
            Derived(|r, _| json!(format!("{}.s3.{}.amazonaws.com", r.id(), r.context.region))),
        ),
    ],
    tags: Some(Tagging {
        read: Read::At(
            Call("GetBucketSetting", |r| json!({"bucketName": r.id(), "setting": "tagging"})),
            "tags",
        ),
        put: PUT_TAGS,
        remove: PUT_TAGS,
    }),
    parts: &[
        Setting(
            "PublicAccessBlockConfiguration",
            Call("PutBucketPublicAccessBlock", |r| {
                let all = json!({
                    "blockPublicAcls": true,
                    "blockPublicPolicy": true,
                    "ignorePublicAcls": true,
                    "restrictPublicBuckets": true,
                });
                setting(r, json!({"publicAccessBlock": r.or("PublicAccessBlockConfiguration", all)}))
            }),
        ),
        Setting(
            "OwnershipControls",
            Call("PutBucketOwnershipControls", |r| {
                let ownership = at(&r["OwnershipControls"], "Rules/0/ObjectOwnership").as_str();
                setting(r, json!({"objectOwnership": ownership.unwrap_or("BucketOwnerEnforced")}))
            }),
        ),
        When("LifecycleConfiguration", |r, _| Box::pin(set_lifecycle(r))),
    ],
    delete: Delete::Once(Call("DeleteBucket", |r| json!({"bucketName": r.id()}))),
    ..S3
};

const BUCKET_POLICY: Spec = Spec {
    name: "AWS::S3::BucketPolicy",
    mutable: "PolicyDocument",
    immutable: "Bucket",
    required: "Bucket PolicyDocument",
    id: Property("Bucket"),
    parts: &[Setting(
        "PolicyDocument",
        Call("PutBucketPolicy", |r| setting(r, json!({"policy": r["PolicyDocument"]}))),
    )],
    find: Find::ByName(Read::Select(
        Call("GetBucketSetting", |r| json!({"bucketName": r["Bucket"], "setting": "policy"})),
        |_, settings| if is_blank(&settings["policy"]) { Value::Null } else { settings.clone() },
    )),
    delete: Delete::Once(Call("DeleteBucketPolicy", |r| json!({"bucketName": r.id()}))),
    ..S3
};

fn setting(r: Step<'_>, settings: Value) -> Value {
    json!({"bucketName": r.id(), "settings": settings})
}

fn default_encryption(encryption: &Value) -> &Value {
    at(encryption, "ServerSideEncryptionConfiguration/0/ServerSideEncryptionByDefault")
}

fn is_versioned(properties: &Properties) -> bool {
    properties.get("VersioningConfiguration").is_some_and(|it| it["Status"] == "Enabled")
}

fn check(r: Step<'_>) -> Option<String> {
    let rules = &r["LifecycleConfiguration"]["Rules"];
    let is_bootstrap = r.context.logical_id == "SamCliSourceBucket"
        || (r.context.logical_id == "StagingBucket" && !find(rules, "Id", "CleanupOldVersions").is_null());
    let mut members = list(rules).iter().filter_map(Value::as_object).flatten();
    let hardening = if is_versioned(r.properties) && !is_bootstrap {
        Some(
            "Versioning is not supported: an object that is overwritten or deleted can be restored only from a backup.",
        )
    } else {
        let has_key = !is_blank(&default_encryption(&r["BucketEncryption"])["KMSMasterKeyID"]);
        has_key.then_some("KMS keys are not supported. Every object is encrypted with Berth's own key.")
    };
    if let Some(problem) = hardening.and_then(|problem| super::hardening::rejection(r, problem)) {
        Some(problem)
    } else if !matches!(
        text(&r["AccessControl"]).as_str(),
        "" | "Private" | "BucketOwnerFullControl" | "BucketOwnerRead" | "LogDeliveryWrite"
    ) {
        Some("AccessControl cannot grant access to others. Use a bucket policy.".to_owned())
    } else {
        let unknown = members.find(|(name, value)| {
            !has(RULE_FIELDS, name) && !has(FILTERS, name) && !has(TRANSITIONS, name) && !is_blank(value)
        });
        unknown.map(|(name, _)| format!("{name} is not supported in a lifecycle rule."))
    }
}

fn has_transition(rule: &Value) -> bool {
    TRANSITIONS.split(' ').any(|name| !is_blank(&rule[name]))
}

/// Sets the lifecycle rules, without those that have only transitions.
async fn set_lifecycle(r: Step<'_>) -> Result<Progress, Failure> {
    let deletes = |rule: &Value| {
        RULE_FIELDS.split(' ').any(|name| !has("Id Prefix Status", name) && !is_blank(&rule[name]))
    };
    let rules: Vec<Value> = list(&r["LifecycleConfiguration"]["Rules"])
        .iter()
        .filter(|it| deletes(it) || !has_transition(it))
        .map(rule)
        .collect();
    if rules.is_empty() {
        or_missing(r.call("DeleteBucketLifecycle", json!({"bucketName": r.id()})).await)?;
    } else {
        r.call("PutBucketLifecycle", setting(r, json!({"lifecycleRules": rules}))).await?;
    }
    Ok(Progress::Done)
}

fn rule(given: &Value) -> Value {
    let noncurrent = &given["NoncurrentVersionExpiration"];
    let filter = json!({
        "tags": given["TagFilters"],
        "sizeGreaterThan": given["ObjectSizeGreaterThan"],
        "sizeLessThan": given["ObjectSizeLessThan"],
    });
    let filter = FILTERS.split(' ').any(|name| !given[name].is_null()).then_some(filter);
    json!({
        "filter": filter,
        "expirationDate": given["ExpirationDate"],
        "id": given["Id"],
        "enabled": given["Status"] == "Enabled",
        "prefix": given["Prefix"],
        "expirationDays": given["ExpirationInDays"],
        "abortIncompleteUploadDays": given["AbortIncompleteMultipartUpload"]["DaysAfterInitiation"],
        "noncurrentDays": noncurrent.get("NoncurrentDays").or_else(|| given.get("NoncurrentVersionExpirationInDays")),
        "newerNoncurrentVersions": noncurrent["NewerNoncurrentVersions"],
        "expiredObjectDeleteMarker": given["ExpiredObjectDeleteMarker"],
    })
}
