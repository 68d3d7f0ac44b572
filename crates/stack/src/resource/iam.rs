//! IAM: roles, users, groups, their policies, and instance profiles.

use serde_json::{Value, json};

use super::json::{is_same, list, merged, text};
use super::spec::Part::{Items, Update, When};
use super::spec::Source::{Derived, Id, Path};
use super::spec::{BASE, Call, Delete, Edit, Find, Part, Read, Set, Spec, Tagging, named};
use super::step::{Step, or_missing};
use super::{PhysicalResource, Progress};
use crate::api::Failure;

const IAM: Spec = Spec { service: "iam", ..BASE };

/// Defines the tagging calls of one kind of IAM resource. `$member` is the request field that identifies the resource.
macro_rules! tagging {
    ($kind:literal, $member:literal) => {
        Some(Tagging {
            read: Read::At(Call(concat!("List", $kind, "Tags"), |r| json!({$member: r.id()})), "Tags"),
            put: Edit(concat!("Tag", $kind), |r, tags| json!({$member: r.id(), "Tags": tags})),
            remove: Edit(concat!("Untag", $kind), |r, keys| json!({$member: r.id(), "TagKeys": keys})),
        })
    };
}

/// Defines the inline policies of a role, user or group. Each item is a complete API request.
macro_rules! inline {
    ($kind:literal, $items:expr) => {
        Items(Set {
            items: $items,
            key: concat!($kind, "Name PolicyName"),
            add: Edit(concat!("Put", $kind, "Policy"), |_, item| item.clone()),
            remove: Edit(concat!("Delete", $kind, "Policy"), |_, item| {
                merged(item.clone(), &json!({"PolicyDocument": null}))
            }),
            is_removed_on_delete: true,
        })
    };
}

/// Defines the attachments of managed policies. Each item is a complete API request.
macro_rules! attached {
    ($kind:literal, $items:expr) => {
        Items(Set {
            items: $items,
            key: "",
            add: Edit(concat!("Attach", $kind, "Policy"), |_, item| item.clone()),
            remove: Edit(concat!("Detach", $kind, "Policy"), |_, item| item.clone()),
            is_removed_on_delete: true,
        })
    };
}

/// Defines the resource type for a single inline policy.
macro_rules! inline_policy {
    ($kind:literal) => {
        Spec {
            name: concat!("AWS::IAM::", $kind, "Policy"),
            mutable: "PolicyDocument",
            immutable: concat!($kind, "Name PolicyName"),
            required: concat!($kind, "Name PolicyDocument PolicyName"),
            find: Find::ByName(Read::At(
                Call(concat!("Get", $kind, "Policy"), |r| r.except("PolicyDocument", Value::Null)),
                "PolicyName",
            )),
            id: Derived(|r, _| {
                json!(format!("{}|{}", text(&r["PolicyName"]), text(&r[concat!($kind, "Name")])))
            }),
            parts: &[inline!($kind, |r| Vec::from_iter(
                r.properties.get("PolicyName").map(|_| r.except("", Value::Null))
            ))],
            ..IAM
        }
    };
}

pub(super) const TYPES: &[Spec] = &[
    ACCESS_KEY,
    CDK_OIDC_PROVIDER,
    GROUP,
    inline_policy!("Group"),
    INSTANCE_PROFILE,
    MANAGED_POLICY,
    OIDC_PROVIDER,
    POLICY,
    ROLE,
    inline_policy!("Role"),
    SERVICE_LINKED_ROLE,
    USER,
    inline_policy!("User"),
    USER_TO_GROUP,
];

