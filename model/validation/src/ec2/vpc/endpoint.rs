//! Validates VPC endpoint requests. Endpoints have no effect on traffic, so a policy that restricts anything is
//! rejected.

use std::collections::BTreeSet;

use berth_proto::ec2::v1 as pb;
use berth_state::ec2::view::vpc::{Catalog, default_vpc_id};
use berth_state::state::State;
use berth_types::core::arn::fnv128;
use berth_types::core::error::{ApiError, Ec2Error};
use berth_types::ec2::limits::{ENDPOINT_POLICY_BYTES, IDS_PER_ENDPOINT, IDS_PER_REQUEST};
use berth_types::ec2::vpc::{Endpoint, Resource, RouteTable, Subnet, Vpc};
use serde_json::Value;

use super::{add, check_same_vpc, command, error, find_by_client_token, limit, new, one_of, put, required};
use crate::ec2::permission::find_group;
use crate::{Admission, MaybeAccepted};

/// The services that have gateway endpoints, and therefore prefix lists.
pub const GATEWAY_SERVICES: [&str; 2] = ["dynamodb", "s3"];
/// The default endpoint policy, which allows everything.
pub const FULL_ACCESS: &str = r#"{"Version":"2008-10-17","Statement":[{"Effect":"Allow","Principal":"*","Action":"*","Resource":"*"}]}"#;

/// Returns the full endpoint service name in this region, such as `com.amazonaws.us-east-1.s3`.
pub fn service_name(service: &str, view: &State) -> String {
    format!("com.amazonaws.{}.{service}", view.scope().region)
}

/// Extracts the service, such as `ecr.api`, from a full name such as `com.amazonaws.us-east-1.ecr.api`.
pub fn service<'a>(name: &'a str, view: &State) -> Result<&'a str, ApiError> {
    let is_plain = |text: &&str| {
        (1..=64).contains(&text.len())
            && text.bytes().all(|it| it.is_ascii_alphanumeric() || b".-".contains(&it))
    };
    name.strip_prefix(&service_name("", view)).filter(is_plain).ok_or_else(|| {
        error(Ec2Error::InvalidServiceName, format!("The Vpc Endpoint Service '{name:.128}' does not exist"))
    })
}

/// Returns the id of the prefix list for an endpoint service name.
pub fn prefix_list_id(service_name: &str) -> String {
    format!("pl-{:08x}", fnv128(service_name.as_bytes()) & 0xffff_ffff)
}

/// Validates `CreateVpcEndpoint`.
pub fn create(
    request: &pb::CreateVpcEndpointRequest,
    catalog: &Catalog<'_>,
    admission: &mut Admission,
) -> MaybeAccepted<Resource<Endpoint>> {
    let vpc_id = catalog.get::<Vpc>(required("VpcId", request.vpc_id())?)?.id;
    let name = required("ServiceName", request.service_name())?;
    let is_gateway =
        one_of("VpcEndpointType", request.vpc_endpoint_type(), &["Gateway", "Interface"])? == "Gateway";
    if !GATEWAY_SERVICES.contains(&service(name, catalog.view)?) && is_gateway {
        return Err(ApiError::invalid(format!("{name} has no gateway endpoints. Use the type Interface.")));
    }
    let is_same = |it: &Endpoint| it.vpc_id == vpc_id && it.service_name == name;
    if let Some(endpoint) = find_by_client_token(request.client_token(), catalog, is_same)? {
        return Ok((endpoint, None));
    }
    let mut spec = Endpoint {
        vpc_id,
        service_name: name.to_owned(),
        is_gateway,
        policy: None,
        tables: BTreeSet::new(),
        subnets: BTreeSet::new(),
        groups: BTreeSet::new(),
        private_dns: !is_gateway,
        dns_record_type: if is_gateway { "service-defined" } else { "ipv4" }.to_owned(),
        inbound_resolver_only: None,
        ip_address_type: None,
        created_at: admission.now,
    };
    let settings = pb::ModifyVpcEndpointRequest {
        policy_document: request.policy_document.clone(),
        add_route_table_ids: request.route_table_ids.clone(),
        add_subnet_ids: request.subnet_ids.clone(),
        add_security_group_ids: request.security_group_ids.clone(),
        private_dns_enabled: request.private_dns_enabled,
        dns_options: request.dns_options.clone(),
        ip_address_type: request.ip_address_type.clone(),
        ..Default::default()
    };
    change(&mut spec, &settings, catalog)?;
    add(new(spec, &request.tag_specifications, catalog, admission)?, request.client_token(), catalog)
}

