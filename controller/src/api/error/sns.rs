//! The gRPC codes of SNS's errors.

use berth_model::core::error::SnsError;
use tonic::Code;

pub(super) fn code(error: SnsError) -> Code {
    match error {
        SnsError::InvalidParameter => Code::InvalidArgument,
        SnsError::NotFound | SnsError::ResourceNotFound => Code::NotFound,
        SnsError::TopicLimitExceeded | SnsError::SubscriptionLimitExceeded | SnsError::TagLimitExceeded => {
            Code::ResourceExhausted
        }
    }
}
