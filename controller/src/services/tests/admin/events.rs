//! Tests that WatchEvents delivers every event once and in order, however slowly the client reads.

use std::time::Duration;

use berth_proto::admin::v1 as pb;
use berth_state::command::Command;
use berth_types::core::id::ClusterName;
use berth_types::core::limits::HISTORY_ENTRIES;
use berth_types::core::time::Timestamp;
use berth_types::ecs::cluster::{Cluster, ClusterStatus};
use futures::{FutureExt, StreamExt};
use tonic::{Code, Streaming};

use super::super::cases;
use super::super::controller::{Controller, NOW_MS, exception};
use super::super::fixture::small_definition;

const TIMEOUT: Duration = Duration::from_secs(10);

fn watch() -> pb::WatchEventsRequest {
    pb::WatchEventsRequest { follow: true, ..pb::WatchEventsRequest::default() }
}

fn history() -> pb::WatchEventsRequest {
    pb::WatchEventsRequest::default()
}

async fn next(stream: &mut Streaming<pb::Event>) -> pb::Event {
    let next = tokio::time::timeout(TIMEOUT, stream.next()).await;
    next.expect("an event arrives before the timeout")
        .expect("the stream is still open")
        .expect("the stream yields no error")
}

async fn all(controller: &Controller, request: pb::WatchEventsRequest) -> Vec<pb::Event> {
    let stream = controller.admin().watch_events(request).await.unwrap().into_inner();
    stream.map(Result::unwrap).collect().await
}

/// Creates a cluster, which emits one event.
fn create_cluster(controller: &Controller, name: &str) {
    let cluster = Cluster {
        name: ClusterName::new(name),
        status: ClusterStatus::Active,
        created_at: Timestamp::from_unix_ms(NOW_MS),
        spec: Default::default(),
    };
    controller.consensus.apply(Command::CreateCluster(cluster)).unwrap();
}

cases!(
    "admin",
    (WatchEvents, Succeeded, without_follow_the_stream_ends_after_the_history, async |controller| {
        controller.define(small_definition("small")).await;
        controller.join("a").await;
        controller.run("small").await;
        controller.serve("web", "small", 0).await;
        let events = all(&controller, history()).await;
        assert!(events.is_sorted_by_key(|event| event.revision), "{events:?}");
        let kinds: Vec<&str> = events.iter().map(|event| event.resource_kind.as_str()).collect();
        assert_eq!(kinds, ["cluster", "container-instance", "task", "service"]);
        assert_eq!((events[3].service.as_str(), events[3].cluster.as_str()), ("web", "default"));
    }),
    (WatchEvents, Succeeded, new_events_follow_the_history_without_gaps_or_duplicates, async |controller| {
        let mut stream = controller.admin().watch_events(watch()).await.unwrap().into_inner();
        assert_eq!(next(&mut stream).await.resource_id, "default");
        for number in 0..2_000 {
            create_cluster(&controller, &format!("c{number}"));
        }
        for number in 0..2_000 {
            assert_eq!(next(&mut stream).await.resource_id, format!("c{number}"));
        }
        assert!(stream.next().now_or_never().is_none(), "nothing else happened");
        create_cluster(&controller, "last");
        assert_eq!(next(&mut stream).await.resource_id, "last");
    }),
    (WatchEvents, Succeeded, events_are_filtered_by_cluster_service_and_age, async |controller| {
        controller.define(small_definition("small")).await;
        controller.serve("web", "small", 0).await;
        controller.advance_clock(100);
        create_cluster(&controller, "other");
        let ids =
            |events: Vec<pb::Event>| events.into_iter().map(|event| event.resource_id).collect::<Vec<_>>();
        let of_cluster = pb::WatchEventsRequest { cluster: "other".into(), ..history() };
        assert_eq!(ids(all(&controller, of_cluster).await), ["other"]);
        let of_service = pb::WatchEventsRequest { service: "web".into(), ..history() };
        assert_eq!(ids(all(&controller, of_service).await), ["web"]);
        let young = pb::WatchEventsRequest { since_seconds: Some(50), ..history() };
        assert_eq!(ids(all(&controller, young).await), ["other"]);
    }),
    (WatchEvents, Succeeded, a_lagging_client_gets_a_data_loss_error, async |controller| {
        let mut stream = controller.admin().watch_events(watch()).await.unwrap().into_inner();
        next(&mut stream).await;
        // Overflow the event history without yielding to the server, so that the watch's position is evicted.
        for number in 0..=HISTORY_ENTRIES {
            create_cluster(&controller, &format!("c{number}"));
        }
        let error = tokio::time::timeout(TIMEOUT, stream.next()).await.unwrap().unwrap().unwrap_err();
        assert_eq!(error.code(), Code::DataLoss);
        assert!(error.message().contains("Open the stream again"), "{error}");
    }),
    (WatchEvents, Rejected, a_cluster_must_have_a_proper_name, async |controller| {
        let answer = controller
            .admin()
            .watch_events(pb::WatchEventsRequest { cluster: "a b".into(), ..watch() })
            .await;
        assert_eq!(exception(answer), "InvalidParameterException");
    }),
);