const ROLE: Spec = Spec {
    name: "AWS::IAM::Role",
    naming: named("RoleName", 64),
    mutable: "AssumeRolePolicyDocument Description ManagedPolicyArns MaxSessionDuration PermissionsBoundary Policies Tags",
    immutable: "Path",
    required: "AssumeRolePolicyDocument",
    updates_in_place: is_root_path,
    find: Find::ByName(Read::At(Call("GetRole", |r| json!({"RoleName": r.name()})), "Role")),
    create: Some(Read::At(
        Call("CreateRole", |r| {
            r.except("ManagedPolicyArns Policies", json!({"RoleName": r.name(), "Tags": r.tags()}))
        }),
        "Role",
    )),
    attributes: &[("Arn", Path("Arn")), ("RoleId", Path("RoleId"))],
    tags: tagging!("Role", "RoleName"),
    parts: &[
        Update(
            "AssumeRolePolicyDocument",
            Call(
                "UpdateAssumeRolePolicy",
                |r| json!({"RoleName": r.id(), "PolicyDocument": r["AssumeRolePolicyDocument"]}),
            ),
        ),
        Update(
            "Description MaxSessionDuration",
            Call("UpdateRole", |r| {
                let seconds = r.or("MaxSessionDuration", 3_600);
                json!({"RoleName": r.id(), "Description": r.or("Description", ""), "MaxSessionDuration": seconds})
            }),
        ),
        When("PermissionsBoundary", |r, _| Box::pin(set_boundary(r, "Role"))),
        attached!("Role", |r| managed_policy_requests(r, "RoleName")),
        inline!("Role", |r| inline_policy_requests(r, "RoleName")),
    ],
    delete: Delete::Once(Call("DeleteRole", |r| json!({"RoleName": r.id()}))),
    ..IAM
};

const USER: Spec = Spec {
    name: "AWS::IAM::User",
    naming: named("UserName", 64),
    mutable: "Groups ManagedPolicyArns Path PermissionsBoundary Policies Tags",
    find: Find::ByName(Read::At(Call("GetUser", |r| json!({"UserName": r.name()})), "User")),
    create: Some(Read::At(
        Call("CreateUser", |r| {
            r.only("Path PermissionsBoundary", json!({"UserName": r.name(), "Tags": r.tags()}))
        }),
        "User",
    )),
    attributes: &[("Arn", Derived(arn_with_path))],
    tags: tagging!("User", "UserName"),
    parts: &[
        Update("Path", Call("UpdateUser", |r| json!({"UserName": r.id(), "NewPath": r.or("Path", "/")}))),
        When("Path", |r, physical| Box::pin(move_arn(r, physical))),
        When("PermissionsBoundary", |r, _| Box::pin(set_boundary(r, "User"))),
        attached!("User", |r| managed_policy_requests(r, "UserName")),
        inline!("User", |r| inline_policy_requests(r, "UserName")),
        memberships(|r| each(r, "Groups", |group| json!({"GroupName": group, "UserName": r.id()}))),
    ],
    delete: Delete::Once(Call("DeleteUser", |r| json!({"UserName": r.id()}))),
    ..IAM
};

const GROUP: Spec = Spec {
    name: "AWS::IAM::Group",
    naming: named("GroupName", 128),
    mutable: "ManagedPolicyArns Path Policies",
    find: Find::ByName(Read::At(Call("GetGroup", |r| json!({"GroupName": r.name()})), "Group")),
    create: Some(Read::At(Call("CreateGroup", |r| r.only("Path", json!({"GroupName": r.name()}))), "Group")),
    attributes: &[("Arn", Derived(arn_with_path))],
    parts: &[
        Update("Path", Call("UpdateGroup", |r| json!({"GroupName": r.id(), "NewPath": r.or("Path", "/")}))),
        When("Path", |r, physical| Box::pin(move_arn(r, physical))),
        attached!("Group", |r| managed_policy_requests(r, "GroupName")),
        inline!("Group", |r| inline_policy_requests(r, "GroupName")),
    ],
    delete: Delete::Once(Call("DeleteGroup", |r| json!({"GroupName": r.id()}))),
    ..IAM
};

const USER_TO_GROUP: Spec = Spec {
    name: "AWS::IAM::UserToGroupAddition",
    mutable: "GroupName Users",
    required: "GroupName Users",
    attributes: &[("Id", Id)],
    parts: &[memberships(|r| each(r, "Users", |user| r.only("GroupName", json!({"UserName": user}))))],
    ..IAM
};

