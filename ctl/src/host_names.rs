//! The names of hosts, for tables of things that know only their container instance.

use std::collections::{BTreeMap, BTreeSet};

use crate::api;
use crate::context::{Context, Session};
use crate::names::{short, short_id};

/// Host names by the ID of their container instance.
#[derive(Debug, Default)]
pub(crate) struct HostNames(BTreeMap<String, String>);

// === impl HostNames ===

impl HostNames {
    /// Looks up instances by ID or ARN, unless the output is for a program. A caller who may not describe them sees IDs.
    pub(crate) async fn of(context: &Context, session: &Session, instances: Vec<&str>) -> Self {
        if !context.output.is_human_readable() {
            return Self::default();
        }
        let ids: BTreeSet<&str> = instances.into_iter().map(short).filter(|id| !id.is_empty()).collect();
        let ids: Vec<String> = ids.into_iter().map(str::to_owned).collect();
        let found = Box::pin(api::instances(session, &ids)).await.unwrap_or_default().container_instances;
        let named = found.iter().filter(|host| !host.ec2_instance_id().is_empty());
        Self(
            named
                .map(|host| (short(host.container_instance_arn()).into(), host.ec2_instance_id().into()))
                .collect(),
        )
    }

    pub(crate) fn get<'a>(&'a self, instance: &'a str) -> &'a str {
        self.0.get(short(instance)).map_or_else(|| short_id(instance), String::as_str)
    }
}
