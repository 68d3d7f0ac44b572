//! Subnets, as EC2 has them: each availability zone is one. Its id says which, so that nothing has to be kept, and who names a
//! subnet says in which zone tasks may run. An id that was made elsewhere says nothing.

use std::fmt::Write as _;

/// The ids made here begin with it, and hardly any of AWS's does; what follows are the bytes of a name.
const MARK: &str = "be27be";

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
            Some(Constraint::DistinctInstance) | None => None,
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
