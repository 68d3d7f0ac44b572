//! Tests of a proxy's session with a busy controller that delays its first table, and with frozen ones.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use berth_process::clock::Clock;
use berth_process::net::{self, BoxedIo, Listen};
use berth_process::shutdown::OnError;
use berth_proto::traffic::v1::proxies_server::{Proxies, ProxiesServer};
use berth_proto::traffic::v1::{
    AuthenticateUserRequest, AuthenticateUserResponse, KeepAccessLogRequest, KeepAccessLogResponse,
};
use tonic::{Request, Response};

use super::*;

/// A mock controller that hands each session's reports to the test, and never sends a table.
#[derive(Clone)]
struct BusyController(mpsc::Sender<Streaming<Report>>);

struct Connections(mpsc::Receiver<BoxedIo>);

impl Proxies for BusyController {
    type SessionStream = futures::stream::Pending<Result<Table, Status>>;

    async fn session(
        &self,
        request: Request<Streaming<Report>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        self.0.send(request.into_inner()).await.unwrap();
        Ok(Response::new(futures::stream::pending()))
    }

    async fn authenticate_user(
        &self,
        _: Request<AuthenticateUserRequest>,
    ) -> Result<Response<AuthenticateUserResponse>, Status> {
        Err(Status::unimplemented("no logins"))
    }

    async fn keep_access_log(
        &self,
        _: Request<KeepAccessLogRequest>,
    ) -> Result<Response<KeepAccessLogResponse>, Status> {
        Err(Status::unavailable("busy"))
    }
}

impl Listen for Connections {
    async fn accept(&mut self) -> io::Result<(BoxedIo, SocketAddr)> {
        Ok((self.0.recv().await.ok_or(io::ErrorKind::NotConnected)?, self.local_addr()?))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(([127, 0, 0, 1], 0).into())
    }
}

/// Starts a proxy, and returns the reports of its first session. Only the controller `busy:7400` answers.
async fn connect(controllers: &[&str]) -> Streaming<Report> {
    let ((dialled, connections), (opened, mut sessions)) = (mpsc::channel(2), mpsc::channel(1));
    let connector = Connector::custom(Arc::new(move |address| {
        if address != "busy:7400" {
            return Box::pin(std::future::pending());
        }
        let (near, far) = tokio::io::duplex(1 << 16);
        dialled.try_send(Box::new(far) as BoxedIo).unwrap();
        Box::pin(std::future::ready(Ok(Box::new(near) as BoxedIo)))
    }));
    let (shutdown, routes) =
        (Shutdown::new(), tonic::service::Routes::new(ProxiesServer::new(BusyController(opened))));
    let serving = shutdown.clone();
    shutdown.spawn("controller", OnError::Log, async move {
        net::serve(routes, Connections(connections), None, &serving).await
    });
    let (controllers, signer) = (
        controllers.iter().map(ToString::to_string).collect(),
        Signer::new("key", "secret", Clock::simulated(0)),
    );
    let session =
        Session::simulated(controllers, connector, signer, "host".to_owned(), &shutdown, Box::new(|_| {}));
    let running = Box::pin(session.run(shutdown.token().clone()));
    shutdown.spawn("proxy", OnError::Log, async move {
        running.await;
        io::Result::Ok(())
    });
    sessions.recv().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn frozen_controllers_are_not_waited_for_while_another_serves() {
    let mut controllers = vec!["frozen:7400"; 50];
    controllers.push("busy:7400");
    timeout(Duration::from_millis(1_500), connect(&controllers)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn only_heartbeats_follow_the_first_report_until_there_is_a_table() {
    let (mut reports, mut heartbeats) = (connect(&["busy:7400"]).await, Vec::new());
    for _ in 0..4 {
        heartbeats
            .push(timeout(REPORT_INTERVAL * 2, reports.message()).await.unwrap().unwrap().unwrap().is_beat);
    }
    assert_eq!(heartbeats, [false, true, true, true]);
}
