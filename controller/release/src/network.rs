//! Manages the security group of a Compose network. Tasks on the network can reach each other. They can also reach
//! outside addresses, unless the network is internal. Manually added rules are preserved.

use berth_proto::admin::v1 as admin;
use berth_proto::agent::v1::SecurityGroupRule as Rule;
use berth_proto::ec2::v1 as ec2;

use berth_client::Failure;
use berth_client::Session;
use berth_client::deploy::Kind;
use berth_client::deploy::deployed;
use berth_client::owner;
use berth_proto::admin::v1::ProjectNetwork as Network;

pub(crate) fn compare(network: &Network, group: Option<&admin::SecurityGroup>) -> Kind {
    let Some(group) = group else { return Kind::New };
    if correction(network, group).is_some() { Kind::Changed } else { Kind::Unchanged }
}

pub(crate) async fn put(session: &Session, network: &Network) -> Result<(), Failure> {
    let group = match find(session, network).await? {
        Some(group) => group,
        None => {
            let request = ec2::CreateSecurityGroupRequest {
                group_name: Some(network.group.clone()),
                description: Some("Compose network".to_owned()),
                vpc_id: None,
                tag_specifications: owner::security_group(session),
            };
            session.client.call(request).await?;
            find(session, network).await?.unwrap_or_default()
        }
    };
    if let Some(request) = correction(network, &group) {
        session.client.call(request).await?;
    }
    Ok(())
}

pub(crate) async fn find(
    session: &Session,
    network: &Network,
) -> Result<Option<admin::SecurityGroup>, Failure> {
    let request = admin::DescribeSecurityGroupsRequest { groups: vec![network.group.clone()] };
    Ok(deployed::find(session, request).await?.and_then(|mut found| found.security_groups.pop()))
}

fn correction(network: &Network, group: &admin::SecurityGroup) -> Option<admin::ChangeSecurityGroupRequest> {
    let any = Rule { protocol: "-1".to_owned(), ..Rule::default() };
    let members = Rule { group_id: group.group_id.clone(), ..any.clone() };
    let anywhere = Rule { cidr: "0.0.0.0/0".to_owned(), ..any };
    let has = |rules: &[Rule], rule: &Rule| {
        rules.iter().any(|one| Rule { description: String::new(), ..one.clone() } == *rule)
    };
    let mut request = admin::ChangeSecurityGroupRequest::default();
    request.authorize_ingress.extend((!has(&group.ingress, &members)).then(|| members.clone()));
    request.authorize_egress.extend((!has(&group.egress, &members)).then_some(members));
    match (network.external, network.internal, has(&group.egress, &anywhere)) {
        (false, true, true) => request.revoke_egress.push(anywhere),
        (false, false, false) => request.authorize_egress.push(anywhere),
        _ => {}
    }
    (request != admin::ChangeSecurityGroupRequest::default())
        .then(|| admin::ChangeSecurityGroupRequest { group: group.group_id.clone(), ..request })
}
