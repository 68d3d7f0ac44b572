//! Generates the constant tables of `berth_proto::schema`.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use prost_reflect::{DescriptorPool, DynamicMessage, FieldDescriptor, Kind};

pub(crate) fn tables(pool: &DescriptorPool) -> Result<String, std::fmt::Error> {
    // The types of this file only declare options.
    const UNUSED: &str = "google/protobuf/descriptor.proto";
    let (mut code, mut messages) = (String::new(), Vec::new());
    for message in pool.all_messages().filter(|it| it.parent_file().name() != UNUSED) {
        let fields: BTreeMap<_, _> = message.fields().map(|it| (it.number(), field(&it))).collect();
        writeln!(
            code,
            "static {}: Message = Message {{ full_name: {:?}, package: {:?}, name: {:?}, fields: &[{}], is_map_entry: {}, is_bare_list: {} }};",
            item(message.full_name()),
            message.full_name(),
            message.package_name(),
            message.name(),
            list(fields.into_values()),
            message.is_map_entry(),
            options(&message.options()).contains("bare_list"),
        )?;
        messages.push(format!("&{}", item(message.full_name())));
    }
    for kind in pool.all_enums().filter(|it| it.parent_file().name() != UNUSED) {
        let values = list(kind.values().map(|it| {
            format!(
                "EnumValue {{ number: {}, name: {:?}, options: {} }}",
                it.number(),
                it.name(),
                options(&it.options())
            )
        }));
        let (item, name) = (item(kind.full_name()), kind.name());
        writeln!(
            code,
            "#[allow(dead_code)] static {item}: Enum = Enum {{ name: {name:?}, values: &[{values}] }};"
        )?;
    }
    writeln!(code, "/// All message types.\npub static MESSAGES: &[&Message] = &[{}];", messages.join(","))?;
    writeln!(code, "/// All RPCs, sorted by path.\npub static METHODS: &[Method] = &[{}];", methods(pool))?;
    Ok(code)
}

fn methods(pool: &DescriptorPool) -> String {
    let mut methods = BTreeMap::new();
    for service in pool.services() {
        for method in service.methods() {
            let path = format!("/{}/{}", service.full_name(), method.name());
            let code = format!(
                "Method {{ path: {path:?}, package: {:?}, name: {:?}, input: &{}, output: &{}, is_client_streaming: {}, \
                 is_server_streaming: {}, options: {} }}",
                service.package_name(),
                method.name(),
                item(method.input().full_name()),
                item(method.output().full_name()),
                method.is_client_streaming(),
                method.is_server_streaming(),
                options(&method.options()),
            );
            methods.insert(path, code);
        }
    }
    list(methods.into_values())
}

fn field(field: &FieldDescriptor) -> String {
    let kind = match field.kind() {
        Kind::Message(message) => format!("Message(&{})", item(message.full_name())),
        Kind::Enum(kind) => format!("Enum(&{})", item(kind.full_name())),
        scalar => crate::upper_camel(&format!("{scalar:?}")),
    };
    let cardinality = match (field.is_map(), field.is_list()) {
        (true, _) => "Map",
        (_, true) => "List",
        _ => "One",
    };
    format!(
        "Field {{ number: {}, name: {:?}, json_name: {:?}, cardinality: Cardinality::{cardinality}, kind: Kind::{kind}, \
         oneof: {:?}, options: {} }}",
        field.number(),
        field.name(),
        field.json_name(),
        field.field_descriptor_proto().oneof_index,
        options(&field.options()),
    )
}

fn options(options: &DynamicMessage) -> String {
    let set = options.extensions().filter(|(option, value)| !value.is_default(&option.kind()));
    let pairs = set.map(|(option, value)| format!("{:?}", (option.name(), value.as_str().unwrap_or("true"))));
    format!("Options(&[{}])", list(pairs))
}

/// Returns the name of the static that describes a type.
fn item(full_name: &str) -> String {
    crate::snake(full_name).replace('.', "_").to_uppercase()
}

fn list(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(",\n")
}
