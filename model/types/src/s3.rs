//! The part of S3 that deployment tools need: buckets, and the names and metadata of objects.
//!
//! An object's bytes are in the blob store, as one blob per part. They are encrypted with a data key, which is itself
//! stored here in encrypted form. Bucket names are global, as on AWS, so these tables belong to the installation, not
//! to a region.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::s3::v1 as pb;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::core::digest::Digest;
use crate::core::name_map::NameMap;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;
use crate::iam::policy::Document;

pub mod check;
pub mod limits;

/// All buckets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    #[serde(default)]
    pub buckets: NameMap<Arc<Bucket>>,
}

/// An S3 bucket, with its objects and multipart uploads.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Bucket {
    /// The region that the bucket reports. The bucket is accessible from every region.
    pub region: String,
    pub created_at: Timestamp,
    /// The bucket policy.
    pub policy: Option<Document>,
    /// The bucket's other settings. The region, the policy and the ACL are not set in this message.
    pub settings: Wire<pb::BucketSettings>,
    /// The objects, by key.
    pub objects: NameMap<Arc<Object>>,
    /// Multipart uploads in progress, by id.
    pub uploads: NameMap<Arc<Upload>>,
    /// The bytes that the bucket's objects and uploads count against [`limits::INDEX_BYTES`].
    pub index_bytes: usize,
}

/// An S3 object. Only its latest version is stored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Object {
    /// The entity tag, without quotes.
    pub etag: String,
    pub modified_at: Timestamp,
    /// The object's headers, user metadata and tags.
    pub attributes: Wire<pb::Attributes>,
    /// The verified checksum of the whole object, if the client sent one.
    pub checksum: Option<Wire<pb::Checksum>>,
    /// The object's data key, encrypted with the result of [`associated_data`] as the AEAD associated data.
    pub sealed_key: Vec<u8>,
    /// The object's parts, in order. There is at least one.
    pub parts: Vec<Part>,
    /// The id of the multipart upload that created the object, so that `CompleteMultipartUpload` can be retried.
    pub upload_id: Option<String>,
}

/// A contiguous range of an object's bytes, stored as one encrypted blob.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The size of the plaintext, in bytes.
    pub size: u64,
    /// The digest of the blob that holds the ciphertext.
    pub blob: Digest,
    /// The size of the ciphertext, in bytes.
    pub blob_size: u64,
    /// A random value that makes this part's nonces differ from those of all other parts with the same data key.
    pub salt: u64,
}

/// A multipart upload in progress.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Upload {
    /// The request that started the upload.
    pub request: Wire<pb::CreateMultipartUploadRequest>,
    pub created_at: Timestamp,
    /// The encrypted data key of the object that the upload will create.
    pub sealed_key: Vec<u8>,
    /// The parts uploaded so far, by part number.
    pub parts: OrdMap<u32, UploadedPart>,
}

/// An uploaded part whose bytes have been verified and stored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UploadedPart {
    /// The blob that holds the bytes.
    pub part: Part,
    /// The MD5 of the part, in hexadecimal.
    pub etag: String,
    /// The checksum of the part, if the client chose an algorithm.
    pub checksum: Option<Wire<pb::Checksum>>,
    pub stored_at: Timestamp,
}

/// A change of one bucket.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Command {
    /// The bucket's name.
    pub bucket: String,
    pub action: Action,
}

/// The change that a [`Command`] makes to its bucket.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Action {
    /// Creates an empty bucket.
    Create(Bucket),
    /// Deletes the bucket with its uploads, if it has no objects.
    Delete,
    /// Changes a single setting, so that concurrent changes to other settings are not lost.
    Configure(Setting),
    /// Creates or replaces an object.
    PutObject(Write),
    /// Deletes objects, and skips keys that do not exist.
    DeleteObjects {
        keys: Vec<String>,
        /// The entity tag that each object must have, if the deletion is conditional.
        if_match: Option<String>,
    },
    /// Deletes each of these objects, unless it was written again after the given time.
    ExpireObjects(Vec<(String, Timestamp)>),
    /// Replaces the tags of an object.
    TagObject {
        key: String,
        /// The new tags.
        tags: BTreeMap<String, String>,
    },
    /// Starts a multipart upload.
    CreateUpload {
        id: String,
        /// The new upload, which has no parts yet.
        upload: Upload,
    },
    /// Adds or replaces a part of a multipart upload.
    PutPart {
        /// The id of the multipart upload.
        id: String,
        number: u32,
        part: UploadedPart,
    },
    /// Removes the uploads with these ids.
    AbortUploads(Vec<String>),
}

/// One setting of a bucket.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Setting {
    /// The bucket policy. `None` deletes it.
    Policy(Option<Document>),
    /// The complete set of tags.
    Tags(BTreeMap<String, String>),
    /// The `BucketKeyEnabled` encryption setting.
    BucketKey(bool),
    /// Default encryption with KMS, which has no effect: the algorithm, the key and `BucketKeyEnabled`.
    Kms(String, String, bool),
    /// The public access block. `None` deletes it.
    PublicAccessBlock(Option<Wire<pb::PublicAccessBlock>>),
    /// The `ObjectOwnership` setting. Empty deletes it.
    Ownership(String),
    /// The versioning status.
    Versioning(String),
    /// All lifecycle rules.
    Lifecycle(Vec<Wire<pb::LifecycleRule>>),
}

/// An object to write, and the preconditions of the write.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Write {
    pub key: String,
    /// The new object. If it has an upload id, that multipart upload must still have the object's parts. The write then
    /// removes the upload.
    pub object: Object,
    /// The entity tag that the replaced object must have, or `*`.
    pub if_match: Option<String>,
    /// Whether the write fails if an object with this key already exists.
    pub if_absent: bool,
    /// For a copy, the bucket and key of the source object. The source must still have the same parts, because
    /// otherwise their blobs may have been deleted.
    pub copy_of: Option<(String, String)>,
}

/// Returns the associated data with which an object's data key is encrypted.
pub fn associated_data(bucket: &str, key: &str) -> String {
    format!("s3://{bucket}/{key}")
}

// === impl Tables ===

impl Tables {
    /// Whether there are no buckets.
    pub fn is_empty(&self) -> bool {
        self.buckets.is_empty()
    }

    /// Returns all buckets, sorted by name.
    pub fn buckets(&self) -> impl Iterator<Item = (&str, &Bucket)> {
        self.buckets.iter().map(|(name, bucket)| (name.as_str(), bucket.as_ref()))
    }

    /// Returns every blob that an object or an upload refers to, with its size. A blob shared by copies appears once
    /// for each copy.
    pub fn blobs(&self) -> impl Iterator<Item = (&Digest, u64)> {
        let parts = self.buckets.values().flat_map(|bucket| {
            let uploaded = bucket.uploads.values().flat_map(|upload| upload.parts.values());
            bucket.objects.values().flat_map(|object| &object.parts).chain(uploaded.map(|it| &it.part))
        });
        parts.map(|part| (&part.blob, part.blob_size))
    }

    pub fn bucket_mut(&mut self, name: &str) -> Option<&mut Bucket> {
        self.buckets.get_mut(name).map(Arc::make_mut)
    }
}

// === impl Object ===

impl Object {
    /// Returns the object's size in bytes.
    pub fn size(&self) -> u64 {
        self.parts.iter().map(|part| part.size).sum()
    }

    /// Whether the entity tag in a precondition matches this object. `*` matches any object.
    pub fn matches(&self, etag: &str) -> bool {
        etag == "*" || etag == self.etag
    }
}
