//! Reads the Cloud Map services and namespaces of service discovery and Service Connect.

use serde_json::json;

use super::draft::{DISCOVERY, attribute, logical_id};
use super::properties::{convert, omit, take};
use super::{Aws, Draft, text};
use crate::failure::Failure;
use crate::names::short;

/// The members of a service that are not settings.
const STATUS: &str = "Arn CreateDate CreatedByAccount CreatorRequestId Id InstanceCount ResourceOwner Type";

pub(super) async fn read(aws: &Aws, draft: &mut Draft) -> Result<(), Failure> {
    let arns = draft.values("RegistryArn");
    let requests = arns.iter().map(|arn| json!({"Id": short(arn)}));
    for (arn, found) in arns.iter().zip(aws.each("servicediscovery get-service", requests).await?) {
        let Some(name) = found["Service"]["Name"].as_str() else { continue };
        let subject = &format!("Cloud Map service {name}");
        let mut own =
            convert(draft, subject, &found["Service"], ("discovery.v1.CreateServiceRequest", STATUS));
        omit(draft, subject, &mut own, "HealthCheckConfig");
        let namespace = take(&mut own["DnsConfig"], "NamespaceId");
        if own["NamespaceId"].is_null() {
            own["NamespaceId"] = namespace;
        }
        if own["DnsConfig"]["DnsRecords"][0].is_null() {
            take(&mut own, "DnsConfig");
            own["Type"] = "HTTP".into();
        }
        let id = logical_id("Name", &format!("{name} {}", text(&own["NamespaceId"])));
        draft.add(DISCOVERY, &id, "ServiceDiscovery::Service", own);
        draft.replace("RegistryArn", arn, &attribute(&id, "Arn"));
    }
    let wanted = draft.values("Namespace NamespaceId");
    let all =
        aws.list("servicediscovery list-namespaces", wanted.first().map(|_| json!({})), "Namespaces").await?;
    for given in wanted {
        let Some(found) = all.iter().find(|one| ["Id", "Arn", "Name"].iter().any(|key| one[key] == given))
        else {
            continue;
        };
        let (id, mut own) = (
            logical_id("Namespace", text(&found["Name"])),
            json!({"Name": found["Name"], "Description": found["Description"]}),
        );
        let kind = match text(&found["Type"]) {
            "DNS_PRIVATE" => "PrivateDnsNamespace",
            "DNS_PUBLIC" => "PublicDnsNamespace",
            _ => "HttpNamespace",
        };
        if kind == "PrivateDnsNamespace" {
            own["Vpc"] = super::network::MAIN_VPC.into();
        }
        draft.add(DISCOVERY, &id, &format!("ServiceDiscovery::{kind}"), own);
        draft.replace("Namespace", &given, &attribute(&id, "Arn"));
        draft.replace("NamespaceId", &given, &attribute(&id, "Id"));
        draft.note(
            &format!("namespace {}", text(&found["Name"])),
            "has only the names of the imported services",
        );
    }
    for missing in draft.values("Namespace NamespaceId RegistryArn") {
        draft.note(&missing, "was not found in Cloud Map; remove it from its service's template");
    }
    Ok(())
}
