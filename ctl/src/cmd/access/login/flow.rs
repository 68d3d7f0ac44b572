//! The two ways to log in: a browser that returns to a loopback port (RFC 8252), and a device code (RFC 8628).

use std::io::IsTerminal as _;
use std::net::Ipv4Addr;
use std::pin::pin;
use std::time::Duration;

use axum::Router;
use axum::extract::RawQuery;
use axum::routing::get;
use berth_process::oidc::Callback;
use berth_proto::admin::v1::{CompleteLoginRequest, CompleteLoginResponse, StartLoginRequest};
use futures::FutureExt as _;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use crate::client::Client;
use crate::context::Context;
use crate::failure::{Failure, OrUsage as _};

/// A fixed port, because many providers compare the whole redirect URI.
pub(crate) const PORT: u16 = 7419;
/// Source: RFC 8628, section 3.5.
const SLOW_DOWN: Duration = Duration::from_secs(5);
/// How long the browser gets to read the last page.
const LINGER: Duration = Duration::from_secs(1);

/// The query string of a redirect, and the way to send the browser its page.
type Redirect = (String, oneshot::Sender<&'static str>);

pub(crate) fn redirect_uri(port: u16) -> String {
    format!("http://127.0.0.1:{port}/callback")
}

pub(super) async fn browser(
    context: &Context,
    client: &Client,
    role: String,
    port: u16,
) -> Result<CompleteLoginResponse, Failure> {
    let listening = || format!("listening on 127.0.0.1:{port}");
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.or_usage(listening);
    let listener =
        listener.map_err(|failure| failure.hint("end the other `berth login`, or use --device or --port"))?;
    let redirect_uri = redirect_uri(listener.local_addr().or_usage(listening)?.port());
    let started = client.call(StartLoginRequest { redirect_uri }).await?;
    context.output.prompt(&format!(
        "Log in at this address, or use --device if this machine has no browser:\n  {}",
        started.url
    ));
    if std::io::stderr().is_terminal() && started.url.starts_with("https://") {
        crate::cmd::setup::console::open(&started.url);
    }
    let ((sender, mut redirects), (stop, stopped)) = (mpsc::channel(1), oneshot::channel::<()>());
    let server =
        axum::serve(listener, router(started.state, sender)).with_graceful_shutdown(stopped.map(drop));
    let mut server = pin!(server.into_future());
    let (ticket, patience) = (started.ticket, Duration::from_secs(started.expires_in_seconds.into()));
    let login = async {
        let redirect = timeout(patience, redirects.recv()).await.ok().flatten();
        let (callback_query, page) =
            redirect.ok_or_else(|| Failure::timed_out("the login was not completed in time"))?;
        let result = client.call(CompleteLoginRequest { ticket, callback_query, role }).await;
        let result = result.and_then(|it| {
            if it.session.is_some() { Ok(it) } else { Err(Failure::rejected("the login is not complete")) }
        });
        let _ = page.send(if result.is_ok() {
            "You are logged in to Berth. You can close this tab."
        } else {
            "The login failed. Your terminal shows why."
        });
        result
    };
    let result = tokio::select! {
        // Cancelled only if the server fails, and then no redirect can arrive.
        result = login => result,
        // Borrowed, so it continues below.
        _ = &mut server => return Err(Failure::usage(format!("{} failed", listening()))),
    };
    drop(stop);
    let _ = timeout(LINGER, server).await;
    result
}

/// Polls until the person has decided, or the controller reports that the code has expired.
pub(super) async fn device(
    context: &Context,
    client: &Client,
    role: String,
) -> Result<CompleteLoginResponse, Failure> {
    let started = client.call(StartLoginRequest::default()).await.map_err(|failure| {
        if !failure.is("IDPRejectedClaimException") {
            return failure;
        }
        failure.hint(format!(
            "the client may have no device flow: run `ssh -L {PORT}:127.0.0.1:{PORT}`, and add --browser"
        ))
    })?;
    context.output.prompt(&format!(
        "Open this address on any device, and confirm the code {}:\n  {}",
        started.user_code, started.url
    ));
    let request = CompleteLoginRequest { ticket: started.ticket, callback_query: String::new(), role };
    let (client, mut interval) = (client.for_waits(), Duration::from_secs(started.interval_seconds.into()));
    loop {
        sleep(interval).await;
        match client.call(request.clone()).await {
            Ok(response) if response.session.is_some() => return Ok(response),
            Ok(response) if response.slow_down => interval += SLOW_DOWN,
            Ok(_) => {}
            Err(failure)
                if failure.is("IDPCommunicationErrorException") || failure.is("ThrottlingException") =>
            {
                context.output.note(&format!("Retrying after {}", failure.message));
                interval += SLOW_DOWN;
            }
            Err(failure) => return Err(failure),
        }
    }
}

/// Any page can make the browser call the port, so a request without the login's `state` does not end the wait.
fn router(state: String, redirects: mpsc::Sender<Redirect>) -> Router {
    let respond = move |RawQuery(query): RawQuery| {
        let (sender, page) = oneshot::channel();
        if let Some(query) = query.filter(|query| Callback::parse(query).state.as_ref() == Some(&state)) {
            let _ = redirects.try_send((query, sender));
        }
        async move { page.await.unwrap_or("This is not the login that Berth is waiting for.") }
    };
    Router::new().route("/callback", get(respond))
}
