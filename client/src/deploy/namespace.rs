//! Chooses the Cloud Map namespace of a Compose project. Namespaces are regional, and a project belongs to one cluster.

use berth_proto::convention::primary;
use berth_proto::discovery::v1::{ListNamespacesRequest, NamespaceFilter, NamespaceSummary};
use berth_proto::ecs::v1 as ecs;

use super::deployed::{self, OWNER, tag};
use super::manifest::plain_name;
use crate::api;
use crate::context::Session;
use crate::failure::Failure;
use crate::names::{cluster_of, short};

/// The name of the exception with which a release fails if another cluster has taken its namespace.
pub const TAKEN: &str = "NamespaceAlreadyExists";

/// Fails if another cluster has taken the namespace that was chosen for a new project.
pub async fn confirm(session: &Session, prefix: &str, name: &str) -> Result<(), Failure> {
    if name != choose(session, prefix, &[]).await? {
        return Err(Failure::rejected(format!("another cluster uses the namespace {name} ({TAKEN})")));
    }
    Ok(())
}

/// Returns `PROJECT`, or `PROJECT.CLUSTER` if another cluster uses that. A deployed project keeps its namespace.
pub async fn choose(session: &Session, prefix: &str, services: &[ecs::Service]) -> Result<String, Failure> {
    let cluster = short(&session.cluster);
    let qualified = format!("{prefix}.{}", plain_name(cluster));
    let plain_namespace = find(session, prefix).await?;
    let qualified_namespace = find(session, &qualified).await?;

    let own = services.iter().filter(|service| tag(&service.tags, OWNER) == Some(prefix));
    let mut configurations =
        own.filter_map(|service| primary(service)?.service_connect_configuration.as_ref());
    let is_plain = match (&plain_namespace, &qualified_namespace) {
        (Some(plain), _) if configurations.any(|configuration| configuration.namespace == plain.arn) => true,
        (_, Some(_)) => false,
        (None, None) => true,
        (Some(plain), None) => {
            let request =
                ecs::ListServicesByNamespaceRequest { namespace: plain.arn.clone(), ..Default::default() };
            match api::list_all(&session.client, request).await {
                // A key that is limited to one cluster cannot see the others.
                Err(failure) if deployed::is_unavailable(&failure) => false,
                users => users?.iter().all(|arn| cluster_of(arn) == Some(cluster)),
            }
        }
    };
    Ok(if is_plain { prefix.to_owned() } else { qualified })
}

pub async fn find(session: &Session, name: &str) -> Result<Option<NamespaceSummary>, Failure> {
    let filter = NamespaceFilter {
        name: Some("NAME".to_owned()),
        values: vec![name.to_owned()],
        condition: Some("EQ".to_owned()),
    };
    let request = ListNamespacesRequest { filters: vec![filter], ..Default::default() };
    Ok(api::list_all(&session.client, request).await?.into_iter().find(|namespace| namespace.name() == name))
}
