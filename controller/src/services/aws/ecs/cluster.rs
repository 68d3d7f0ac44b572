//! The handlers of ECS clusters.

use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::clusters_server::Clusters;
use berth_types::core::enums;
use berth_validation::ecs::cluster as validate;
use tonic::Request;

use super::render::cluster::{self as render, Include};
use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply};

impl Clusters for Handlers {
    fn create_cluster(
        &self,
        request: Request<pb::CreateClusterRequest>,
    ) -> Reply<'_, pb::CreateClusterResponse> {
        self.change(request, validate::create, |name, view| {
            let cluster = view.cluster(&name).ok_or(Error::DeletedConcurrently("the cluster"))?;
            Ok(pb::CreateClusterResponse { cluster: Some(render::cluster(cluster, view, Include::ECHO)) })
        })
    }

    fn describe_clusters(
        &self,
        request: Request<pb::DescribeClustersRequest>,
    ) -> Reply<'_, pb::DescribeClustersResponse> {
        self.read(request, |request, view| {
            let (found, failures) = validate::describe(request, view)?;
            let include = Include::new(&enums::members("include", &request.include)?);
            let clusters = found.into_iter().map(|cluster| render::cluster(cluster, view, include)).collect();
            Ok(pb::DescribeClustersResponse { clusters, failures })
        })
    }

    fn list_clusters(
        &self,
        request: Request<pb::ListClustersRequest>,
    ) -> Reply<'_, pb::ListClustersResponse> {
        self.read(request, |request, view| {
            let page = validate::list(request, view)?;
            let cluster_arns = page.items.iter().map(|name| view.scope().cluster(name)).collect();
            Ok(pb::ListClustersResponse { cluster_arns, next_token: page.next_token })
        })
    }

    fn update_cluster(
        &self,
        request: Request<pb::UpdateClusterRequest>,
    ) -> Reply<'_, pb::UpdateClusterResponse> {
        self.change(request, validate::update, |name, view| {
            let cluster = view.cluster(&name).ok_or(Error::DeletedConcurrently("the cluster"))?;
            Ok(pb::UpdateClusterResponse { cluster: Some(render::cluster(cluster, view, Include::ECHO)) })
        })
    }

    fn update_cluster_settings(
        &self,
        request: Request<pb::UpdateClusterSettingsRequest>,
    ) -> Reply<'_, pb::UpdateClusterSettingsResponse> {
        self.change(
            request,
            |request, view, _| validate::update_settings(request, view),
            |name, view| {
                let cluster = view.cluster(&name).ok_or(Error::DeletedConcurrently("the cluster"))?;
                let cluster = Some(render::cluster(cluster, view, Include::ECHO));
                Ok(pb::UpdateClusterSettingsResponse { cluster })
            },
        )
    }

    fn delete_cluster(
        &self,
        request: Request<pb::DeleteClusterRequest>,
    ) -> Reply<'_, pb::DeleteClusterResponse> {
        self.change(
            request,
            |request, view, _| validate::delete(request, view),
            |name, view| {
                let cluster = view.cluster(&name).ok_or(Error::DeletedConcurrently("the cluster"))?;
                Ok(pb::DeleteClusterResponse { cluster: Some(render::cluster(cluster, view, Include::ECHO)) })
            },
        )
    }
}
