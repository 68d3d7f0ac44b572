//! `berth cluster`: manages ECS clusters.

use berth_proto::ecs::v1::{
    Cluster as ClusterMessage, ClusterServiceConnectDefaultsRequest, ClusterSetting, CreateClusterRequest,
    DeleteClusterRequest, ListClustersRequest, Tag, UpdateClusterRequest,
};
use clap::{Args, Subcommand};

use crate::api;
use crate::context::{Context, Session};
use crate::details::render_all;
use crate::failure::{Exit, Failure};
use crate::syntax;
use crate::view;

mod quota;

/// Manage clusters
#[derive(Debug, Subcommand)]
pub(crate) enum Cluster {
    /// Create a cluster if it does not exist
    #[command(after_help = "Example:\n  berth cluster create prod --tag team=web")]
    Create(Create),
    /// List clusters
    #[command(visible_alias = "ls")]
    List,
    /// Show cluster details
    #[command(visible_alias = "get")]
    Describe {
        /// The clusters [default: the one in use]
        names: Vec<String>,
    },
    /// Change the settings of a cluster
    Update(Update),
    /// Show or set a cluster's quota on CPU, memory and tasks
    #[command(
        after_help = "Examples:\n  berth cluster quota shop\n  berth cluster quota shop --cpu 8192 --memory 16384 --tasks none"
    )]
    Quota(quota::Quota),
    /// Delete an empty cluster
    #[command(visible_alias = "rm")]
    Delete {
        /// The cluster
        name: String,
    },
}

/// Create a cluster if it does not exist
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Cluster name: letters, digits, - and _
    name: String,
    /// A setting, as containerInsights=enabled
    #[arg(long = "setting", value_parser = syntax::cluster_setting, value_name = "NAME=VALUE")]
    settings: Vec<ClusterSetting>,
    /// A tag, as KEY=VALUE
    #[arg(long = "tag", value_parser = syntax::tag, value_name = "KEY=VALUE")]
    tags: Vec<Tag>,
    /// Default Service Connect namespace; created if missing
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
}

/// Change the settings of a cluster
#[derive(Debug, Args)]
pub(crate) struct Update {
    /// The cluster
    name: String,
    /// A setting, as containerInsights=enabled
    #[arg(long = "setting", value_parser = syntax::cluster_setting, value_name = "NAME=VALUE", required_unless_present = "namespace")]
    settings: Vec<ClusterSetting>,
    /// Default Service Connect namespace; created if missing
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
}

// === impl Cluster ===

impl Cluster {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        match self {
            Self::Create(create) => {
                let request = CreateClusterRequest {
                    cluster_name: Some(create.name),
                    settings: create.settings,
                    tags: create.tags,
                    service_connect_defaults: defaults(create.namespace),
                    ..CreateClusterRequest::default()
                };
                let response = session.client.call(request).await?;
                show_one(context, &response, response.cluster.as_ref())?;
            }
            Self::List => list(context, &session).await?,
            Self::Describe { names } => describe(context, &session, names).await?,
            Self::Update(update) => {
                let request = UpdateClusterRequest {
                    cluster: Some(update.name),
                    settings: update.settings,
                    service_connect_defaults: defaults(update.namespace),
                    ..UpdateClusterRequest::default()
                };
                let response = session.client.call(request).await?;
                show_one(context, &response, response.cluster.as_ref())?;
            }
            Self::Quota(quota) => quota.run(context, &session).await?,
            Self::Delete { name } => {
                let response = session.client.call(DeleteClusterRequest { cluster: Some(name) }).await?;
                show_one(context, &response, response.cluster.as_ref())?;
            }
        }
        Ok(Exit::Success)
    }
}

fn defaults(namespace: Option<String>) -> Option<ClusterServiceConnectDefaultsRequest> {
    namespace.map(|namespace| ClusterServiceConnectDefaultsRequest { namespace: Some(namespace) })
}

fn show_one(
    context: &Context,
    response: &impl crate::json::HasDescriptor,
    cluster: Option<&ClusterMessage>,
) -> Result<(), Failure> {
    let clusters = cluster.map(std::slice::from_ref).unwrap_or_default();
    context.output.result(
        response,
        || names(clusters),
        || context.output.table(&view::cluster::table(clusters), ""),
    )
}

fn names(clusters: &[ClusterMessage]) -> Vec<String> {
    clusters.iter().map(|cluster| cluster.cluster_name().to_owned()).collect()
}

async fn list(context: &Context, session: &Session) -> Result<(), Failure> {
    let request = ListClustersRequest { max_results: Some(100), ..ListClustersRequest::default() };
    let arns = api::list_all(&session.client, request).await?;
    let response = api::clusters(&session.client, &arns).await?;
    context.output.result(
        &response,
        || names(&response.clusters),
        || {
            let table = view::cluster::table(&response.clusters);
            context.output.table(&table, "No clusters found. Create one with `berth cluster create NAME`.")
        },
    )
}

async fn describe(context: &Context, session: &Session, mut wanted: Vec<String>) -> Result<(), Failure> {
    if wanted.is_empty() {
        wanted.push(session.cluster.clone());
    }
    let response = api::clusters(&session.client, &wanted).await?;
    context.output.result(
        &response,
        || names(&response.clusters),
        || {
            let all: Vec<_> = response.clusters.iter().map(view::cluster::details).collect();
            render_all(&all, context.output.render_options())
        },
    )?;
    api::ensure_all_found(&response.failures, "cluster", "`berth cluster list` shows all clusters")
}
