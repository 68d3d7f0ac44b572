//! By what metrics are told apart: their region, what they are, and their unit.

use berth_model::cloudwatch::metric::Metric;
use berth_model::cloudwatch::validate::samples::is_built_in;
use berth_model::core::arn::fnv128;

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) region: String,
    pub(super) metric: Metric,
    pub(super) unit: String,
}

/// What stands between two texts. No name has it.
const END: char = '\u{0}';

/// What stands in the place of a unit for how many samples were in a bucket. No unit begins so.
const BUCKET: char = '~';

/// By which the samples of a bucket are kept.
pub(crate) fn bucket_unit(bucket: usize) -> String {
    format!("{BUCKET}{bucket}")
}

// === impl Key ===

impl Key {
    /// The bucket of which it has how many samples were in it; none where it is a metric that people know.
    pub(super) fn bucket(&self) -> Option<usize> {
        self.unit.strip_prefix(BUCKET)?.parse().ok()
    }

    /// Whether it is one of a single task, which ends.
    pub(super) fn is_of_task(&self) -> bool {
        self.metric.dimensions.contains_key(TASK)
    }

    /// Whether Berth itself publishes it.
    pub(super) fn is_built_in(&self) -> bool {
        is_built_in(&self.metric.namespace)
    }

    /// As bytes.
    pub(super) fn encode(&self) -> Vec<u8> {
        let own = [&self.region, &self.unit, &self.metric.namespace, &self.metric.name];
        let dimensions = self.metric.dimensions.iter().flat_map(|(name, value)| [name, value]);
        let texts: Vec<&str> = own.into_iter().chain(dimensions).map(String::as_str).collect();
        texts.join(&END.to_string()).into_bytes()
    }

    /// What [`Self::encode`] wrote.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut texts = std::str::from_utf8(bytes).ok()?.split(END).map(str::to_owned);
        let (region, unit, namespace, name) = (texts.next()?, texts.next()?, texts.next()?, texts.next()?);
        let mut dimensions = std::collections::BTreeMap::new();
        while let Some(name) = texts.next() {
            dimensions.insert(name, texts.next()?);
        }
        Some(Self { region, metric: Metric { namespace, name, dimensions }, unit })
    }

    /// Two may have the same, though that is not to be expected.
    pub(super) fn hash(&self) -> u128 {
        fnv128(&self.encode())
    }
}

/// The dimension of single tasks.
pub(crate) const TASK: &str = "TaskId";