const POLICY: Spec = Spec {
    name: "AWS::IAM::Policy",
    mutable: "Groups PolicyDocument PolicyName Roles Users",
    required: "PolicyDocument PolicyName",
    attributes: &[("Id", Id)],
    parts: &[
        inline!("Role", |r| each(r, "Roles", |name| r
            .only("PolicyDocument PolicyName", json!({"RoleName": name})))),
        inline!("User", |r| each(r, "Users", |name| r
            .only("PolicyDocument PolicyName", json!({"UserName": name})))),
        inline!("Group", |r| each(r, "Groups", |name| r
            .only("PolicyDocument PolicyName", json!({"GroupName": name})))),
    ],
    ..IAM
};

const MANAGED_POLICY: Spec = Spec {
    name: "AWS::IAM::ManagedPolicy",
    naming: named("ManagedPolicyName", 128),
    mutable: "Groups PolicyDocument Roles Users",
    immutable: "Description Path",
    required: "PolicyDocument",
    updates_in_place: is_root_path,
    find: Find::ByName(Read::At(Call("GetPolicy", |r| json!({"PolicyArn": arn(r, "policy")})), "Policy")),
    create: Some(Read::At(
        Call("CreatePolicy", |r| {
            r.only("Description Path PolicyDocument", json!({"PolicyName": r.name(), "Tags": r.tags()}))
        }),
        "Policy",
    )),
    id: Path("Arn"),
    attributes: &[("PolicyArn", Id), ("PolicyId", Path("PolicyId"))],
    tags: tagging!("Policy", "PolicyArn"),
    parts: &[
        When("PolicyDocument", |r, _| Box::pin(add_version(r))),
        attached!("Role", |r| each(r, "Roles", |name| json!({"RoleName": name, "PolicyArn": r.id()}))),
        attached!("User", |r| each(r, "Users", |name| json!({"UserName": name, "PolicyArn": r.id()}))),
        attached!("Group", |r| each(r, "Groups", |name| json!({"GroupName": name, "PolicyArn": r.id()}))),
    ],
    delete: Delete::Steps(|r| Box::pin(delete_policy(r))),
    ..IAM
};

const INSTANCE_PROFILE: Spec = Spec {
    name: "AWS::IAM::InstanceProfile",
    naming: named("InstanceProfileName", 128),
    mutable: "Roles",
    immutable: "Path",
    required: "Roles",
    updates_in_place: is_root_path,
    find: Find::ByName(Read::At(
        Call("GetInstanceProfile", |r| json!({"InstanceProfileName": r.name()})),
        "InstanceProfile",
    )),
    create: Some(Read::At(
        Call("CreateInstanceProfile", |r| {
            r.only("Path", json!({"InstanceProfileName": r.name(), "Tags": r.tags()}))
        }),
        "InstanceProfile",
    )),
    attributes: &[("Arn", Path("Arn"))],
    tags: tagging!("InstanceProfile", "InstanceProfileName"),
    parts: &[When("Roles", |r, _| Box::pin(set_roles(r, r.items("Roles"))))],
    delete: Delete::Steps(|r| Box::pin(delete_profile(r))),
    ..IAM
};

