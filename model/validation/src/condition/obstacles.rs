//! The conditions of services whose next task would not start. Services with a common cause share one condition.

use std::collections::BTreeMap;

use berth_proto::convention::registry_of;
use berth_state::state::State;
use berth_types::condition::{Kind, Resource};
use berth_types::ecs::service::obstacle::{ImageFault, Obstacle, ObstacleCause, UnavailableImage};
use berth_types::ecs::service::{Service, ServiceStatus};

use super::Judge;

/// The services with one cause.
struct Affected<'a> {
    first: &'a Service,
    obstacle: &'a Obstacle,
    others: usize,
}

impl Judge<'_> {
    pub(super) fn obstacles(&mut self, region: &State) {
        let mut causes: BTreeMap<(Kind, String), Affected<'_>> = BTreeMap::new();
        for service in region.services().filter(|service| service.status == ServiceStatus::Active) {
            let Some(obstacle) = service.obstacle() else { continue };
            if !(self.may_see)(region, &Resource::Service(service.key.clone())) {
                continue;
            }
            let (kind, name) = match obstacle.image() {
                None => (Kind::SecretUnavailable, service.key.name.as_str()),
                Some(image) if image.fault == ImageFault::Gone => {
                    (Kind::ImageUnavailable, image.reference.as_str())
                }
                Some(image) => (
                    Kind::RegistryUnavailable,
                    own_secret(image).unwrap_or_else(|| registry_of(&image.reference)),
                ),
            };
            causes
                .entry((kind, format!("{}/{name}", service.key.cluster)))
                .and_modify(|affected| affected.others += 1)
                .or_insert(Affected { first: service, obstacle, others: 0 });
        }
        for ((kind, subject), affected) in causes {
            self.obstacle(kind, region, &subject, &affected);
        }
    }

    fn obstacle(&mut self, kind: Kind, region: &State, subject: &str, affected: &Affected<'_>) {
        let key = &affected.first.key;
        let name = self.qualified(region, &format!("{}/{}", key.cluster, key.name));
        let others =
            if affected.others == 0 { String::new() } else { format!(" (and {} more)", affected.others) };
        let cause =
            format!("service {name}{others} could not start a new task: {}", affected.obstacle.detail);
        let condition = self.warn(kind, region, subject, Resource::Service(key.clone()), &cause);
        let image = match &affected.obstacle.cause {
            ObstacleCause::Secret { cure } => {
                if !cure.is_empty() {
                    condition.cured_by(cure);
                }
                return;
            }
            ObstacleCause::Image(image) => image,
        };
        match (image.fault, own_secret(image)) {
            (ImageFault::Unreachable, _) => {
                condition.cured_by("let the hosts reach REGISTRY, or run `berth image copy IMAGE`");
            }
            (ImageFault::Denied, Some(secret)) => {
                condition
                    .cured_by("store a valid login in the secret SECRET, or run `berth image copy IMAGE`");
                condition.with("SECRET", secret);
            }
            (ImageFault::Denied | ImageFault::Gone, _) => {}
        }
        condition.with("REGISTRY", registry_of(&image.reference)).with("IMAGE", &image.reference);
    }
}

/// Returns the container's own login, if that is what the registry denies.
fn own_secret(image: &UnavailableImage) -> Option<&str> {
    let login = image.login.as_ref()?;
    (login.is_of_container && image.fault == ImageFault::Denied).then_some(login.secret.as_str())
}
