//! Asks hosts whether they have data in a volume's place.

use std::time::Duration;

use berth_proto::agent::v1::volume_access::Action;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::id::InstanceId;
use berth_types::volume::Volume;
use berth_validation::volume::existing::{Finding, Findings, Search};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tonic::{Request, Status};

use super::access;
use crate::api::error::Error;
use crate::api::handlers::Handlers;
use crate::config::region::SelectedRegion;
use crate::limits::VOLUME_PROBES;

/// How long a host may take to answer. A probe visits every file, so this allows for millions.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// The size that a probe reports for an empty directory. Source: the agent's estimate of one archive entry.
const EMPTY_BYTES: u64 = 1_792;
/// The number of bytes of a probe's output that are read.
const LINE_BYTES: usize = 256;

/// Runs the search that `plan` returns for a request, if it returns one.
pub(super) async fn run<Q: Sync>(
    handlers: &Handlers,
    request: &Request<Q>,
    plan: fn(&Q, &State) -> Result<Option<Search>, ApiError>,
) -> Result<Findings, Status> {
    let view = handlers.shared().linearized_view(SelectedRegion::of(request.extensions())).await?;
    let Some(Search { volume, hosts }) = plan(request.get_ref(), &view).map_err(Error::from)? else {
        return Ok(Findings::new());
    };
    let volume = &volume;
    let probes = stream::iter(hosts).map(|(host, is_connected)| async move {
        if !is_connected {
            return (host, Finding::Unknown("its agent is not connected".to_owned()));
        }
        let found = tokio::time::timeout(PROBE_TIMEOUT, probe(handlers, host, volume)).await;
        (host, found.unwrap_or_else(|_| Finding::Unknown("it did not answer in time".to_owned())))
    });
    Ok(probes.buffer_unordered(VOLUME_PROBES).collect().await)
}

async fn probe(handlers: &Handlers, host: InstanceId, volume: &Volume) -> Finding {
    let mut output = access::open(handlers.shared(), host, volume, Action::Probe, stream::pending().boxed());
    let mut line = Vec::new();
    loop {
        match output.try_next().await {
            Ok(Some(bytes)) => line.extend(bytes),
            Ok(None) => return parse(&String::from_utf8_lossy(&line)),
            Err(failure) => return Finding::Unknown(failure.to_string()),
        }
        line.truncate(LINE_BYTES);
    }
}

fn parse(line: &str) -> Finding {
    match line.split_once(' ') {
        None => Finding::Nothing,
        Some((_, "0")) => Finding::Simulated,
        Some((_, size)) if size.trim().parse() == Ok(EMPTY_BYTES) => Finding::Empty,
        Some((storage, _)) => Finding::Data(storage.to_owned()),
    }
}
