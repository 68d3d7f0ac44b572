//! `GetRandomPassword`: chooses the characters that a password may contain. The caller supplies the randomness.

use berth_proto::secretsmanager::v1 as pb;
use berth_types::core::error::{ApiError, Exception};

/// The default and maximum password length. Source: Secrets Manager API, `PasswordLength`.
const DEFAULT_LENGTH: i64 = 32;
const MAX_LENGTH: i64 = 4_096;

const UPPERCASE: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZ";
const LOWERCASE: &str = "abcdefghijklmnopqrstuvwxyz";
const NUMBERS: &str = "0123456789";
const PUNCTUATION: &str = "!\"#$%&'()*+,-./:;<=>?@[\\]^_`{|}~";

/// The length and allowed characters of a random password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PasswordSpec {
    length: usize,
    /// Character classes that must each appear at least once in the password.
    required: Vec<Vec<char>>,
    /// All characters that the password may contain.
    all: Vec<char>,
}

/// Validates a `GetRandomPassword` request, and returns the password's length and allowed characters.
pub fn parse_spec(request: &pb::GetRandomPasswordRequest) -> Result<PasswordSpec, ApiError> {
    let length = request.password_length.unwrap_or(DEFAULT_LENGTH);
    let length = usize::try_from(length).ok().filter(|_| (1..=MAX_LENGTH).contains(&length)).ok_or_else(|| {
        let bound = if length < 1 { "greater than or equal to 1" } else { "less than or equal to 4096" };
        let text = format!(
            "1 validation error detected: Value '{length}' at 'passwordLength' failed to satisfy constraint: Member must \
             have value {bound}"
        );
        ApiError::new(Exception::Validation, text)
    })?;
    let kinds = [
        (UPPERCASE, request.exclude_uppercase()),
        (LOWERCASE, request.exclude_lowercase()),
        (NUMBERS, request.exclude_numbers()),
        (PUNCTUATION, request.exclude_punctuation()),
    ];
    let allowed = |kind: &str| -> Vec<char> {
        kind.chars().filter(|letter| !request.exclude_characters().contains(*letter)).collect()
    };
    let kinds = kinds.into_iter().filter(|(_, is_excluded)| !is_excluded).map(|(kind, _)| allowed(kind));
    let kinds: Vec<Vec<char>> = kinds.collect();
    let space = if request.include_space() { allowed(" ") } else { Vec::new() };
    let all: Vec<char> = kinds.iter().flatten().copied().chain(space).collect();
    let rejection = |text| Err(ApiError::new(Exception::InvalidRequest, text));
    if all.is_empty() {
        return rejection("All characters have been excluded from selection.");
    }
    if !request.require_each_included_type.unwrap_or(true) {
        return Ok(PasswordSpec { length, required: Vec::new(), all });
    }
    if kinds.iter().any(Vec::is_empty) {
        return rejection("All characters of the desired type have been excluded.");
    }
    if kinds.len() > length {
        return Err(ApiError::invalid("Password length is too short based on the required types."));
    }
    Ok(PasswordSpec { length, required: kinds, all })
}

// === impl PasswordSpec ===

impl PasswordSpec {
    /// Generates a password. `below(n)` must return a uniformly random number less than `n`.
    pub fn generate(&self, below: impl Fn(usize) -> usize) -> String {
        let one_of = |letters: &Vec<char>| letters[below(letters.len())];
        let mut password: Vec<char> = self.required.iter().map(one_of).collect();
        while password.len() < self.length {
            password.push(one_of(&self.all));
        }
        // Shuffle, so that the positions of the required characters are unpredictable.
        for end in (1..password.len()).rev() {
            password.swap(end, below(end + 1));
        }
        password.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Generates a password with a fixed-seed pseudo-random sequence, so that tests are deterministic.
    fn draw(password_spec: &PasswordSpec) -> String {
        let state = Cell::new(7_usize);
        password_spec.generate(|bound| {
            state.set(
                state.get().wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407),
            );
            (state.get() >> 33) % bound
        })
    }

    #[test]
    fn a_password_contains_every_character_class_that_is_not_excluded() {
        for length in [4, 32, MAX_LENGTH] {
            let request =
                pb::GetRandomPasswordRequest { password_length: Some(length), ..Default::default() };
            let password = draw(&parse_spec(&request).unwrap());
            assert_eq!(password.len(), usize::try_from(length).unwrap());
            for kind in [UPPERCASE, LOWERCASE, NUMBERS, PUNCTUATION] {
                assert!(password.contains(|letter| kind.contains(letter)), "{kind} in {password}");
            }
        }
    }

    #[test]
    fn a_password_contains_no_excluded_characters() {
        let request = pb::GetRandomPasswordRequest {
            password_length: Some(500),
            exclude_characters: Some("abc123".to_owned()),
            exclude_punctuation: Some(true),
            exclude_uppercase: Some(true),
            include_space: Some(true),
            ..Default::default()
        };
        let password = draw(&parse_spec(&request).unwrap());
        let allowed = "defghijklmnopqrstuvwxyz0456789 ";
        assert!(password.chars().all(|letter| allowed.contains(letter)), "{password}");
        assert!(password.contains(' '));
    }

    #[test]
    fn unsatisfiable_password_requests_are_rejected() {
        let none = pb::GetRandomPasswordRequest {
            exclude_lowercase: Some(true),
            exclude_uppercase: Some(true),
            exclude_numbers: Some(true),
            exclude_punctuation: Some(true),
            ..Default::default()
        };
        let short = pb::GetRandomPasswordRequest { password_length: Some(3), ..Default::default() };
        let long = pb::GetRandomPasswordRequest { password_length: Some(4_097), ..Default::default() };
        let emptied = pb::GetRandomPasswordRequest {
            exclude_characters: Some(NUMBERS.to_owned()),
            ..Default::default()
        };
        let rows = [
            (&none, Exception::InvalidRequest),
            (&emptied, Exception::InvalidRequest),
            (&short, Exception::InvalidParameter),
            (&long, Exception::Validation),
        ];
        for (request, exception) in rows {
            assert_eq!(parse_spec(request).unwrap_err().exception, exception, "{request:?}");
        }
        for request in [short, emptied] {
            let any = pb::GetRandomPasswordRequest { require_each_included_type: Some(false), ..request };
            assert!(parse_spec(&any).is_ok(), "{any:?}");
        }
    }
}
