//! Tests of the HTTP client against real servers on loopback, and against a scripted transport with paused time.

use std::sync::atomic::{AtomicUsize, Ordering};

use axum::routing::{any, get};
use berth_process::net::{Listen as _, Protocol, bind, serve_as};
use berth_process::shutdown::{OnError, Shutdown};
use berth_process::tls::CertificateAuthority;

use super::*;

/// 2023-11-14 22:13:20 UTC.
const NOW_MS: i64 = 1_700_000_000_000;

fn client(ca: Option<&str>, transport: Option<Arc<dyn Transport>>) -> Client {
    Client::new(WebConnector::new(ca).unwrap(), Clock::manual(NOW_MS).0, transport).unwrap()
}

/// A transport that responds 429 with the given `Retry-After` value, and counts the requests.
#[derive(Debug)]
struct Busy(&'static str, AtomicUsize);

impl Transport for Busy {
    fn send(&self, _: Request<Bytes>) -> BoxFuture<'static, io::Result<Response<Bytes>>> {
        self.1.fetch_add(1, Ordering::SeqCst);
        let response = Response::builder().status(429).header("retry-after", self.0).body(Bytes::new());
        Box::pin(std::future::ready(Ok(response.unwrap())))
    }
}

#[test]
fn retry_after_is_seconds_or_a_date_and_has_a_limit() {
    let week = MAX_RETRY_AFTER.as_secs();
    let rows = [
        ("30", Some(30)),
        ("Tue, 14 Nov 2023 22:15:20 GMT", Some(120)),
        ("Tue, 14 Nov 2023 22:00:00 GMT", Some(0)),
        ("Fri, 31 Dec 9999 23:59:59 GMT", Some(week)),
        ("18446744073709551615", Some(week)),
        ("-1", None),
        ("soon", None),
    ];
    for (text, seconds) in rows {
        let headers = HeaderMap::from_iter([(header::RETRY_AFTER, text.parse().unwrap())]);
        assert_eq!(parse_retry_after(&headers, NOW_MS), seconds.map(Duration::from_secs), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_document_is_not_requested_again_before_its_retry_after() {
    let server = Arc::new(Busy("30", AtomicUsize::new(0)));
    let client = client(None, Some(Arc::clone(&server) as _));
    assert_eq!(client.get("https://a.example/keys").await.unwrap().0, 429);
    tokio::time::advance(Duration::from_secs(29)).await;
    assert!(matches!(client.get("https://a.example/keys").await, Err(Error::Deferred(_))));
    assert!(client.get("https://a.example/other").await.is_ok());
    tokio::time::advance(Duration::from_secs(1)).await;
    assert!(client.get("https://a.example/keys").await.is_ok());
    assert_eq!(server.1.load(Ordering::SeqCst), 3);
}

#[tokio::test]
async fn trust_redirects_sizes_and_errors_over_a_real_connection() {
    let shutdown = Shutdown::new();
    let authority = CertificateAuthority::generate("hooks").unwrap();
    let certificate = authority.issue(&["127.0.0.1".to_owned()]).unwrap();
    let listen = bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let base = format!("https://{}", listen.local_addr().unwrap());
    let router = axum::Router::new()
        .route("/echo", any(|body: String| async { body }))
        .route("/", get(|uri: http::Uri| async move { uri.to_string() }))
        .route("/moved", get(|| async { axum::response::Redirect::temporary("/echo") }))
        .route("/large", get(|| async { vec![0_u8; WEB_RESPONSE_BYTES + 1] }));
    let scope = shutdown.clone();
    shutdown.spawn("server", OnError::Shutdown, async move {
        serve_as(Protocol::Http1, router.into(), listen, Some(&certificate), &scope).await
    });
    let trusting = client(Some(&authority.certificate_pem), None);
    let request = post_json(&format!("{base}/echo?a=b"), "{}".into()).unwrap();
    assert_eq!(trusting.send(request, Body::Read, WEB_TIMEOUT).await.unwrap().body(), "{}");
    assert_eq!(trusting.get(&format!("{base}?token=1")).await.unwrap().1, "/?token=1");
    assert_eq!(trusting.get(&format!("{base}/moved")).await.unwrap().0, 307);
    assert!(matches!(trusting.get(&format!("{base}/large")).await, Err(Error::TooLarge)));
    assert!(matches!(trusting.get("ftp://127.0.0.1/").await, Err(Error::Url)));
    let error = client(None, None).get(&format!("{base}/secret-path")).await.unwrap_err();
    let text = chain(&error).to_string();
    assert!(text.contains("UnknownIssuer") && !text.contains("secret-path"), "{text}");
    shutdown.drain(Duration::from_secs(5)).await.unwrap();
}

#[test]
fn only_loopback_hosts_bypass_the_proxy() {
    let rows = [("localhost", true), ("127.0.0.9:80", true), ("[::1]", true), ("localhost.example", false)];
    for (host, expected) in rows {
        assert_eq!(is_loopback(&Url::parse(&format!("http://{host}/")).unwrap()), expected, "{host}");
    }
}
