//! The operations of ingress and of reboots.

use berth_proto::admin::v1 as admin;
use berth_proto::admin::v1::ingress_client::IngressClient;
use berth_proto::admin::v1::reboots_client::RebootsClient;

use super::{MAX_RESPONSE_BYTES, Operation, ResponseFuture, RetrySafety, SignedChannel, safe};
use crate::json::HasDescriptor;

operations! { admin, IngressClient:
    DescribeIngressRequest => IngressStatus by describe_ingress, safe;
    UpdateIngressRequest => IngressStatus by update_ingress, safe;
}

operations! { admin, RebootsClient:
    DescribeRebootsRequest => RebootStatus by describe_reboots, safe;
    RebootHostsRequest => RebootStatus by reboot_hosts, safe;
    CancelRebootsRequest => RebootStatus by cancel_reboots, safe;
    UpdateRebootWindowRequest => RebootStatus by update_reboot_window, safe;
}

described! { "berth.admin.v1", admin:
    DescribeIngressRequest, UpdateIngressRequest, IngressStatus, DescribeRebootsRequest, RebootHostsRequest,
    CancelRebootsRequest, UpdateRebootWindowRequest, RebootStatus,
}
