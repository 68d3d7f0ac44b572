//! Checks that a service's images, secrets and files exist: before a release changes anything, and at intervals while the
//! service runs.
//!
//! Unknown is not absent: whatever cannot be checked counts as present, and the deployment finds out. No message contains
//! the value of a secret.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use berth_proto::convention::{pinned_image, registry_of};
use berth_proto::ecs::v1 as ecs;
use berth_state::ecr::view::resolve;
use berth_state::state::{RegionView, State};
use berth_types::core::id::ServiceKey;
use berth_types::ecr::LocalImage;

use crate::api::handlers::Shared;

mod credentials;
mod hosts;
mod login;
pub(crate) mod monitor;
pub(crate) mod prefetch;
mod references;
mod survey;

/// Something that a task definition needs, and that is gone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Missing {
    /// `image` is the reference that a task would pull.
    Image {
        image: String,
        cause: ImageCause,
    },
    Secret {
        name: String,
        cause: SecretCause,
    },
    /// `name` is the path of a file, the volume of an archive, or the reference to an environment file.
    Files {
        name: String,
    },
}

/// Why an image is missing. The texts are those of a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ImageCause {
    NotInBuiltinRegistry,
    /// No host has it, and its pull policy is `never`.
    NeverPulled,
    /// No host has it, and its registry lacks it or denies access.
    Refused(String),
    /// No host has it, and its registry did not respond.
    Unreachable(String),
}

/// Why a secret or a parameter is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SecretCause {
    NoSecret,
    /// It is named by its ARN, which a new secret would not get.
    Deleted,
    ScheduledForDeletion,
    NoVersion,
    NoParameter,
}

/// The image of one container of a service.
#[derive(Clone, Copy)]
struct WantedImage<'a> {
    service: &'a ServiceKey,
    definition: &'a ecs::TaskDefinition,
    container: &'a ecs::ContainerDefinition,
    digest: Option<&'a str>,
}

/// Returns the first thing that a task of `definition` would lack. `digests` has the pinned digest of some containers,
/// by container name. Returns `None` if nothing is missing, or if that cannot be told.
///
/// The service need not exist yet, and `view` may be a copy of the state.
pub(crate) async fn missing(
    shared: &Arc<Shared>,
    view: &RegionView,
    service: &ServiceKey,
    definition: &ecs::TaskDefinition,
    digests: &BTreeMap<String, String>,
) -> Option<Missing> {
    if let Some(missing) = references::missing(&shared.parts.consensus.view(), view, definition) {
        return Some(missing);
    }
    // An unreachable registry must not hide another image that is certainly gone.
    let mut uncertain = None;
    for container in &definition.container_definitions {
        let digest = digests.get(container.name()).map(String::as_str);
        let wanted = WantedImage { service, definition, container, digest };
        let image = wanted.reference();
        let cause = match resolve(&image, view) {
            Some(local) if is_in_builtin_registry(&local, view) => None,
            Some(_) => Some(ImageCause::NotInBuiltinRegistry),
            None => hosts::why_missing(shared, view, wanted).await,
        };
        let Some(cause) = cause else { continue };
        let missing = Missing::Image { image, cause };
        if missing.is_certain() {
            return Some(missing);
        }
        uncertain = uncertain.or(Some(missing));
    }
    uncertain
}

// === impl Missing ===

impl Missing {
    /// Returns what the user can do about it, as one clause in lower case.
    pub(crate) fn cure(&self) -> String {
        match self {
            Self::Image { image, cause } => match cause {
                ImageCause::NotInBuiltinRegistry => "build and push the image again".to_owned(),
                ImageCause::NeverPulled => "load the image on a host, or change its pull policy".to_owned(),
                ImageCause::Refused(_) => {
                    format!(
                        "push the image, or run `berth image login {}` if it is private",
                        registry_of(image)
                    )
                }
                ImageCause::Unreachable(_) => {
                    format!("check that the hosts can reach {}", registry_of(image))
                }
            },
            Self::Secret { name, cause } => match cause {
                SecretCause::NoSecret => format!("create the secret {name}"),
                SecretCause::ScheduledForDeletion => {
                    format!("run `berth secret restore {name}`")
                }
                SecretCause::NoVersion | SecretCause::Deleted => {
                    "a new secret of that name does not replace it, so deploy the service with its secret again".to_owned()
                }
                SecretCause::NoParameter => format!("create the parameter {name}"),
            },
            Self::Files { .. } => "upload the files again, or deploy from a folder that has them".to_owned(),
        }
    }

    /// Returns false if the registry was only unreachable or slow, so that a task may still start.
    pub(crate) fn is_certain(&self) -> bool {
        !matches!(self, Self::Image { cause: ImageCause::Unreachable(_), .. })
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Image { image, cause } => match cause {
                ImageCause::NotInBuiltinRegistry => {
                    write!(formatter, "its image {image} is not in the built-in registry")
                }
                ImageCause::NeverPulled => {
                    write!(formatter, "its image {image} is on no host, and its pull policy is never")
                }
                ImageCause::Refused(reason) | ImageCause::Unreachable(reason) => {
                    write!(formatter, "its image {image} is on no host, and cannot be pulled: {reason}")
                }
            },
            Self::Secret { name, cause } => match cause {
                SecretCause::NoSecret => write!(formatter, "its secret {name} does not exist"),
                SecretCause::Deleted => write!(formatter, "its secret {name} has been deleted"),
                SecretCause::ScheduledForDeletion => {
                    write!(formatter, "its secret {name} is scheduled for deletion")
                }
                SecretCause::NoVersion => {
                    write!(formatter, "its secret {name} lacks the version that it uses")
                }
                SecretCause::NoParameter => write!(formatter, "its parameter {name} does not exist"),
            },
            Self::Files { name } => {
                write!(formatter, "the content of its file or folder {name} is not stored")
            }
        }
    }
}

// === impl WantedImage ===

impl WantedImage<'_> {
    /// Returns the reference that a task's manifest would have.
    fn reference(self) -> String {
        match self.digest {
            Some(digest) => pinned_image(self.container.image(), digest),
            None => self.container.image().to_owned(),
        }
    }
}

fn is_in_builtin_registry(image: &LocalImage, view: &State) -> bool {
    // A cached image can be fetched again.
    if view.ecr().cache_rule(&image.repository).is_some() {
        return true;
    }
    let repository = view.ecr().repositories.get(&image.repository);
    repository.is_some_and(|repository| repository.find(&image.reference).is_some())
}
