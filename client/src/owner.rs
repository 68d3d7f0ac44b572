//! The tag that assigns a secret, security group or load balancer to an ECS cluster.
//!
//! An access key that is limited to a cluster may create and change only resources that have this tag.

use berth_proto::convention::CLUSTER_TAG as KEY;
use berth_proto::ec2::v1 as ec2;
use berth_proto::secretsmanager::v1 as secretsmanager;

use crate::context::Session;

/// The tag of a revision, secret or repository that the controllers may trim once nothing needs it.
pub const GENERATED: &str = "berth:generated";

pub fn secret(session: &Session) -> Vec<secretsmanager::Tag> {
    vec![secretsmanager::Tag { key: Some(KEY.to_owned()), value: cluster(session) }]
}

/// Returns the cluster in a secret's tag, unless the tag or the name gives the secret to the session's cluster.
pub fn other_of_secret<'a>(
    session: &Session,
    name: &str,
    tags: &'a [secretsmanager::Tag],
) -> Option<&'a str> {
    let (own, tagged) = (cluster(session)?, tags.iter().find(|tag| tag.key() == KEY)?.value());
    (tagged != own && !name.starts_with(&format!("{own}/"))).then_some(tagged)
}

pub fn security_group(session: &Session) -> Vec<ec2::TagSpecification> {
    let tags = vec![ec2::GivenTag { key: Some(KEY.to_owned()), value: cluster(session) }];
    vec![ec2::TagSpecification { resource_type: Some("security-group".to_owned()), tags }]
}

/// Returns the name of the session's cluster, even if the session identifies the cluster by its ARN.
fn cluster(session: &Session) -> Option<String> {
    session.cluster.rsplit('/').next().map(str::to_owned)
}
