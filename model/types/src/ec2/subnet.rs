//! Subnet ids, whose format shows the kind of subnet without a lookup.
//!
//! The id of a zone's default subnet encodes the zone's name. Subnets that users create have a separate prefix. A spare
//! subnet is the default subnet of a zone name, such as `us-east-1c`, that is not mapped to a real zone yet. It is
//! treated as a user-created subnet. An id in any other format was not issued by Berth.

/// The marker digits after the type prefix in the ids that [`id`] generates. Hardly any AWS id has these digits in that
/// position. The rest of the id is a name, encoded in hexadecimal.
const ID_MARKER: &str = "be27be";

/// The id prefix of subnets that users create. The whole id has 17 digits, as on AWS.
const CREATED: &str = "subnet-0be27be";
const SPARE: &str = "subnet-0be27be00000000";

/// Builds the id of a user-created subnet from a random number.
pub fn created_id(number: u64) -> String {
    // Set the highest bit, so that the id cannot collide with that of a default subnet for an unused zone letter.
    format!("{CREATED}{:010x}", number >> 24 | 1 << 39)
}

/// Returns whether the id has the format of a user-created subnet. The default subnet of an availability zone that does
/// not exist yet has that format too. The subnet need not exist.
pub fn is_created(id: &str) -> bool {
    id.starts_with(CREATED)
}

/// Returns the id of the default subnet for a zone letter (the `a` of `us-east-1a`) that has no zone yet.
pub fn spare_id(letter: char) -> String {
    format!("{SPARE}{:02x}", u32::from(letter))
}

/// Returns the zone letter (the `a` of `us-east-1a`) encoded in an id from [`spare_id`], or `None` for any other id.
pub fn spare_letter(id: &str) -> Option<char> {
    let letter = char::from(u8::from_str_radix(id.strip_prefix(SPARE)?, 16).ok()?);
    (letter.is_ascii_lowercase() && spare_id(letter) == id).then_some(letter)
}

/// Returns whether the id has the format of the default VPC's built-in resources.
pub fn is_default(id: &str) -> bool {
    id.split_once('-').is_some_and(|(_, digits)| digits.starts_with(ID_MARKER) && digits.len() % 2 == 0)
}

/// Builds a deterministic resource id from a type prefix, such as `subnet` or `sg`, and a name.
pub fn id(kind: &str, name: &str) -> String {
    format!("{kind}-{ID_MARKER}{}", hex::encode(name))
}

/// Returns the zone name encoded in a default subnet's id, or `None` for any other id.
pub fn zone(id: &str) -> Option<String> {
    let digits = id.strip_prefix("subnet-")?.strip_prefix(ID_MARKER)?;
    // Unlike `hex::decode`, this parser accepts a pair such as `+a`. That must not change, because all controller
    // versions must decode an id in the same way.
    let bytes = digits.as_bytes().chunks(2).map(|pair| {
        let pair = core::str::from_utf8(pair).ok().filter(|pair| pair.len() == 2)?;
        u8::from_str_radix(pair, 16).ok()
    });
    let zone = String::from_utf8(bytes.collect::<Option<_>>()?).ok()?;
    // Reject a zone name that contains a single quote, because placement expressions enclose the name in single quotes.
    (!zone.is_empty() && !zone.contains('\'')).then_some(zone)
}
