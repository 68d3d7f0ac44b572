//! Chooses the registry credentials of an image check.
//!
//! A check must not send a secret to a registry unless a task could. Permissions are evaluated for a task, so a
//! container's own credentials are used only if an existing task of the service has them for the same registry, and may
//! still read them.

use berth_proto::agent::v1::RegistryCredentials;
use berth_proto::convention::registry_of;
use berth_state::secretsmanager::view::registry_login;
use berth_state::state::{RegionView, View};
use berth_types::ecs::task::Task;
use berth_validation::secretsmanager::reference::{Source, resolve_credentials};

use super::WantedImage;
use crate::api::authorization::execution::{ExecutionRole, check_without_role};
use crate::api::handlers::Shared;

/// The credentials with which a task would pull an image.
pub(super) enum Credentials {
    /// The task has none, so each host uses its own login.
    OfHost,
    Login(RegistryCredentials),
    /// The task has some, but the check cannot use them.
    Withheld,
}

pub(super) fn of(shared: &Shared, view: &RegionView, wanted: WantedImage<'_>) -> Credentials {
    let installation = shared.parts.consensus.view();
    let name = match &wanted.container.repository_credentials {
        Some(own) => {
            let mut tasks = view.tasks_of(wanted.service);
            if !tasks.any(|task| may_use(shared, &installation, view, task, wanted)) {
                return Credentials::Withheld;
            }
            own.credentials_parameter()
        }
        None => match registry_login(view, wanted.service.cluster.as_str(), wanted.container.image()) {
            Some(name) => name,
            None => return Credentials::OfHost,
        },
    };
    let value = resolve_credentials(name, &installation.region_of_reference(name, view));
    shared.open_registry_login(name, value).map_or(Credentials::Withheld, Credentials::Login)
}

/// Returns whether `task` pulls from the wanted image's registry with the same role and credentials, and is allowed to.
fn may_use(
    shared: &Shared,
    installation: &View,
    view: &RegionView,
    task: &Task,
    wanted: WantedImage<'_>,
) -> bool {
    let Some(own) = &wanted.container.repository_credentials else { return false };
    let Some(of_task) = view.task_definition(&task.definition) else { return false };
    let role = wanted.definition.execution_role_arn();
    let has_same_login = of_task.definition.container_definitions.iter().any(|container| {
        container.repository_credentials.as_ref() == Some(own)
            && registry_of(container.image()) == registry_of(wanted.container.image())
    });
    if !has_same_login || of_task.definition.execution_role_arn() != role {
        return false;
    }
    let source = Source::of_credentials(own.credentials_parameter());
    if role.is_empty() {
        check_without_role(&source, task, (view, installation), None).is_ok()
    } else {
        ExecutionRole::new(role, task, (view, installation), shared.now(), None).check(&source).is_ok()
    }
}
