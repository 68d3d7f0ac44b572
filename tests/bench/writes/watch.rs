//! Compares with etcd the delay from the start of a write until the last watcher has it.
//!
//! Berth's write changes a tag of a service, and its event has the whole service. etcd's event has a value of 256 bytes.
//! The watchers share the connections of the write benchmark, and the stores take turns after every write.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use berth_client::Client;
use berth_proto::admin::v1::{ResourceKind, WatchResourcesRequest};
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::fleet::Fleet;
use futures::stream::{BoxStream, FuturesUnordered};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::time::{Instant, interval};

use super::{CONNECTIONS, Connection, start_etcds, start_fleet};
use crate::gauge::Gauge;

/// The number of events in each response.
pub(super) type Watcher = BoxStream<'static, Result<usize, tonic::Status>>;

const WRITES: usize = 30;
/// Lets one store finish its deferred work before the next is measured.
const PAUSE: Duration = Duration::from_millis(20);

pub(crate) async fn measure(gauge: &mut Gauge) -> Result<()> {
    let (mut fleets, mut builds) = (Vec::new(), Vec::new());
    for name in gauge.builds() {
        let fleet = Box::pin(start_fleet()).await;
        let clients = connect(&fleet).await?;
        match clients[0].open(WatchResourcesRequest::default()).await {
            Err(failure) if failure.is("UnknownOperationException") => crate::report(name, "has no watches"),
            opened => {
                drop(opened?);
                builds.push((name, Box::pin(create(clients[0].clone())).await?, clients));
                fleet.berth(&["service", "wait", "web"]).await?;
            }
        }
        fleets.push(fleet);
    }
    let (etcds, mut pause) = (start_etcds(&fleets[0]).await?, interval(PAUSE));
    for count in [1, 1_000] {
        let mut stores = Vec::new();
        for (name, tag, clients) in &builds {
            stores.push((*name, tag.clone(), watchers(clients, count).await?));
        }
        for (name, etcd) in &etcds {
            let put = etcd.connections(1).await?.remove(0);
            stores.push((name, Arc::new(move |_| put(0)), etcd.watchers(count).await?));
        }
        for number in 0..WRITES {
            stores.rotate_left(1);
            for (name, write, watchers) in &mut stores {
                pause.reset();
                pause.tick().await;
                let began = Instant::now();
                let all = async {
                    FuturesUnordered::from_iter(watchers.iter_mut().map(event))
                        .try_collect::<()>()
                        .await
                        .map(|()| began.elapsed())
                };
                let ((), delay) = tokio::try_join!(write(number), all)?;
                gauge.record(
                    &format!("from a write to the last of {count} watchers, ms"),
                    name,
                    delay.as_secs_f64() * 1e3,
                );
            }
        }
    }
    Ok(())
}

/// Returns clients that are spread over the controllers.
async fn connect(fleet: &Fleet) -> Result<Vec<Client>> {
    let (mut context, mut clients) = (fleet.library().await, Vec::new());
    for _ in 0..CONNECTIONS {
        clients.push(context.connect()?.client);
        context.overrides.endpoints.rotate_left(1);
    }
    Ok(clients)
}

/// Creates a service without tasks, and returns the function that changes its tag.
async fn create(client: Client) -> Result<Connection> {
    let web = || Some("web".to_owned());
    let container =
        ecs::ContainerDefinition { name: web(), image: web(), memory: Some(64), ..Default::default() };
    client
        .call(ecs::RegisterTaskDefinitionRequest {
            family: web(),
            container_definitions: vec![container],
            ..Default::default()
        })
        .await?;
    let request = ecs::CreateServiceRequest {
        service_name: web(),
        task_definition: web(),
        desired_count: Some(0),
        ..Default::default()
    };
    let arn = client.call(request).await?.service.and_then(|it| it.service_arn);
    Ok(Arc::new(move |number| {
        let tags = vec![ecs::Tag { key: web(), value: Some(number.to_string()) }];
        let (client, request) = (client.clone(), ecs::TagResourceRequest { resource_arn: arn.clone(), tags });
        Box::pin(async move { client.call(request).await.map(drop).context("TagResource") })
    }))
}

async fn watchers(clients: &[Client], count: usize) -> Result<Vec<Watcher>> {
    let mut all = Vec::new();
    for client in clients.iter().cycle().take(count) {
        let mut responses = client
            .open(WatchResourcesRequest { kinds: vec![ResourceKind::Service.into()], ..Default::default() })
            .await?;
        while responses.message().await?.context("the watch has ended")?.cursor.is_none() {}
        all.push(responses.map_ok(|it| it.events.len()).boxed());
    }
    Ok(all)
}

async fn event(watcher: &mut Watcher) -> Result<()> {
    while watcher.try_next().await?.context("the watch has ended")? == 0 {}
    Ok(())
}
