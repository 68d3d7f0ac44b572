//! What each operation of ECR needs of its caller.

use crate::api::authorization::Operations;

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("ecr");
    operations.any_resource(&["GetAuthorizationToken"]);
}
