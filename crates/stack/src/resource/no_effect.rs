//! Types that are accepted without creating anything, because an application runs the same without them. The resource's
//! event says so.
//!
//! The custom resources are those of AWS's reference templates for ECS on EC2.

use super::spec::Source::Id;
use super::spec::{BASE, Spec, reusable_name};

pub(super) const TYPES: &[Spec] = &[
    CAPACITY_RESERVATION,
    DB_SUBNET_GROUP,
    DHCP_OPTIONS,
    DHCP_ASSOCIATION,
    FLOW_LOG,
    KEY_PAIR,
    PLACEMENT_GROUP,
    QUERY_DEFINITION,
    SSM_DOCUMENT,
    WAIT_CONDITION,
    WAIT_HANDLE,
    WARM_POOL,
    GROUP_DESTROYER,
    ENI_TRUNKING,
];

const ABSENT: Spec = Spec { no_effect: "*", ..BASE };

const CAPACITY_RESERVATION: Spec = Spec {
    name: "AWS::EC2::CapacityReservation",
    note: |_| Some("Not created: machine drivers reserve no capacity."),
    attributes: &[("Id", Id)],
    ..ABSENT
};

const DB_SUBNET_GROUP: Spec = Spec {
    name: "AWS::RDS::DBSubnetGroup",
    naming: reusable_name("DBSubnetGroupName", 255),
    note: |_| Some("Not created: Berth runs no RDS databases."),
    ..ABSENT
};

const DHCP_OPTIONS: Spec = Spec {
    name: "AWS::EC2::DHCPOptions",
    check: |r| {
        let has_servers = r.items("DomainNameServers").iter().any(|server| server != "AmazonProvidedDNS");
        has_servers.then(|| "DomainNameServers must be AmazonProvidedDNS.".to_owned())
    },
    note: |_| Some("Not created: tasks use Berth's resolver, without this domain name."),
    attributes: &[("DhcpOptionsId", Id)],
    ..ABSENT
};

const DHCP_ASSOCIATION: Spec = Spec {
    name: "AWS::EC2::VPCDHCPOptionsAssociation",
    note: |_| Some("Not created: all VPCs share one DHCP option set."),
    ..ABSENT
};

const FLOW_LOG: Spec = Spec {
    name: "AWS::EC2::FlowLog",
    note: |_| Some("Not created: Berth records no flow logs, so the destination stays empty."),
    attributes: &[("Id", Id)],
    ..ABSENT
};

const KEY_PAIR: Spec = Spec {
    name: "AWS::EC2::KeyPair",
    naming: reusable_name("KeyName", 255),
    note: |_| Some("Not created: Berth installs no key pairs on machines, and stores no private key."),
    attributes: &[("KeyPairId", Id)],
    ..ABSENT
};

const PLACEMENT_GROUP: Spec = Spec {
    name: "AWS::EC2::PlacementGroup",
    check: |r| {
        let is_spread = r["Strategy"] == "spread" || r["Strategy"] == "partition";
        is_spread
            .then(|| "Berth cannot keep machines on separate hardware. Use availability zones.".to_owned())
    },
    note: |_| Some("Not created: machine drivers decide where machines run."),
    attributes: &[("GroupName", Id)],
    ..ABSENT
};

const QUERY_DEFINITION: Spec = Spec {
    name: "AWS::Logs::QueryDefinition",
    note: |_| Some("Not created: Berth has no saved queries."),
    attributes: &[("QueryDefinitionId", Id)],
    ..ABSENT
};

const SSM_DOCUMENT: Spec = Spec {
    name: "AWS::SSM::Document",
    naming: reusable_name("Name", 128),
    note: |_| Some("Not created: Berth runs no documents on its hosts."),
    ..ABSENT
};

const WAIT_CONDITION: Spec = Spec {
    name: "AWS::CloudFormation::WaitCondition",
    note: |_| Some("Not created: stacks do not wait for signals."),
    ..ABSENT
};

const WAIT_HANDLE: Spec = Spec {
    name: "AWS::CloudFormation::WaitConditionHandle",
    note: |_| Some("Not created: stacks do not wait for signals."),
    ..ABSENT
};

const WARM_POOL: Spec = Spec {
    name: "AWS::AutoScaling::WarmPool",
    note: |_| Some("Not created: machines are launched when they are needed."),
    ..ABSENT
};

const GROUP_DESTROYER: Spec = Spec {
    name: "Custom::AsgDestroyer",
    note: |_| Some("Not created: a stack deletes its Auto Scaling groups by force anyway."),
    ..ABSENT
};

const ENI_TRUNKING: Spec = Spec {
    name: "Custom::CustomEniTrunking",
    note: |_| Some("Not created: network interfaces do not limit a host's tasks."),
    ..ABSENT
};
