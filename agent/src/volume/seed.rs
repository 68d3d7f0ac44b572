//! Gives a missing or empty host path its first content. The volume tool does the writing, which the agent may not.

use std::io;

use berth_types::volume::Source;
use futures::{StreamExt as _, stream};
use tokio::time::timeout;

use super::tool::EMPTY;
use super::toolbox::{IfMissing, Toolbox};
use crate::limits::{CREATE_TIMEOUT, PULL_TIMEOUT};
use crate::pause::PauseContainers;
use crate::runtime::Runtime;
use crate::runtime::access::Archive;

/// Unpacks an archive at `path`, unless something is there.
pub(crate) async fn run(
    runtime: &dyn Runtime,
    pauses: &PauseContainers,
    path: &str,
    archive: Archive,
) -> io::Result<()> {
    let Some((parent, name)) = path.trim_end_matches('/').rsplit_once('/') else { return Ok(()) };
    // The parent is mounted, so that one rename puts everything in place.
    let parent = Source::Path(if parent.is_empty() { "/" } else { parent }.to_owned());
    let start = Box::pin(Toolbox::start(runtime, pauses, &parent, IfMissing::Create, None));
    let toolbox = timeout(CREATE_TIMEOUT, start).await?.map_err(io::Error::other)?;
    let seed = async {
        if toolbox.run(runtime, ("vacancy", name), stream::empty().boxed()).await? == EMPTY {
            toolbox.run(runtime, ("seed", name), archive).await?;
        }
        io::Result::Ok(())
    };
    let seeded = timeout(PULL_TIMEOUT, seed).await;
    timeout(CREATE_TIMEOUT, toolbox.remove(runtime)).await?;
    seeded?
}