const OIDC_PROVIDER: Spec = Spec {
    name: "AWS::IAM::OIDCProvider",
    mutable: "ClientIdList Tags ThumbprintList",
    immutable: "Url",
    required: "Url",
    find: Find::ByName(Read::At(
        Call(
            "GetOpenIDConnectProvider",
            |r| json!({"OpenIDConnectProviderArn": provider_arn(r, &Value::Null)}),
        ),
        "",
    )),
    create: Some(Read::At(
        Call("CreateOpenIDConnectProvider", |r| {
            r.except("CodeHash RejectUnauthorized ServiceToken", json!({"Tags": r.tags()}))
        }),
        "",
    )),
    id: Derived(provider_arn),
    attributes: &[("Arn", Id)],
    tags: tagging!("OpenIDConnectProvider", "OpenIDConnectProviderArn"),
    parts: &[
        Update(
            "ThumbprintList",
            Call("UpdateOpenIDConnectProviderThumbprint", |r| {
                r.only("ThumbprintList", json!({"OpenIDConnectProviderArn": r.id()}))
            }),
        ),
        Items(Set {
            items: |r| {
                let property =
                    if r.spec.has_effect("ClientIdList") { "ClientIdList" } else { "ClientIDList" };
                each(r, property, |id| json!({"OpenIDConnectProviderArn": r.id(), "ClientID": id}))
            },
            key: "",
            add: Edit("AddClientIDToOpenIDConnectProvider", |_, item| item.clone()),
            remove: Edit("RemoveClientIDFromOpenIDConnectProvider", |_, item| item.clone()),
            is_removed_on_delete: false,
        }),
    ],
    delete: Delete::Once(Call(
        "DeleteOpenIDConnectProvider",
        |r| json!({"OpenIDConnectProviderArn": r.id()}),
    )),
    ..IAM
};

/// CDK's `OpenIdConnectProvider`.
const CDK_OIDC_PROVIDER: Spec = Spec {
    name: "Custom::AWSCDKOpenIdConnectProvider",
    mutable: "ClientIDList CodeHash RejectUnauthorized ServiceToken ThumbprintList",
    attributes: &[(
        "Thumbprints",
        Derived(|r, _| json!(r.items("ThumbprintList").iter().map(text).collect::<Vec<_>>().join(","))),
    )],
    ..OIDC_PROVIDER
};

/// A key has no name or tag to find it by, so a creation that is interrupted and repeated can leave a second key, whose
/// secret nobody has.
const ACCESS_KEY: Spec = Spec {
    name: "AWS::IAM::AccessKey",
    mutable: "Status",
    immutable: "Serial UserName",
    required: "UserName",
    create: Some(Read::At(Call("CreateAccessKey", |r| r.only("UserName", Value::Null)), "AccessKey")),
    id: Path("AccessKeyId"),
    attributes: &[("SecretAccessKey", Path("SecretAccessKey"))],
    parts: &[Part::Setting(
        "Status",
        Call("UpdateAccessKey", |r| {
            r.only("UserName", json!({"AccessKeyId": r.id(), "Status": r.or("Status", "Active")}))
        }),
    )],
    delete: Delete::Once(Call("DeleteAccessKey", |r| r.only("UserName", json!({"AccessKeyId": r.id()})))),
    ..IAM
};

/// Service-linked roles are accepted but not created. Many templates declare the same service-linked role for ECS, so
/// their stacks would collide.
const SERVICE_LINKED_ROLE: Spec = Spec {
    name: "AWS::IAM::ServiceLinkedRole",
    no_effect: "*",
    note: |_| Some("Not created: Berth's services need no role of their own."),
    attributes: &[("RoleName", Id)],
    ..IAM
};

