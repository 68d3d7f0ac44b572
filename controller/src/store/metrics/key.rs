//! The storage key of a metric: its region, namespace, name, dimensions and unit.

use berth_types::cloudwatch::metric::Metric;
use berth_types::core::arn::fnv128;
use berth_validation::cloudwatch::samples::is_built_in;

/// The identity of a stored metric.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) region: String,
    pub(super) metric: Metric,
    pub(super) unit: String,
}

/// The separator between the strings of an encoded key. Names never contain it.
const SEPARATOR: char = '\u{0}';

/// The prefix of the pseudo-unit under which a histogram bucket's sample count is stored. No real unit starts with it.
const BUCKET: char = '~';

/// Returns the pseudo-unit under which the sample count of a histogram bucket is stored.
pub(crate) fn bucket_unit(bucket: usize) -> String {
    format!("{BUCKET}{bucket}")
}

// === impl Key ===

impl Key {
    /// Returns the histogram bucket whose sample count this key stores, or `None` for an ordinary metric.
    pub(super) fn bucket(&self) -> Option<usize> {
        self.unit.strip_prefix(BUCKET)?.parse().ok()
    }

    /// Returns whether the metric belongs to a single task, and so stops when the task does.
    pub(super) fn is_per_task(&self) -> bool {
        self.metric.dimensions.contains_key(TASK)
    }

    /// Returns whether Berth itself publishes the metric.
    pub(super) fn is_built_in(&self) -> bool {
        is_built_in(&self.metric.namespace)
    }

    /// Encodes the key as NUL-separated strings.
    pub(super) fn encode(&self) -> Vec<u8> {
        let own = [&self.region, &self.unit, &self.metric.namespace, &self.metric.name];
        let dimensions = self.metric.dimensions.iter().flat_map(|(name, value)| [name, value]);
        let texts: Vec<&str> = own.into_iter().chain(dimensions).map(String::as_str).collect();
        texts.join(&SEPARATOR.to_string()).into_bytes()
    }

    /// Decodes a key written by [`Self::encode`]. Returns `None` if the bytes are malformed.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut texts = std::str::from_utf8(bytes).ok()?.split(SEPARATOR).map(str::to_owned);
        let (region, unit, namespace, name) = (texts.next()?, texts.next()?, texts.next()?, texts.next()?);
        let mut dimensions = std::collections::BTreeMap::new();
        while let Some(name) = texts.next() {
            dimensions.insert(name, texts.next()?);
        }
        Some(Self { region, metric: Metric { namespace, name, dimensions }, unit })
    }

    /// Returns a 128-bit hash of the key. Collisions are possible, but unlikely.
    pub(super) fn hash(&self) -> u128 {
        fnv128(&self.encode())
    }
}

/// The name of the dimension that marks per-task metrics.
pub(crate) const TASK: &str = "TaskId";
