//! The messages of Prometheus remote write 1.0: samples in protobuf, compressed with snappy. Source: Prometheus
//! documentation, "Prometheus Remote-Write 1.0 specification".

use prost::Message;

/// A remote write request, with the samples of any number of time series.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct WriteRequest {
    #[prost(message, repeated, tag = "1")]
    pub(crate) series: Vec<Series>,
}

/// A time series: the samples that have the same set of labels.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Series {
    /// The labels, sorted by name.
    #[prost(message, repeated, tag = "1")]
    pub(crate) labels: Vec<Label>,
    /// The samples, sorted by time.
    #[prost(message, repeated, tag = "2")]
    pub(crate) samples: Vec<Sample>,
}

/// A label that identifies a time series. The label `__name__` holds the name of the metric.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub(crate) struct Label {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    /// The label's value. Never empty.
    #[prost(string, tag = "2")]
    pub(crate) value: String,
}

/// A value and its timestamp.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Sample {
    /// The sample's value. NaN marks the end of a series.
    #[prost(double, tag = "1")]
    pub(crate) value: f64,
    /// The Unix time in milliseconds.
    #[prost(int64, tag = "2")]
    pub(crate) at_ms: i64,
}

/// The reason why a remote write request cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UnpackError {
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
    /// Encodes the request as snappy-compressed protobuf.
    pub(crate) fn pack(&self) -> Vec<u8> {
        let packed = snap::raw::Encoder::new().compress_vec(&self.encode_to_vec());
        packed.expect("a message is smaller than 4 GiB")
    }

    /// Decompresses and decodes a request. Fails if its decompressed size exceeds `limit`.
    pub(crate) fn unpack(bytes: &[u8], limit: usize) -> Result<Self, UnpackError> {
        if snap::raw::decompress_len(bytes)? > limit {
            return Err(UnpackError::TooLarge(limit));
        }
        Ok(Self::decode(snap::raw::Decoder::new().decompress_vec(bytes)?.as_slice())?)
    }
}
