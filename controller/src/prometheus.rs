//! Remote write 1.0, in which those who speak Prometheus send each other samples: a message packed with snappy.
//! Source: Prometheus documentation, "Prometheus Remote-Write 1.0 specification".

use prost::Message;

/// Samples of any number of series.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct WriteRequest {
    /// Each has its samples.
    #[prost(message, repeated, tag = "1")]
    pub(crate) series: Vec<Series>,
}

/// Samples that have all labels in common.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Series {
    /// By name.
    #[prost(message, repeated, tag = "1")]
    pub(crate) labels: Vec<Label>,
    /// By time.
    #[prost(message, repeated, tag = "2")]
    pub(crate) samples: Vec<Sample>,
}

/// One of the texts by which series are told apart. The name of the metric is `__name__`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub(crate) struct Label {
    /// Which.
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    /// Never empty.
    #[prost(string, tag = "2")]
    pub(crate) value: String,
}

/// A figure and its time.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Sample {
    /// NaN where a series ends.
    #[prost(double, tag = "1")]
    pub(crate) value: f64,
    /// Milliseconds since 1970.
    #[prost(int64, tag = "2")]
    pub(crate) at_ms: i64,
}

/// Why a message cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unreadable {
    #[error("invalid snappy compression: {0}")]
    Snappy(#[from] snap::Error),
    #[error("invalid WriteRequest: {0}")]
    Message(#[from] prost::DecodeError),
    #[error("the decompressed size exceeds {0} bytes")]
    TooLarge(usize),
}

/// The CloudWatch namespace of samples that arrive by remote write.
pub(crate) const NAMESPACE: &str = "Prometheus";

/// The label with the name of the metric.
pub(crate) const NAME: &str = "__name__";

// === impl WriteRequest ===

impl WriteRequest {
    /// As it is sent.
    pub(crate) fn pack(&self) -> Vec<u8> {
        let packed = snap::raw::Encoder::new().compress_vec(&self.encode_to_vec());
        packed.expect("a message is smaller than 4 GiB")
    }

    /// What was packed into these bytes, if that is not larger than a limit.
    pub(crate) fn unpack(bytes: &[u8], limit: usize) -> Result<Self, Unreadable> {
        if snap::raw::decompress_len(bytes)? > limit {
            return Err(Unreadable::TooLarge(limit));
        }
        Ok(Self::decode(snap::raw::Decoder::new().decompress_vec(bytes)?.as_slice())?)
    }
}
