//! Pulls images before their tasks arrive. The controller's latest request replaces earlier ones.

use std::sync::Arc;

use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::agent::v1 as wire;
use tokio::sync::watch;

use crate::task::hooks::image::Images;

/// The image prefetcher of one session, which stops when the session ends.
pub(super) struct Prefetch {
    wanted: watch::Sender<wire::Prefetch>,
    scope: Shutdown,
}

// === impl Prefetch ===

impl Prefetch {
    pub(super) fn new(images: Arc<Images>, scope: Shutdown) -> Self {
        let (wanted, mut changes) = watch::channel(wire::Prefetch::default());
        let token = scope.token().clone();
        scope.spawn::<_, std::convert::Infallible>("prefetch", OnError::Log, async move {
            let fetch = async {
                while changes.changed().await.is_ok() {
                    let wanted = changes.borrow_and_update().clone();
                    images.prefetch(&wanted).await;
                }
            };
            // Cancel-safe: a pull continues if a task is waiting for it. Otherwise the task that needs the image starts
            // the pull again.
            tokio::select! {
                () = token.cancelled() => {}
                () = fetch => {}
            }
            Ok(())
        });
        Self { wanted, scope }
    }

    /// Sets the images to prefetch, replacing any earlier request that has not been started.
    pub(super) fn set_images(&self, wanted: wire::Prefetch) {
        self.wanted.send_replace(wanted);
    }
}

impl Drop for Prefetch {
    fn drop(&mut self) {
        self.scope.trigger();
    }
}
