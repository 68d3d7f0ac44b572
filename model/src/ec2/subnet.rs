//! The ids of subnets, which tell without a lookup where a subnet comes from.
//!
//! The id of a zone's default subnet contains the zone's name. Created subnets have a prefix of their own. A spare subnet is
//! the default subnet of a letter that names no zone yet, and counts as created. Any other id is from elsewhere.

use std::fmt::Write as _;

/// The ids made here begin with it, and hardly any of AWS's does; what follows are the bytes of a name.
const MARK: &str = "be27be";

/// Created subnets begin with it, and have 17 digits like AWS's.
const CREATED: &str = "subnet-0be27be";
const SPARE: &str = "subnet-0be27be00000000";

/// The id of a created subnet, from a random number.
pub fn created_id(number: u64) -> String {
    // The highest bit separates it from spare subnets.
    format!("{CREATED}{:010x}", number >> 24 | 1 << 39)
}

/// Whether the id is that of a created or a spare subnet, which need not exist.
pub fn is_created(id: &str) -> bool {
    id.starts_with(CREATED)
}

/// The id of a letter's spare subnet.
pub fn spare_id(letter: char) -> String {
    format!("{SPARE}{:02x}", u32::from(letter))
}

/// The letter of a spare subnet.
pub fn spare_letter(id: &str) -> Option<char> {
    let letter = char::from(u8::from_str_radix(id.strip_prefix(SPARE)?, 16).ok()?);
    (letter.is_ascii_lowercase() && spare_id(letter) == id).then_some(letter)
}

/// Whether the id is that of one of the default VPC's own resources.
pub fn is_default(id: &str) -> bool {
    id.split_once('-').is_some_and(|(_, digits)| digits.starts_with(MARK) && digits.len() % 2 == 0)
}

/// The id of a kind of thing that has this name.
pub fn id(kind: &str, name: &str) -> String {
    name.bytes().fold(format!("{kind}-{MARK}"), |mut id, byte| {
        let _ = write!(id, "{byte:02x}");
        id
    })
}

/// The zone that a subnet is.
pub(crate) fn zone(id: &str) -> Option<String> {
    let digits = id.strip_prefix("subnet-")?.strip_prefix(MARK)?;
    let bytes = digits.as_bytes().chunks(2).map(|pair| {
        let pair = core::str::from_utf8(pair).ok().filter(|pair| pair.len() == 2)?;
        u8::from_str_radix(pair, 16).ok()
    });
    let zone = String::from_utf8(bytes.collect::<Option<_>>()?).ok()?;
    // What would end the quotes that it is put in is no zone.
    (!zone.is_empty() && !zone.contains('\'')).then_some(zone)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ec2::view::subnet::constraint;
    use crate::ecs::attribute::Expression;
    use crate::ecs::placement::Constraint;
    use berth_proto::ecs::v1 as pb;

    fn constraint_of(subnets: &[&str]) -> Option<String> {
        let subnets = subnets.iter().map(|id| (*id).to_owned()).collect();
        let own = pb::AwsVpcConfiguration { subnets, ..Default::default() };
        match constraint(Some(&pb::NetworkConfiguration { awsvpc_configuration: Some(own) })) {
            Some(Constraint::MemberOf(text)) => Some(text),
            Some(Constraint::DistinctInstance | Constraint::InSubnets(_)) | None => None,
        }
    }

    #[test]
    fn a_subnet_is_a_zone() {
        let (one, other) = (id("subnet", "eu-west-1a"), id("subnet", "rack 1"));
        assert_eq!(one, "subnet-be27be65752d776573742d3161");
        let expression = constraint_of(&[&one, &other]).expect("zones");
        assert_eq!(expression, "attribute:ecs.availability-zone in ['eu-west-1a', 'rack 1']");
        assert!(Expression::parse(&expression).is_ok());
        for elsewhere in
            ["subnet-12344321", "subnet-0be5d8a1c9f3e7b24", "subnet-be27be", "subnet-be27be27", "x"]
        {
            assert_eq!(constraint_of(&[&one, elsewhere]), None, "{elsewhere}");
        }
        assert_eq!(constraint_of(&[]), None);
    }
}