const fn memberships(items: fn(Step<'_>) -> Vec<Value>) -> Part {
    Items(Set {
        items,
        key: "",
        add: Edit("AddUserToGroup", |_, item| item.clone()),
        remove: Edit("RemoveUserFromGroup", |_, item| item.clone()),
        is_removed_on_delete: true,
    })
}

fn each(r: Step<'_>, property: &str, request: impl Fn(&Value) -> Value) -> Vec<Value> {
    list(&r[property]).iter().map(request).collect()
}

/// Returns the requests that attach the managed policies of a role, user or group.
fn managed_policy_requests(r: Step<'_>, member: &str) -> Vec<Value> {
    each(r, "ManagedPolicyArns", |arn| json!({member: r.id(), "PolicyArn": arn}))
}

/// Returns the requests that put the inline policies of a role, user or group.
fn inline_policy_requests(r: Step<'_>, member: &str) -> Vec<Value> {
    each(r, "Policies", |policy| merged(policy.clone(), &json!({member: r.id()})))
}

fn is_root_path(property: &str, old: &Value, new: &Value) -> bool {
    property == "Path" && [old, new].iter().all(|path| path.is_null() || *path == "/")
}

fn arn(r: Step<'_>, kind: &str) -> Value {
    let (partition, account) = (r.context.partition, r.context.account);
    json!(format!("arn:{partition}:iam::{account}:{kind}{}{}", text(&r.or("Path", "/")), r.name()))
}

fn arn_with_path(r: Step<'_>, _: &Value) -> Value {
    arn(r, if r.spec.name.ends_with("User") { "user" } else { "group" })
}

fn provider_arn(r: Step<'_>, _: &Value) -> Value {
    let url = text(&r["Url"]);
    let host = url.split_once("://").map_or(url.as_str(), |(_, host)| host).trim_end_matches('/');
    json!(format!("arn:{}:iam::{}:oidc-provider/{host}", r.context.partition, r.context.account))
}

async fn move_arn(r: Step<'_>, physical_resource: &mut PhysicalResource) -> Result<Progress, Failure> {
    physical_resource.attributes.insert("Arn".to_owned(), arn_with_path(r, &Value::Null));
    Ok(Progress::Done)
}

/// Updates or removes the permissions boundary. The create call sets the initial boundary, so that the principal never
/// exists without it.
async fn set_boundary(r: Step<'_>, kind: &str) -> Result<Progress, Failure> {
    if r.old.is_some() {
        let verb = if r["PermissionsBoundary"].is_null() { "Delete" } else { "Put" };
        let request = r.only("PermissionsBoundary", json!({format!("{kind}Name"): r.id()}));
        match r.call(&format!("{verb}{kind}PermissionsBoundary"), request).await {
            result if verb == "Delete" => or_missing(result)?,
            result => result?,
        };
    }
    Ok(Progress::Done)
}

async fn add_version(r: Step<'_>) -> Result<Progress, Failure> {
    if r.old.is_some() {
        delete_old_versions(r).await?;
        r.call(
            "CreatePolicyVersion",
            r.only("PolicyDocument", json!({"PolicyArn": r.id(), "SetAsDefault": true})),
        )
        .await?;
    }
    Ok(Progress::Done)
}

async fn delete_old_versions(r: Step<'_>) -> Result<(), Failure> {
    let versions = r.call("ListPolicyVersions", json!({"PolicyArn": r.id()})).await?;
    for version in list(&versions["Versions"]).iter().filter(|it| it["IsDefaultVersion"] != true) {
        r.call("DeletePolicyVersion", json!({"PolicyArn": r.id(), "VersionId": version["VersionId"]}))
            .await?;
    }
    Ok(())
}

async fn delete_policy(r: Step<'_>) -> Result<Progress, Failure> {
    delete_old_versions(r).await?;
    r.call("DeletePolicy", json!({"PolicyArn": r.id()})).await.map(|_| Progress::Done)
}

/// Sets the role of an instance profile. A profile has at most one role, so a retry must check the current role before
/// adding it.
async fn set_roles(r: Step<'_>, wanted: Vec<Value>) -> Result<Progress, Failure> {
    let request = |role: &Value| json!({"InstanceProfileName": r.id(), "RoleName": role});
    let profile = r.call("GetInstanceProfile", json!({"InstanceProfileName": r.id()})).await?;
    let current: Vec<&Value> =
        list(&profile["InstanceProfile"]["Roles"]).iter().map(|it| &it["RoleName"]).collect();
    for role in current.iter().filter(|role| !wanted.iter().any(|other| is_same(role, other))) {
        r.call("RemoveRoleFromInstanceProfile", request(role)).await?;
    }
    for role in wanted.iter().filter(|role| !current.iter().any(|other| is_same(role, other))) {
        r.call("AddRoleToInstanceProfile", request(role)).await?;
    }
    Ok(Progress::Done)
}

async fn delete_profile(r: Step<'_>) -> Result<Progress, Failure> {
    set_roles(r, Vec::new()).await?;
    r.call("DeleteInstanceProfile", json!({"InstanceProfileName": r.id()})).await.map(|_| Progress::Done)
}
