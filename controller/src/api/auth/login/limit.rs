//! Limits the steps of logins per client address. They need no credentials, and most cause a request to the provider.

use std::collections::BTreeMap;
use std::net::IpAddr;

use berth_process::token_bucket::{Rate, TokenBucket};
use berth_types::core::error::{ApiError, Exception};
use parking_lot::Mutex;

use crate::limits::LOGIN_ADDRESSES;

/// Enough for 25 device flows at once behind one address.
const RATE: Rate = Rate { per_second: 5.0, burst: 50.0 };

#[derive(Default)]
pub(crate) struct LoginLimit(Mutex<BTreeMap<Option<IpAddr>, TokenBucket>>);

// === impl LoginLimit ===

impl LoginLimit {
    pub(super) fn admit(&self, from: Option<IpAddr>) -> Result<(), ApiError> {
        let mut buckets = self.0.lock();
        if buckets.len() >= LOGIN_ADDRESSES {
            buckets.clear();
        }
        if buckets.entry(from).or_insert_with(|| TokenBucket::full(RATE)).take(RATE) {
            return Ok(());
        }
        Err(ApiError::new(Exception::Throttling, "Rate exceeded: too many logins from this address."))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_address_does_not_use_up_the_limit_of_another() {
        let limit = LoginLimit::default();
        let admitted =
            |last: u8| (0..60).filter(|_| limit.admit(Some(IpAddr::from([10, 0, 0, last]))).is_ok()).count();
        assert_eq!([1, 1, 2].map(admitted), [50, 0, 50]);
    }
}
