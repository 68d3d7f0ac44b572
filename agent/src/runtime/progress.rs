//! Tracks the progress of an image pull, which the pull updates and other code reads.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::limits::LAYERS_PER_IMAGE;

/// The download progress of each layer of an image.
#[derive(Debug, Default)]
pub struct PullProgress {
    layers: Mutex<BTreeMap<String, Layer>>,
    /// The digest to which the registry has resolved the reference.
    digest: Mutex<Option<String>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Layer {
    bytes: u64,
    total_bytes: u64,
    is_done: bool,
}

/// A snapshot of an image pull's progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The number of layers that the registry has reported.
    pub layers: u32,
    /// The number of layers that are complete on the host.
    pub layers_done: u32,
    /// The bytes downloaded so far.
    pub bytes: u64,
    /// The total size of the layers whose size is known.
    pub total_bytes: u64,
}

// === impl PullProgress ===

impl PullProgress {
    pub fn record_digest(&self, digest: &str) {
        *self.digest.lock() = Some(digest.to_owned());
    }

    pub fn digest(&self) -> Option<String> {
        self.digest.lock().clone()
    }

    /// Records that the image has this layer.
    pub fn add_layer(&self, layer: &str) {
        self.change(layer, |_| {});
    }

    /// Records how many bytes of a layer have been downloaded, and its total size.
    pub fn record_bytes(&self, layer: &str, bytes: u64, total_bytes: u64) {
        self.change(layer, |layer| {
            layer.bytes = layer.bytes.max(bytes);
            layer.total_bytes = layer.total_bytes.max(total_bytes);
        });
    }

    /// Records that a layer is fully downloaded but not yet unpacked.
    pub fn downloaded(&self, layer: &str) {
        self.change(layer, |layer| layer.bytes = layer.total_bytes);
    }

    /// Records that a layer is complete on the host.
    pub fn done(&self, layer: &str) {
        self.change(layer, |layer| {
            layer.bytes = layer.total_bytes;
            layer.is_done = true;
        });
    }

    /// Returns the progress summed over all layers.
    pub fn snapshot(&self) -> Progress {
        let layers = self.layers.lock();
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        Progress {
            layers: count(layers.len()),
            layers_done: count(layers.values().filter(|layer| layer.is_done).count()),
            bytes: layers.values().map(|layer| layer.bytes).sum(),
            total_bytes: layers.values().map(|layer| layer.total_bytes).sum(),
        }
    }

    fn change(&self, layer: &str, change: impl FnOnce(&mut Layer)) {
        let mut layers = self.layers.lock();
        if layers.len() < LAYERS_PER_IMAGE || layers.contains_key(layer) {
            change(layers.entry(layer.to_owned()).or_default());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_summed_over_layers_and_never_decreases() {
        let progress = PullProgress::default();
        progress.done("there-already");
        progress.add_layer("waits");
        progress.record_bytes("comes", 30, 100);
        progress.record_bytes("comes", 10, 100);
        let half = Progress { layers: 3, layers_done: 1, bytes: 30, total_bytes: 100 };
        assert_eq!(progress.snapshot(), half);
        progress.downloaded("comes");
        assert_eq!(progress.snapshot(), Progress { bytes: 100, ..half });
        progress.done("comes");
        assert_eq!(progress.snapshot(), Progress { bytes: 100, layers_done: 2, ..half });
    }

    #[test]
    fn the_number_of_tracked_layers_is_bounded() {
        let progress = PullProgress::default();
        for number in 0..LAYERS_PER_IMAGE + 10 {
            progress.add_layer(&number.to_string());
        }
        assert_eq!(usize::try_from(progress.snapshot().layers), Ok(LAYERS_PER_IMAGE));
    }
}
