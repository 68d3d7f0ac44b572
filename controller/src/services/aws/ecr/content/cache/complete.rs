//! Fetches the parts of a cached image that no client has asked for. A host never asks for a layer that it has, but the
//! next host may need it while the upstream registry is down.

use std::time::Duration;

use berth_process::backoff::Backoff;
use berth_process::shutdown::OnError;
use berth_state::ecr::view;
use berth_state::state::{RegionView, State};
use berth_types::core::digest::Digest;
use berth_types::ecr::{Image, Reference};
use serde_json::Value;

use super::{Content, Error};

/// How often the missing layers of an image are requested. After that, the next pull starts again.
const ATTEMPTS: usize = 8;
const FIRST_RETRY: Duration = Duration::from_secs(5);
const LAST_RETRY: Duration = Duration::from_secs(600);

// === impl Content ===

impl Content {
    /// Starts to fetch the layers that a cached image lacks, unless that is already under way.
    pub(super) fn complete_in_background(&self, view: &RegionView, name: &str, reference: &Reference) {
        let Some(repository) = view.ecr().cache_rule(name).and_then(|_| view.ecr().repositories.get(name))
        else {
            return;
        };
        let Some((digest, image)) = repository.find(reference) else { return };
        if image.manifest.layers.keys().all(|layer| repository.layer(layer).is_some()) {
            return;
        }
        let key = format!("{}/{name}/layers/{digest}", view.scope().region);
        let Some(turn) = self.0.fetches.try_lock(key) else { return };
        let (content, region, name, digest) =
            (self.clone(), view.region().cloned(), name.to_owned(), digest.clone());
        let attempts = Box::pin(async move {
            let (_turn, parts) = (turn, &content.0.parts);
            let mut backoff = Backoff::new(FIRST_RETRY, LAST_RETRY, parts.entropy.clone());
            for _ in 0..ATTEMPTS {
                let view = parts.consensus.view().in_region(region.as_ref());
                if content.complete(&view, &name, &digest).await.is_ok() {
                    return;
                }
                drop(view);
                tokio::time::sleep(backoff.next_delay()).await;
            }
        });
        let token = self.0.parts.shutdown.token().clone();
        self.0.parts.shutdown.spawn("pull-through cache", OnError::Log, async move {
            token.run_until_cancelled(attempts).await;
            Ok::<(), std::convert::Infallible>(())
        });
    }

    /// Fetches all layers of a cached image.
    pub(super) async fn complete(&self, view: &RegionView, name: &str, digest: &Digest) -> Result<(), Error> {
        let Some(image) = view.ecr().repositories.get(name).and_then(|it| it.images.get(digest)) else {
            return Ok(());
        };
        for layer in image.manifest.layers.keys() {
            Box::pin(self.cache_layer(view.clone(), name, layer)).await?;
        }
        Ok(())
    }

    /// Returns the images of the index `new` whose platforms were pulled from its predecessor.
    pub(super) async fn pulled_platforms(
        &self,
        view: &State,
        name: &str,
        (digest, old): (&Digest, &Image),
        new: &[u8],
    ) -> Result<Vec<Digest>, Error> {
        let (repository, old) = (view::repository(name, view)?, self.read_manifest(digest, old).await?);
        Ok(successors(&old.bytes, new, |child| repository.images.contains_key(child)))
    }
}

fn successors(old: &[u8], new: &[u8], is_cached: impl Fn(&Digest) -> bool) -> Vec<Digest> {
    let old = platforms(old);
    let is_wanted = |platform: &str| {
        // The manifest of a single image does not name its platform, so take those that hosts can have.
        old.is_empty() && matches!(platform, "linux/amd64" | "linux/arm64")
            || old.iter().any(|(child, of)| of == platform && is_cached(child))
    };
    platforms(new).into_iter().filter(|(_, platform)| is_wanted(platform)).map(|(child, _)| child).collect()
}

/// Lists the images of an index, each with its `OS/ARCHITECTURE`.
fn platforms(index: &[u8]) -> Vec<(Digest, String)> {
    let index: Value = serde_json::from_slice(index).unwrap_or_default();
    let entry = |child: &Value| {
        let platform =
            ["os", "architecture"].map(|field| child["platform"][field].as_str().unwrap_or_default());
        Some((child["digest"].as_str()?.parse().ok()?, platform.join("/")))
    };
    index["manifests"].as_array().into_iter().flatten().filter_map(entry).collect()
}

#[cfg(test)]
mod tests {
    use berth_types::core::digest::Algorithm;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_refresh_fetches_the_platforms_that_were_pulled() {
        let digest = |number| Digest::new(Algorithm::Sha256, &[number; 32]);
        let index = |first: u8| {
            let child = |(number, name)| {
                let platform = json!({"os": "linux", "architecture": name});
                json!({"digest": digest(number).as_str(), "platform": platform})
            };
            let children: Vec<_> = (first..).zip(["amd64", "arm64", "s390x"]).map(child).collect();
            json!({"manifests": children}).to_string().into_bytes()
        };
        assert_eq!(successors(&index(1), &index(11), |child| *child == digest(2)), [digest(12)]);
        assert_eq!(successors(b"{}", &index(11), |_| true), [11, 12].map(digest));
        assert_eq!(successors(&index(1), b"{}", |_| true), []);
    }
}
