//! Finds the ports that an image declares with `EXPOSE`, without pulling it.

use serde_json::Value;

use super::{archive, docker};

/// Returns the TCP ports of an image, if the local Docker has it.
pub async fn declared(image: &str) -> Option<Vec<u16>> {
    let document: Value = serde_json::from_str(&docker::configuration(image).await.ok()?).ok()?;
    Some(archive::ports(&document["config"]["ExposedPorts"]))
}
