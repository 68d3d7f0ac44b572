//! Tells a controller whether this host has an image or could pull it, and whether a login works. Nothing is pulled.

use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::image_availability::Verdict;
use prost::Message as _;

use super::{OutputSender, StreamResult};
use crate::limits::IMAGE_CHECK_TIMEOUT;
use crate::runtime::{Error, Runtime};

/// Sends the answer as one chunk. A failure of the runtime fails the stream, because it says nothing about the image.
pub(super) async fn run(
    check: &wire::ImageCheck,
    runtime: &dyn Runtime,
    output_sender: &OutputSender,
) -> StreamResult {
    let answer = availability(check, runtime).await?;
    output_sender.send_bytes(wire::LogSource::Stdout, answer.encode_to_vec()).await?;
    Ok(0)
}

pub(super) async fn run_login(
    check: &wire::LoginCheck,
    runtime: &dyn Runtime,
    output_sender: &OutputSender,
) -> StreamResult {
    let credentials = check.credentials.clone().unwrap_or_default();
    let answer = in_time(runtime.check_login(&check.registry, &credentials)).await?;
    output_sender.send_bytes(wire::LogSource::Stdout, answer.encode_to_vec()).await?;
    Ok(0)
}

async fn availability(
    check: &wire::ImageCheck,
    runtime: &dyn Runtime,
) -> Result<wire::ImageAvailability, Error> {
    if !check.is_registry_only && runtime.image(&check.image).await?.is_some() {
        return Ok(wire::ImageAvailability { is_on_host: true, ..answer(Verdict::Available, "") });
    }
    if check.is_local_only {
        return Ok(answer(Verdict::NotFound, "the pull policy is never"));
    }
    in_time(runtime.check_registry(&check.image, check.credentials.as_ref())).await
}

async fn in_time(
    of_registry: impl Future<Output = Result<wire::ImageAvailability, Error>>,
) -> Result<wire::ImageAvailability, Error> {
    match tokio::time::timeout(IMAGE_CHECK_TIMEOUT, of_registry).await {
        Ok(result) => result,
        Err(_) => {
            let reason = format!("the registry did not respond in {} seconds", IMAGE_CHECK_TIMEOUT.as_secs());
            Ok(answer(Verdict::Unreachable, &reason))
        }
    }
}

fn answer(verdict: Verdict, reason: &str) -> wire::ImageAvailability {
    wire::ImageAvailability { verdict: verdict.into(), reason: reason.to_owned(), ..Default::default() }
}

#[cfg(test)]
mod tests {
    use berth_process::clock::Clock;
    use berth_process::entropy::Entropy;

    use super::*;
    use crate::runtime::sim::{Options, Sim};

    fn runtime() -> Sim {
        Sim::new(Options::default(), Clock::simulated(0), Entropy::seeded(1))
    }

    fn check(image: &str) -> wire::ImageCheck {
        wire::ImageCheck { image: image.to_owned(), ..Default::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn an_image_is_found_without_the_time_of_its_pull() {
        let begun = tokio::time::Instant::now();
        let found = availability(&check("sim/pull:60s"), &runtime()).await;
        assert_eq!(found, Ok(wire::ImageAvailability { is_on_host: true, ..answer(Verdict::Available, "") }));
        let elsewhere = wire::ImageCheck { is_registry_only: true, ..check("sim/pull:60s") };
        assert_eq!(availability(&elsewhere, &runtime()).await, Ok(answer(Verdict::Available, "")));
        assert!(begun.elapsed().is_zero());
    }

    #[tokio::test(start_paused = true)]
    async fn the_registry_is_asked_for_an_absent_image_unless_the_pull_policy_is_never() {
        let denied = availability(&check("sim/pull-fail"), &runtime()).await;
        assert_eq!(denied, Ok(answer(Verdict::NotFound, "pull access denied for sim/pull-fail")));
        let local_only = wire::ImageCheck { is_local_only: true, ..check("sim/pull-fail") };
        let absent = availability(&local_only, &runtime()).await;
        assert_eq!(absent, Ok(answer(Verdict::NotFound, "the pull policy is never")));
    }

    #[tokio::test(start_paused = true)]
    async fn a_runtime_that_is_down_gives_no_verdict() {
        let runtime = runtime();
        runtime.set_down(true);
        assert!(availability(&check("sim/pull-fail"), &runtime).await.is_err());
    }
}
