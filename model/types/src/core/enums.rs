//! Validates the enum fields of requests.

use berth_proto::AwsName;

use crate::core::error::ApiError;

/// Converts the values of an enum list field such as `include`. Rejects numbers that the schema does not define.
pub fn members<E: TryFrom<i32> + AwsName>(member: &str, numbers: &[i32]) -> Result<Vec<E>, ApiError> {
    let read = |number: &i32| {
        E::try_from(*number).ok().filter(|value| !value.aws_name().is_empty()).ok_or_else(|| {
            let known: Vec<&str> = E::ALL.iter().map(|value| value.aws_name()).collect();
            ApiError::invalid(format!("{member} must be one of {}.", known.join(", ")))
        })
    };
    numbers.iter().map(read).collect()
}

/// Converts an optional enum field. Rejects a number that the schema does not define.
pub fn member<E: TryFrom<i32> + AwsName>(member: &str, number: Option<i32>) -> Result<Option<E>, ApiError> {
    Ok(members(member, number.as_slice())?.pop())
}
