//! The descriptors of the API's schema, for tests. The controller itself uses `berth_proto::schema`.

use std::sync::LazyLock;

use berth_proto::DESCRIPTOR_SET;
use prost_reflect::DescriptorPool;

/// The decoded protobuf descriptors of the API. Clones of the pool share its contents.
pub(crate) static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(DESCRIPTOR_SET).expect("the schema was encoded at build time"));
