//! The part of S3 that deployment tools need: buckets, and the names and metadata of objects.
//!
//! An object's bytes are in the blob store, as one blob per part, encrypted with a data key that is sealed here. Bucket
//! names are global, as on AWS, so the tables are only in the deployment's own region.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::s3::v1 as pb;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::core::digest::Digest;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;
use crate::iam::policy::Document;

pub(crate) mod apply;
mod check;
pub mod limits;
pub mod plan;
pub mod validate;
pub mod view;

/// All buckets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    #[serde(default)]
    pub(crate) buckets: OrdMap<String, Arc<Bucket>>,
}

/// A bucket and everything in it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Bucket {
    /// The region that it reports. Calls in every region reach it.
    pub region: String,
    /// When it was created.
    pub created_at: Timestamp,
    /// Its resource policy.
    pub policy: Option<Document>,
    /// Its other settings. The region, the policy and the ACL are not set in this message.
    pub settings: Wire<pb::BucketSettings>,
    /// By key.
    pub objects: OrdMap<String, Arc<Object>>,
    /// Multipart uploads in progress, by id.
    pub uploads: OrdMap<String, Arc<Upload>>,
    /// What its objects and uploads count against [`limits::INDEX_BYTES`].
    pub(crate) index_bytes: usize,
}

/// The only version of an object.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Object {
    /// Without quotes.
    pub etag: String,
    /// When it was written.
    pub modified_at: Timestamp,
    /// Its headers, user metadata and tags.
    pub attributes: Wire<pb::Attributes>,
    /// The verified checksum of the whole object, if its writer gave one.
    pub checksum: Option<Wire<pb::Checksum>>,
    /// The data key, sealed for [`seal_of`] the object.
    pub sealed_key: Vec<u8>,
    /// In order. There is at least one.
    pub parts: Vec<Part>,
    /// The multipart upload that created it, so that completing it can be repeated.
    pub upload_id: Option<String>,
}

/// Consecutive bytes of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// Of the plain text.
    pub size: u64,
    /// The ciphertext.
    pub blob: Digest,
    /// Of the ciphertext.
    pub blob_size: u64,
    /// Random. It makes the nonces of this part differ from those of all others with the same data key.
    pub salt: u64,
}

/// A multipart upload in progress.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Upload {
    /// The request that started it.
    pub request: Wire<pb::CreateMultipartUploadRequest>,
    /// When it was started.
    pub created_at: Timestamp,
    /// The data key of the future object.
    pub sealed_key: Vec<u8>,
    /// By part number.
    pub parts: OrdMap<u32, UploadedPart>,
}

/// Bytes that were verified and stored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UploadedPart {
    /// Where they are.
    pub part: Part,
    /// Their MD5, in hexadecimal.
    pub etag: String,
    /// Their checksum, if the writer named an algorithm.
    pub checksum: Option<Wire<pb::Checksum>>,
    /// When they were stored.
    pub stored_at: Timestamp,
}

/// A change of one bucket.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Command {
    /// Its name.
    pub bucket: String,
    /// The change.
    pub action: Action,
}

/// What a [`Command`] does.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Action {
    /// Creates the bucket, which is empty.
    Create(Bucket),
    /// Deletes the bucket with its uploads, if it has no objects.
    Delete,
    /// Changes one setting, so that concurrent changes of others are not lost.
    Configure(Setting),
    /// Creates or replaces an object.
    PutObject(Write),
    /// Deletes objects. Those that do not exist are skipped.
    DeleteObjects {
        /// Their keys.
        keys: Vec<String>,
        /// The entity tag that each must have.
        if_match: Option<String>,
    },
    /// Deletes each of these objects, unless it was written again after the given time.
    ExpireObjects(Vec<(String, Timestamp)>),
    /// Replaces the tags of an object.
    TagObject {
        /// Its key.
        key: String,
        /// The new tags.
        tags: BTreeMap<String, String>,
    },
    /// Starts a multipart upload.
    CreateUpload {
        /// Its id.
        id: String,
        /// It has no parts.
        upload: Upload,
    },
    /// Adds or replaces a part.
    PutPart {
        /// The id of its upload.
        id: String,
        /// Its number.
        number: u32,
        /// Its bytes.
        part: UploadedPart,
    },
    /// Removes the uploads with these ids.
    AbortUploads(Vec<String>),
}

/// One setting of a bucket.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Setting {
    /// The resource policy.
    Policy(Option<Document>),
    /// All tags.
    Tags(BTreeMap<String, String>),
    /// `BucketKeyEnabled`.
    BucketKey(bool),
    /// The public access block.
    PublicAccessBlock(Option<Wire<pb::PublicAccessBlock>>),
    /// `ObjectOwnership`, or empty.
    Ownership(String),
    /// The versioning status.
    Versioning(String),
    /// All lifecycle rules.
    Lifecycle(Vec<Wire<pb::LifecycleRule>>),
}

/// A new object, and what must hold when it is written.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Write {
    /// Its key.
    pub key: String,
    /// If it has an upload id, that upload must still have its parts, and is removed.
    pub object: Object,
    /// The entity tag that the replaced object must have, or `*`.
    pub if_match: Option<String>,
    /// Whether the key must be unused.
    pub if_absent: bool,
    /// The bucket and key of an object that must still have the same parts. Otherwise they may have been deleted.
    pub copy_of: Option<(String, String)>,
}

/// The associated data with which the data key of an object is sealed.
pub fn seal_of(bucket: &str, key: &str) -> String {
    format!("s3://{bucket}/{key}")
}

// === impl Tables ===

impl Tables {
    /// Whether there are no buckets.
    pub fn is_empty(&self) -> bool {
        self.buckets.is_empty()
    }

    /// All buckets, by name.
    pub fn buckets(&self) -> impl Iterator<Item = (&str, &Bucket)> {
        self.buckets.iter().map(|(name, bucket)| (name.as_str(), bucket.as_ref()))
    }

    /// Every blob that an object or an upload needs, with its size. Copies repeat a blob.
    pub fn blobs(&self) -> impl Iterator<Item = (&Digest, u64)> {
        let parts = self.buckets.values().flat_map(|bucket| {
            let uploaded = bucket.uploads.values().flat_map(|upload| upload.parts.values());
            bucket.objects.values().flat_map(|object| &object.parts).chain(uploaded.map(|it| &it.part))
        });
        parts.map(|part| (&part.blob, part.blob_size))
    }

    pub(crate) fn bucket_mut(&mut self, name: &str) -> Option<&mut Bucket> {
        self.buckets.get_mut(name).map(Arc::make_mut)
    }
}

// === impl Object ===

impl Object {
    /// In bytes.
    pub fn size(&self) -> u64 {
        self.parts.iter().map(|part| part.size).sum()
    }

    /// Whether an entity tag of a precondition selects it.
    pub fn matches(&self, etag: &str) -> bool {
        etag == "*" || etag == self.etag
    }
}