/// Validates `ModifyVpcEndpoint`.
pub fn modify(
    request: &pb::ModifyVpcEndpointRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<()> {
    let mut endpoint = catalog.get::<Endpoint>(required("VpcEndpointId", request.vpc_endpoint_id())?)?;
    change(&mut endpoint.spec, request, catalog)?;
    put((), endpoint, catalog)
}

/// Validates `DeleteVpcEndpoints`, and returns the requested ids that do not exist.
pub fn delete(
    request: &pb::DeleteVpcEndpointsRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<Vec<String>> {
    if request.vpc_endpoint_ids.len() > IDS_PER_REQUEST {
        return Err(limit("endpoints in a request", IDS_PER_REQUEST));
    }
    let ids = BTreeSet::from_iter(&request.vpc_endpoint_ids).into_iter().cloned();
    let (found, missing): (Vec<String>, _) =
        ids.partition(|id| catalog.view.vpcs().get::<Endpoint>(id).is_some());
    Ok((missing, (!found.is_empty()).then(|| command(Vec::new(), found, catalog))))
}

fn change(
    spec: &mut Endpoint,
    request: &pb::ModifyVpcEndpointRequest,
    catalog: &Catalog<'_>,
) -> Result<(), ApiError> {
    if !request.ip_address_type().is_empty() {
        let kind = one_of("IpAddressType", request.ip_address_type(), &["ipv4", "dualstack", "ipv6"])?;
        spec.ip_address_type = (kind != "ipv4").then(|| kind.to_owned());
    }
    spec.tables.retain(|id| !request.remove_route_table_ids.contains(id));
    spec.subnets.retain(|id| !request.remove_subnet_ids.contains(id));
    spec.groups.retain(|id| !request.remove_security_group_ids.contains(id));
    spec.tables.extend(request.add_route_table_ids.iter().cloned());
    spec.subnets.extend(request.add_subnet_ids.iter().cloned());
    spec.groups.extend(request.add_security_group_ids.iter().cloned());
    let (tables, interfaces) = (spec.tables.len(), spec.subnets.len() + spec.groups.len());
    if tables + interfaces > IDS_PER_ENDPOINT {
        return Err(limit("route tables, subnets and security groups of an endpoint", IDS_PER_ENDPOINT));
    }
    if (spec.is_gateway && interfaces > 0) || (!spec.is_gateway && tables > 0) {
        let text =
            "Gateway endpoints have route tables, and interface endpoints have subnets and security groups.";
        return Err(ApiError::invalid(text));
    }
    let check = |id: &str, vpc_id: &str| check_same_vpc((id, vpc_id), (&spec.vpc_id, &spec.vpc_id));
    for id in BTreeSet::from_iter(&request.add_route_table_ids) {
        check(id, &catalog.get::<RouteTable>(id)?.spec.vpc_id)?;
    }
    for id in BTreeSet::from_iter(&request.add_subnet_ids) {
        check(id, &catalog.get::<Subnet>(id)?.spec.vpc_id)?;
    }
    for id in BTreeSet::from_iter(&request.add_security_group_ids) {
        let vpc_id = find_group(Some(id), None, catalog.view)?.vpc_id.clone();
        check(id, &vpc_id.unwrap_or_else(|| default_vpc_id(catalog.view)))?;
    }
    if request.reset_policy() {
        spec.policy = None;
    } else if !request.policy_document().is_empty() {
        spec.policy = Some(checked_policy(request.policy_document())?.to_owned());
    }
    spec.private_dns = request.private_dns_enabled.unwrap_or(spec.private_dns);
    if let Some(options) = &request.dns_options {
        if let Some(given) = &options.dns_record_ip_type {
            one_of("DnsRecordIpType", given, &["ipv4", "service-defined"])?
                .clone_into(&mut spec.dns_record_type);
        }
        spec.inbound_resolver_only =
            options.private_dns_only_for_inbound_resolver_endpoint.or(spec.inbound_resolver_only);
    }
    Ok(())
}

fn checked_policy(text: &str) -> Result<&str, ApiError> {
    let list = |value: &'_ Value| value.as_array().cloned().unwrap_or_else(|| vec![value.clone()]);
    let is_any = |value: &Value| list(value.get("AWS").unwrap_or(value)).iter().any(|it| it == "*");
    let allows_all = |statement: &Value| {
        ["Principal", "Action", "Resource"].iter().all(|key| is_any(&statement[key]))
            && statement["Condition"].is_null()
    };
    let document = (text.len() <= ENDPOINT_POLICY_BYTES).then(|| serde_json::from_str::<Value>(text).ok());
    let statements = list(&document.flatten().unwrap_or_default()["Statement"]);
    if statements.iter().all(|statement| statement["Effect"] == "Allow") && statements.iter().any(allows_all)
    {
        return Ok(text);
    }
    Err(ApiError::invalid(
        "Berth does not enforce endpoint policies, so a PolicyDocument must allow every principal, action and resource.",
    ))
}
