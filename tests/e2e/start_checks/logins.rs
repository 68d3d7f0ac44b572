//! A cluster's login must cost its images nothing: neither prefetching, nor the pull of those that are public.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};

use super::*;

/// Starts a registry that, like Docker Hub, gives a token to anonymous clients and none to an expired login. It redirects
/// to the open registry at `content`. Returns its address.
fn start_hub(content: &str) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    let content = content.to_owned();
    std::thread::spawn(move || {
        listener.incoming().flatten().for_each(|stream| drop(respond(&stream, &content)))
    });
    Ok(address)
}

fn respond(mut stream: &TcpStream, content: &str) -> Result<()> {
    const DENIAL: &str =
        r#"{"errors": [{"code": "UNAUTHORIZED", "message": "incorrect username or password"}]}"#;
    let mut reader = BufReader::new(stream);
    // Docker tries TLS first.
    ensure!(reader.fill_buf()?.first().is_some_and(u8::is_ascii_uppercase));
    let head = Vec::from_iter(reader.lines().map_while(Result::ok).take_while(|line| !line.is_empty()));
    let path = head.first().and_then(|line| line.split(' ').nth(1)).context("there is no request")?;
    let has_credentials = head.iter().any(|line| line.starts_with("Authorization:"));
    let challenge =
        format!(r#"www-authenticate: Bearer realm="http://{}/token",service="hub""#, stream.local_addr()?);
    let (status, header, body) = match (path.starts_with("/token"), has_credentials) {
        (true, false) => ("200 OK", "cache-control: no-store".to_owned(), r#"{"token": "anonymous"}"#),
        (false, true) => ("307 Temporary Redirect", format!("location: http://{content}{path}"), ""),
        (true, true) | (false, false) => ("401 Unauthorized", challenge, DENIAL),
    };
    let headers = format!("{header}\r\ncontent-type: application/json\r\ncontent-length: {}", body.len());
    Ok(write!(stream, "HTTP/1.1 {status}\r\n{headers}\r\nconnection: close\r\n\r\n{body}")?)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_login_does_not_break_a_public_image() -> Result<()> {
    let Some(program) = require_registry().filter(|_| require_docker()) else { return Ok(()) };
    let registry = Registry::start(&program).await?;
    registry.push(&Engine::local(), "berth-app:1", "app:1")?;
    let hub = start_hub(registry.address())?;
    let fleet = two_hosts().await;

    let (code, messages) = log_in(&fleet, &hub, "expired", &[]).await?;
    assert!(code != 0 && messages.contains("denies this login"), "{messages}");
    let (code, messages) = log_in(&fleet, &hub, "gitlab-ci-token", &["--no-verify"]).await?;
    assert!(code == 0 && messages.contains("this token expires with its job"), "{messages}");
    let image = format!("{hub}/app:1");
    deploy(&fleet, &image).await?;
    fleet.finish().await;
    Engine::local().docker(&["rmi", &image]).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_private_image_is_prefetched() -> Result<()> {
    let Some(program) = require_registry().filter(|_| require_docker()) else { return Ok(()) };
    let registry = Registry::start_private(&program).await?;
    registry.push(&Engine::local(), "berth-app:1", "app:1")?;
    let image = registry.reference("app:1");
    let fleet = Fleet::builder().controllers(1).agents(1).start().await;
    assert_eq!(log_in(&fleet, registry.address(), Registry::login().0, &[]).await?.0, 0);
    let container = json!({"name": "app", "image": image, "memory": 1 << 22});
    let definition = json!({"family": "huge", "containerDefinitions": [container]});
    fleet.berth_piped(&["task-definition", "register", "-f", "-"], definition.to_string().as_bytes()).await?;
    fleet.create_service(&ServiceSpec::new("huge", 1)).await?;
    until("the image is on the host", SOON, async || Engine::local().docker(&["image", "inspect", &image]))
        .await;
    assert!(fleet.containers(0)?.is_empty(), "no host is large enough to run it");
    assert_eq!(fleet.files_with(Registry::login().1), Vec::<std::path::PathBuf>::new());
    fleet.finish().await;
    Ok(())
}
