//! The handler of ValidateRegistryLogin. A host tries the login, because only hosts have Docker's proxies and certificates.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_planners::ecs::image_check::Origin;
use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::registry_logins_server::RegistryLogins;
use berth_proto::admin::v1::validate_registry_login_response::Verdict;
use berth_proto::agent::v1::conduit_target::Target;
use berth_proto::agent::v1::image_availability::Verdict as HostVerdict;
use berth_proto::agent::v1::{ImageCheck, LoginCheck, RegistryCredentials};
use berth_proto::convention::{IMAGE_CHECKS, registry_of};
use berth_state::ecs::view::name;
use berth_state::state::RegionView;
use berth_types::core::error::ApiError;
use berth_types::core::id::{ClusterName, InstanceId};
use futures::future::join_all;
use tonic::{Request, Response};

use super::hosts::ask;
use super::survey::Version;
use crate::api::error::Error;
use crate::api::handlers::{Handlers, RpcResult, Shared};
use crate::config::region::SelectedRegion;

/// The most images in use that a login is tried on. Each counts as a pull at Docker Hub.
const TRIED_IMAGES: usize = 3;

impl RegistryLogins for Handlers {
    async fn validate_registry_login(
        &self,
        request: Request<pb::ValidateRegistryLoginRequest>,
    ) -> RpcResult<pb::ValidateRegistryLoginResponse> {
        let view = self.shared().linearized_view(SelectedRegion::of(request.extensions())).await?;
        let request = request.into_inner();
        let cluster = name::active_cluster(Some(&request.cluster), &view).map_err(Error::from)?;
        let is_host =
            request.registry.parse::<http::uri::Authority>().is_ok() && !request.registry.contains('@');
        if !is_host || request.username.is_empty() || request.password.is_empty() {
            let text = "A login needs the host name of a registry, a user name and a password.";
            return Err(Error::from(ApiError::invalid(text)).into());
        }
        let images = images_in_use(&view, &cluster.name, &request.registry);
        let mut hosts = view.instances_in(&cluster.name);
        let host =
            hosts.find(|host| host.takes_tasks() && host.has_attribute(IMAGE_CHECKS)).map(|host| host.id);
        let (verdict, reason) = match host {
            Some(host) => Box::pin(try_login(self.shared(), host, request, images)).await,
            None => (Verdict::Unspecified, "the cluster has no host that can try it".to_owned()),
        };
        Ok(Response::new(pb::ValidateRegistryLoginResponse { verdict: verdict.into(), reason }))
    }
}

async fn try_login(
    shared: &Arc<Shared>,
    host: InstanceId,
    request: pb::ValidateRegistryLoginRequest,
    images: Vec<String>,
) -> (Verdict, String) {
    let credentials = Some(RegistryCredentials { username: request.username, password: request.password });
    let check = LoginCheck { registry: request.registry, credentials: credentials.clone() };
    let Some(answer) = ask(Arc::clone(shared), host, Target::LoginCheck(check)).await else {
        return (Verdict::Unspecified, "the host did not answer".to_owned());
    };
    match answer.verdict() {
        HostVerdict::Available => {}
        HostVerdict::NotFound => return (Verdict::Denied, answer.reason),
        HostVerdict::Unreachable | HostVerdict::Unspecified => return (Verdict::Unspecified, answer.reason),
    }
    // A valid token may be of another account, or lack the right to pull.
    let checks = images.iter().map(|image| {
        let credentials = credentials.clone();
        let check =
            ImageCheck { image: image.clone(), credentials, is_registry_only: true, is_local_only: false };
        ask(Arc::clone(shared), host, Target::ImageCheck(check))
    });
    for (image, answer) in images.iter().zip(join_all(checks).await) {
        if let Some(denial) = answer.filter(|answer| answer.is_denied) {
            return (
                Verdict::Denied,
                format!("it may not pull {image}, which a service runs: {}", denial.reason),
            );
        }
    }
    (Verdict::Accepted, String::new())
}

/// Returns some of the images that the cluster's login for this registry would have to pull.
fn images_in_use(view: &RegionView, cluster: &ClusterName, registry: &str) -> Vec<String> {
    let mut images = BTreeSet::new();
    let services = view.services().filter(|service| service.key.cluster == *cluster);
    for version in services.filter_map(|service| Version::of(view, service)) {
        for wanted in version.images().filter(|wanted| wanted.container.repository_credentials.is_none()) {
            let is_of_registry = registry_of(wanted.container.image()).eq_ignore_ascii_case(registry);
            if is_of_registry && version.origin(wanted) == Some(Origin::Registry) {
                images.insert(wanted.reference());
            }
        }
    }
    images.into_iter().take(TRIED_IMAGES).collect()
}
