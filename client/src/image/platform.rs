//! The CPU architecture that an image is built for.

use berth_proto::capacity::v1::ListCapacityGroupsRequest;
use berth_proto::ecs::v1::ListContainerInstancesRequest;

use crate::context::Session;
use crate::failure::Failure;

/// A CPU architecture that ECS supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Architecture {
    Amd64,
    Arm64,
}

// === impl Architecture ===

impl Architecture {
    /// Parses a platform as Docker spells it.
    pub fn parse(platform: &str) -> Result<Self, String> {
        match platform.strip_prefix("linux/").unwrap_or(platform) {
            "amd64" | "x86_64" | "x86-64" => Ok(Self::Amd64),
            "arm64" | "arm64/v8" | "aarch64" => Ok(Self::Arm64),
            _ => Err("use linux/amd64 or linux/arm64".to_owned()),
        }
    }

    /// Returns the architecture's name in an OCI image configuration.
    pub(super) fn oci_name(self) -> &'static str {
        match self {
            Self::Amd64 => "amd64",
            Self::Arm64 => "arm64",
        }
    }

    /// Returns the architecture of the cluster's hosts, or of its capacity groups if it has no hosts. If there are
    /// several architectures or none, returns the `local` architecture, for which Docker builds without emulation.
    pub(super) async fn of_cluster(session: &Session, local: Self) -> Result<Self, Failure> {
        let other = if local == Self::Amd64 { Self::Arm64 } else { Self::Amd64 };
        if local.has_hosts(session).await? {
            return Ok(local);
        }
        if other.has_hosts(session).await? {
            return Ok(other);
        }
        // Older controller releases have no capacity groups, so an error counts as no groups.
        let response =
            session.client.call(ListCapacityGroupsRequest { cluster: session.cluster.clone() }).await;
        let offered = response.into_iter().flat_map(|it| it.groups).flat_map(|group| group.architectures);
        let offered: Vec<Self> = offered.filter_map(|name| Self::parse(&name).ok()).collect();
        Ok(if !offered.contains(&local) && offered.contains(&other) { other } else { local })
    }

    async fn has_hosts(self, session: &Session) -> Result<bool, Failure> {
        let value = match self {
            Self::Amd64 => "x86_64",
            Self::Arm64 => "arm64",
        };
        let request = ListContainerInstancesRequest {
            cluster: session.cluster(),
            filter: Some(format!("attribute:ecs.cpu-architecture == {value}")),
            status: Some(berth_proto::ecs::v1::ContainerInstanceStatus::Active.into()),
            max_results: Some(1),
            ..Default::default()
        };
        Ok(!session.client.call(request).await?.container_instance_arns.is_empty())
    }
}
