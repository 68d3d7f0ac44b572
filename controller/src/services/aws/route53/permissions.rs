//! The IAM permissions that each Route 53 operation requires. Source: Service Authorization Reference, "Amazon Route
//! 53".

use berth_proto::route53::v1 as pb;
use berth_types::route53::{record, short_id};

use crate::api::authorization::{Needs, Operations, Resource, declare};

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("route53");
    operations.any_resource(&["ListHostedZones", "ListHostedZonesByName"]);
    operations.add::<pb::ListHostedZonesByVpcRequest>("ListHostedZonesByVPC", |request, needs| {
        needs.add_key(
            "route53:VPCs",
            [format!("VPCId={},VPCRegion={}", request.vpc_id(), request.vpc_region())],
        );
    });
    declare!(operations, CreateHostedZoneRequest, |request, needs| {
        vpc(request.vpc.as_ref(), needs);
        needs.on(Resource::any());
    });
    declare!(
        operations,
        GetHostedZoneRequest | DeleteHostedZoneRequest | UpdateHostedZoneCommentRequest,
        |request, needs| needs.on(resource("hostedzone", request.id(), needs))
    );
    declare!(operations, ListResourceRecordSetsRequest, |request, needs| {
        needs.on(resource("hostedzone", request.hosted_zone_id(), needs));
    });
    operations.add::<pb::GetDnssecRequest>("GetDNSSEC", |request, needs| {
        needs.on(resource("hostedzone", request.hosted_zone_id(), needs));
    });
    operations.add::<pb::AssociateVpcWithHostedZoneRequest>(
        "AssociateVPCWithHostedZone",
        |request, needs| {
            vpc(request.vpc.as_ref(), needs);
            needs.on(resource("hostedzone", request.hosted_zone_id(), needs));
        },
    );
    operations.add::<pb::DisassociateVpcFromHostedZoneRequest>(
        "DisassociateVPCFromHostedZone",
        |request, needs| {
            vpc(request.vpc.as_ref(), needs);
            needs.on(resource("hostedzone", request.hosted_zone_id(), needs));
        },
    );
    declare!(operations, ChangeResourceRecordSetsRequest, |request, needs| {
        let changes = || request.change_batch.iter().flat_map(|batch| &batch.changes);
        let sets = || changes().filter_map(|change| change.resource_record_set.as_ref());
        let names = sets().map(|set| record::normalize(set.name()).replace('*', "\\052"));
        needs.keys("route53:ChangeResourceRecordSetsActions", changes().map(pb::Change::action));
        needs.keys("route53:ChangeResourceRecordSetsNormalizedRecordNames", names);
        needs.keys("route53:ChangeResourceRecordSetsRecordTypes", sets().map(pb::ResourceRecordSet::r#type));
        needs.on(resource("hostedzone", request.hosted_zone_id(), needs));
    });
    declare!(operations, GetChangeRequest, |request, needs| needs.on(resource(
        "change",
        request.id(),
        needs
    )));
    declare!(operations, ChangeTagsForResourceRequest | ListTagsForResourceRequest, |request, needs| {
        needs.on(resource("hostedzone", request.resource_id(), needs));
    });
    declare!(operations, ListTagsForResourcesRequest, |request, needs| {
        let prefix = resource("hostedzone", "", needs).arn;
        needs.on_each(&request.resource_ids, |id| Resource::new(format!("{prefix}{}", short_id(id))));
    });
}

fn resource(kind: &str, id: &str, needs: &Needs<'_>) -> Resource {
    Resource::new(format!("arn:{}:route53:::{kind}/{}", needs.view.scope().partition, short_id(id)))
}

fn vpc(vpc: Option<&pb::Vpc>, needs: &mut Needs<'_>) {
    needs.keys(
        "route53:VPCs",
        vpc.map(|vpc| format!("VPCId={},VPCRegion={}", vpc.vpc_id(), vpc.vpc_region())),
    );
}
