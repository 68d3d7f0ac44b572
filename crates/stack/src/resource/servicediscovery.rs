//! Cloud Map: namespaces, services and instances. Each is created with the stack step's idempotency token as its
//! `CreatorRequestId`.

use serde_json::{Value, json};

use super::json::{at, find, list, text};
use super::spec::Part::{Items, Setting, Update};
use super::spec::Source::{Id, Path};
use super::spec::{BASE, Call, Delete, Edit, Find, Read, Set, Spec, reusable_name};
use super::step::Step;
use super::tag;
use crate::api::Failure;

pub(super) const TYPES: &[Spec] = &[HTTP_NAMESPACE, INSTANCE, PRIVATE_NAMESPACE, PUBLIC_NAMESPACE, SERVICE];

const CLOUD_MAP: Spec = Spec { service: "servicediscovery", tags: Some(tag::BY_ARN), ..BASE };

const HTTP_NAMESPACE: Spec = Spec {
    name: "AWS::ServiceDiscovery::HttpNamespace",
    naming: reusable_name("Name", 253),
    mutable: "Description Tags",
    required: "Name",
    find: Find::ByToken(Read::With(|r| Box::pin(find_namespace(r)))),
    create: Some(Read::With(|r| Box::pin(create_namespace(r)))),
    validated_call: Some(Call("CreateHttpNamespace", creation)),
    id: Path("Id"),
    attributes: &[("Arn", Path("Arn")), ("Id", Id)],
    parts: &[Update("*", Call("UpdateHttpNamespace", namespace_change))],
    delete: Delete::Once(Call("DeleteNamespace", |r| json!({"Id": r.id()}))),
    ..CLOUD_MAP
};

const PUBLIC_NAMESPACE: Spec = Spec {
    name: "AWS::ServiceDiscovery::PublicDnsNamespace",
    mutable: "Description Properties Tags",
    validated_call: Some(Call("CreatePublicDnsNamespace", creation)),
    attributes: &[
        ("Arn", Path("Arn")),
        ("HostedZoneId", Path("Properties/DnsProperties/HostedZoneId")),
        ("Id", Id),
    ],
    parts: &[Update("*", Call("UpdatePublicDnsNamespace", namespace_change))],
    ..HTTP_NAMESPACE
};

const PRIVATE_NAMESPACE: Spec = Spec {
    name: "AWS::ServiceDiscovery::PrivateDnsNamespace",
    immutable: "Vpc",
    validated_call: Some(Call("CreatePrivateDnsNamespace", creation)),
    parts: &[Update("*", Call("UpdatePrivateDnsNamespace", namespace_change))],
    ..PUBLIC_NAMESPACE
};

const SERVICE: Spec = Spec {
    name: "AWS::ServiceDiscovery::Service",
    naming: reusable_name("Name", 63),
    mutable: "Description DnsConfig HealthCheckConfig ServiceAttributes Tags",
    immutable: "HealthCheckCustomConfig NamespaceId Type",
    find: Find::ByToken(Read::With(|r| Box::pin(find_service(r)))),
    create: Some(Read::At(Call("CreateService", creation), "Service")),
    id: Path("Id"),
    attributes: &[("Arn", Path("Arn")), ("Id", Id), ("Name", Path("Name"))],
    parts: &[
        Update(
            "Description DnsConfig HealthCheckConfig",
            Call("UpdateService", |r| {
                let records = r["DnsConfig"].get("DnsRecords").map(|records| json!({"DnsRecords": records}));
                let change = json!({"Description": r.or("Description", ""), "DnsConfig": records});
                json!({"Id": r.id(), "Service": r.only("HealthCheckConfig", change)})
            }),
        ),
        Items(Set {
            items: |r| list(&tag::pairs(&tag::parse(&r["ServiceAttributes"]))).to_vec(),
            key: "Key",
            add: Edit(
                "UpdateServiceAttributes",
                |r, it| json!({"ServiceId": r.id(), "Attributes": {text(&it["Key"]): it["Value"]}}),
            ),
            remove: Edit(
                "DeleteServiceAttributes",
                |r, it| json!({"ServiceId": r.id(), "Attributes": [it["Key"]]}),
            ),
            is_removed_on_delete: false,
        }),
    ],
    delete: Delete::Once(Call("DeleteService", |r| json!({"Id": r.id()}))),
    ..CLOUD_MAP
};

const INSTANCE: Spec = Spec {
    name: "AWS::ServiceDiscovery::Instance",
    naming: reusable_name("InstanceId", 64),
    mutable: "InstanceAttributes",
    immutable: "ServiceId",
    required: "InstanceAttributes ServiceId",
    find: Find::ByName(Read::At(
        Call("GetInstance", |r| r.only("ServiceId", json!({"InstanceId": r.name()}))),
        "Instance",
    )),
    tags: None,
    parts: &[Setting(
        "InstanceAttributes",
        Call("RegisterInstance", |r| {
            r.only("ServiceId", json!({"InstanceId": r.id(), "Attributes": r["InstanceAttributes"]}))
        }),
    )],
    delete: Delete::Once(Call("DeregisterInstance", |r| r.only("ServiceId", json!({"InstanceId": r.id()})))),
    ..CLOUD_MAP
};

fn creation(r: Step<'_>) -> Value {
    r.except("ServiceAttributes", json!({"Name": r.name(), "CreatorRequestId": r.token(), "Tags": r.tags()}))
}

fn namespace_change(r: Step<'_>) -> Value {
    json!({"Id": r.id(), "Namespace": r.only("Properties", json!({"Description": r.or("Description", "")}))})
}

/// Creates a namespace. Its Cloud Map operation has already finished when the call returns.
async fn create_namespace(r: Step<'_>) -> Result<Value, Failure> {
    let Some(create) = r.spec.validated_call else { return Ok(Value::Null) };
    let started = r.send(create).await?;
    let operation = r.call("GetOperation", json!({"OperationId": started["OperationId"]})).await?;
    let namespace =
        r.call("GetNamespace", json!({"Id": at(&operation, "Operation/Targets/NAMESPACE")})).await?;
    Ok(namespace["Namespace"].clone())
}

async fn find_namespace(r: Step<'_>) -> Result<Value, Failure> {
    let all = r.all("ListNamespaces", json!({}), "Namespaces").await?;
    find_created(r, &all, "Namespace").await
}

async fn find_service(r: Step<'_>) -> Result<Value, Failure> {
    let namespace = r.or("NamespaceId", r["DnsConfig"]["NamespaceId"].clone());
    let request = json!({"Filters": [{"Name": "NAMESPACE_ID", "Values": [namespace]}]});
    find_created(r, &r.all("ListServices", request, "Services").await?, "Service").await
}

/// Searches the listed summaries for the Cloud Map namespace or service with this resource's name. Returns it only if
/// the current stack step created it.
async fn find_created(r: Step<'_>, summaries: &Value, kind: &str) -> Result<Value, Failure> {
    let named = list(summaries).iter().filter(|it| text(&it["Name"]).eq_ignore_ascii_case(&r.name()));
    for summary in named {
        let found = r.call(&format!("Get{kind}"), json!({"Id": summary["Id"]})).await?;
        let found = find(&found[kind], "CreatorRequestId", r.token());
        if !found.is_null() {
            return Ok(found);
        }
    }
    Ok(Value::Null)
}
