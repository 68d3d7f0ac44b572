//! The latency histogram that proxies report to controllers.
//!
//! There are four buckets for each doubling, so a bucket gives a duration to within about 10%, up to four minutes.

/// The number of histogram buckets. The last bucket also holds all longer durations.
pub const BUCKETS: usize = 108;

/// Returns the bucket of a duration in microseconds.
pub fn bucket(micros: u64) -> usize {
    if micros < 4 {
        return usize::try_from(micros).unwrap_or(0);
    }
    let octave = micros.ilog2();
    let quarter = (micros >> (octave - 2)) & 3;
    let bucket = u64::from(octave - 1) * 4 + quarter;
    usize::try_from(bucket).unwrap_or(BUCKETS).min(BUCKETS - 1)
}

/// Returns the lower bound of a bucket, in microseconds.
pub fn begin(bucket: usize) -> u64 {
    let number = u64::try_from(bucket.min(BUCKETS)).unwrap_or(0);
    if number < 4 { number } else { (4 + number % 4) << (number / 4 - 1) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_fall_into_the_bucket_with_matching_bounds() {
        for bucket in 0..BUCKETS {
            assert_eq!(super::bucket(begin(bucket)), bucket);
            let last = begin(bucket + 1) - 1;
            assert_eq!(super::bucket(last), bucket, "{last}");
        }
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
    }
}
