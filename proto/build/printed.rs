//! Generates the `Debug` impls of messages. They match prost's, except that they omit secrets and are compiled only
//! where used.

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::Write as _;

use prost_reflect::{DescriptorPool, FieldDescriptor, Kind, OneofDescriptor};

use super::{messages, path, path_of};

/// Generates a `Debug` impl for every message.
pub(crate) fn impls(pool: &DescriptorPool) -> Result<String, Box<dyn Error>> {
    let option =
        pool.get_extension_by_name("berth.options.v1.secret").ok_or("the schema lost its secret option")?;
    let is_secret = |field: &FieldDescriptor| field.options().get_extension(&option).as_bool() == Some(true);
    let mut code = String::new();
    for message in messages(pool) {
        let (secret, shown): (Vec<_>, Vec<_>) = message.fields().partition(is_secret);
        if let Some(field) = secret.iter().find(|field| oneof(field).is_some()) {
            let field = field.full_name();
            return Err(
                format!("the secret {field} would be printed with its oneof: put it into a message").into()
            );
        }
        let mut seen = BTreeSet::new();
        let members = shown.iter().map(member).filter(|(name, _)| seen.insert(name.clone()));
        let (names, values): (Vec<_>, Vec<_>) = members.unzip();
        let end = if secret.is_empty() { "finish" } else { "finish_non_exhaustive" };
        writeln!(code, "impl Debug for {} {{", path(&message))?;
        writeln!(code, "    #[inline]\n    fn fmt(&self, formatter: &mut Formatter<'_>) -> Result {{")?;
        writeln!(
            code,
            "members(formatter, {:?}, &{names:?}, &[{}]).{end}()",
            message.name(),
            values.join(", ")
        )?;
        writeln!(code, "    }}\n}}")?;
    }
    Ok(code)
}

/// Returns the name of the struct field that holds a protobuf field, and the expression that formats it.
fn member(field: &FieldDescriptor) -> (String, String) {
    if let Some(oneof) = oneof(field) {
        return (oneof.name().to_owned(), format!("&self.r#{}", oneof.name()));
    }
    let member = format!("&self.r#{}", field.name());
    let Kind::Enum(kind) = field.kind() else { return (field.name().to_owned(), member) };
    let named = format!("named::<{}>", path_of(kind.package_name(), kind.parent_message(), kind.name()));
    let value = if field.is_list() {
        format!("{member}.iter().map({named}).collect::<Vec<_>>()")
    } else if field.supports_presence() {
        format!("{member}.as_ref().map({named})")
    } else {
        format!("&{named}({member})")
    };
    (field.name().to_owned(), value)
}

/// Returns the oneof that contains a field, ignoring the synthetic oneof of an `optional` field.
fn oneof(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field.containing_oneof().filter(|oneof| !oneof.is_synthetic())
}
