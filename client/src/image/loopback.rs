//! Exports an image with `docker push`, to a registry that this program serves on a loopback port.
//!
//! Docker asks a registry which layers it has, and sends only the others, whereas `docker save` writes them all. It accepts
//! plain HTTP on loopback without any configuration. `docs/design/images-and-objects.md` has the reasons.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use tokio::net::TcpListener;

use super::cache::{self, Cache};
use super::docker::{self, LocalImage};
use super::export::Export;
use super::limits::LOOPBACK_TIMEOUT;
use super::repository::{Mode, Repository};
use super::temporary_tag;

mod received;
mod server;

use server::Server;

/// The file in the cache folder that has the port of the last export.
const PORT_FILE: &str = "export-port";

/// Returns the platforms of an image, each without the layers that `repository` has. Returns `None` if Docker cannot
/// push here, for example because it runs in a virtual machine.
pub(super) async fn export(
    home: &Path,
    image: &LocalImage,
    repository: &Repository,
    mode: Mode,
) -> Option<Vec<Export>> {
    // A remote Docker would send the image to whatever listens on that port of its own machine.
    if !docker::is_local().await {
        return None;
    }
    let listener = listen(home).await?;
    let address = listener.local_addr().ok()?;
    let server = Arc::new(Server::new(repository.clone(), Cache::load(home), mode));

    let tag = temporary_tag::new(&repository_at(&address.port().to_string()));
    docker::tag(&image.id, &tag).await;
    let is_unreached = async {
        tokio::time::sleep(LOOPBACK_TIMEOUT).await;
        !server.was_reached()
    };
    let printed = tokio::select! {
        // Cancel-safe: none of the three is resumed, and a `docker` command is killed when it is dropped.
        printed = docker::push(&tag) => printed.ok(),
        _ = axum::serve(listener, server.router()).into_future() => None,
        true = is_unreached => None,
    };
    docker::untag(&tag).await;

    server.take_received().images(&printed?, &image.id)
}

/// Returns Docker's name for the repository of the loopback registry on a port.
pub(super) fn repository_at(port: &str) -> String {
    format!("{}:{port}/{}", Ipv4Addr::LOCALHOST, server::REPOSITORY)
}

/// Listens on the port of the last export if that is free. Docker's classic image store asks for a layer below 10 MB
/// only at an address to which it has pushed that layer before.
async fn listen(home: &Path) -> Option<TcpListener> {
    let file = cache::folder(home).join(PORT_FILE);
    let last_port = std::fs::read_to_string(&file).ok().and_then(|text| text.parse::<u16>().ok());
    if let Some(port) = last_port
        && let Ok(listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await
    {
        return Some(listener);
    }

    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.ok()?;
    let port = listener.local_addr().ok()?.port();
    // A read-only home directory must not fail a push.
    let _ =
        std::fs::create_dir_all(cache::folder(home)).and_then(|()| std::fs::write(&file, port.to_string()));
    Some(listener)
}
