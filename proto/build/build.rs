//! Compiles the schema without protoc, and generates a module for each package, the AWS spelling of every enum value and
//! the `Debug` impls of messages.

mod operations;
mod printed;
mod schema;
mod services;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use prost::Message as _;
use prost_reflect::{DescriptorPool, EnumDescriptor, ExtensionDescriptor, MessageDescriptor};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = proto_files(Path::new("berth"))?;
    println!("cargo:rerun-if-changed=berth");
    let set =
        protox::Compiler::new(["."])?.include_imports(true).open_files(&files)?.encode_file_descriptor_set();
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptor_set.bin"), &set)?;
    let deployed = ["service", "task_definition", "express_gateway_service"]
        .map(|it| format!("berth/ecs/v1/{it}.proto"));
    let deployed = protox::Compiler::new(["."])?
        .include_imports(true)
        .open_files(deployed)?
        .encode_file_descriptor_set();
    std::fs::write(out.join("service_descriptor_set.bin"), deployed)?;
    let pool = DescriptorPool::decode(set.as_slice())?;
    std::fs::write(out.join("packages.rs"), packages(&pool)?)?;
    std::fs::write(out.join("aws_names.rs"), aws_names(&pool)?)?;
    std::fs::write(out.join("printed.rs"), printed::impls(&pool)?)?;
    std::fs::write(out.join("portable.rs"), portable(&pool)?)?;
    std::fs::write(out.join("operations.rs"), operations::impls(&pool)?)?;
    std::fs::write(out.join("schema.rs"), schema::tables(&pool)?)?;
    prost_build::Config::new()
        .btree_map(["."])
        .skip_debug(["."])
        .enum_attribute(".", "#[derive(Debug)]")
        .service_generator(Box::new(services::Services))
        .compile_fds(prost_types::FileDescriptorSet::decode(set.as_slice())?)?;
    Ok(())
}

fn proto_files(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(proto_files(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Generates the modules that include the code of each package, such as `ecs::v1` for `berth.ecs.v1`.
fn packages(pool: &DescriptorPool) -> Result<String, Box<dyn std::error::Error>> {
    let mut versions: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for message in messages(pool) {
        let package = message.package_name();
        let [_, name, version] = package.split('.').collect::<Vec<_>>()[..] else {
            return Err(format!("the package {package} is not of the form berth.NAME.VERSION").into());
        };
        versions.entry(name.to_owned()).or_default().insert(version.to_owned());
    }
    let mut code = String::new();
    for (name, versions) in versions {
        writeln!(code, "pub mod {name} {{")?;
        for version in versions {
            writeln!(code, r#"    #[allow(unreachable_pub, clippy::all, reason = "generated code")]"#)?;
            writeln!(code, r#"    pub mod {version} {{ generated!("berth.{name}.{version}"); }}"#)?;
        }
        writeln!(code, "}}")?;
    }
    Ok(code)
}

/// Returns every message for which a Rust struct is generated.
fn messages(pool: &DescriptorPool) -> impl Iterator<Item = MessageDescriptor> {
    pool.all_messages()
        .filter(|message| message.package_name().starts_with("berth.") && !message.is_map_entry())
}

/// Generates a `Portable` impl for every message. Messages other than RPC requests and responses mostly occur only
/// nested in other messages, so their impls are `#[inline]` and compiled only where used.
fn portable(pool: &DescriptorPool) -> Result<String, std::fmt::Error> {
    let methods = pool.services().flat_map(|service| service.methods().collect::<Vec<_>>());
    let carried: Vec<_> = methods.flat_map(|method| [method.input(), method.output()]).collect();
    let mut code = String::new();
    for message in messages(pool) {
        let attribute = if carried.contains(&message) { "" } else { ", inline" };
        writeln!(code, "portable!({}{attribute});", path(&message))?;
    }
    Ok(code)
}

fn path(message: &MessageDescriptor) -> String {
    path_of(message.package_name(), message.parent_message(), message.name())
}

/// Returns the Rust path of a generated type. prost puts a nested type into a module named after the parent message.
fn path_of(package: &str, parent: Option<MessageDescriptor>, name: &str) -> String {
    let within = match parent {
        Some(parent) => snake(&path(&parent)).replace("::_", "::"),
        None => package.replace("berth.", "crate::").replace('.', "::"),
    };
    format!("{within}::{}", rust_type(name))
}

/// Generates an `AwsName` impl for every enum of the ECS package.
fn aws_names(pool: &DescriptorPool) -> Result<String, Box<dyn std::error::Error>> {
    let option = pool
        .get_extension_by_name("berth.options.v1.aws_name")
        .ok_or("the schema lost its aws_name option")?;
    let mut code = String::new();
    for kind in pool.all_enums().filter(|kind| kind.parent_file().package_name() == "berth.ecs.v1") {
        write_impl(&mut code, &kind, &option)?;
    }
    Ok(code)
}

fn write_impl(
    code: &mut String,
    kind: &EnumDescriptor,
    option: &ExtensionDescriptor,
) -> Result<(), std::fmt::Error> {
    let name = rust_type(kind.name());
    let named: Vec<(i32, String)> = kind
        .values()
        .filter(|value| value.number() != 0)
        .map(|value| {
            let options = value.options();
            let spelling = options.get_extension(option);
            (value.number(), spelling.as_str().unwrap_or_default().to_owned())
        })
        .collect();
    writeln!(code, "impl AwsName for crate::ecs::v1::{name} {{")?;
    writeln!(code, "    const ALL: &'static [Self] = &[")?;
    for value in kind.values().filter(|value| value.number() != 0) {
        writeln!(code, "        Self::{},", variant(kind.name(), value.name()))?;
    }
    writeln!(code, "    ];\n    fn aws_name(self) -> &'static str {{\n        match self as i32 {{")?;
    for (number, spelling) in &named {
        writeln!(code, "            {number} => {spelling:?},")?;
    }
    writeln!(code, "            _ => \"\",\n        }}\n    }}\n}}")
}

/// Returns the name that prost gives a type.
fn rust_type(name: &str) -> String {
    upper_camel(&snake(name))
}

/// Returns the variant name that prost gives an enum value: the value's name without the enum's name as a prefix.
fn variant(kind: &str, value: &str) -> String {
    let prefix = format!("{}_", snake(kind).to_uppercase());
    upper_camel(&value.strip_prefix(&prefix).unwrap_or(value).to_lowercase())
}

fn snake(name: &str) -> String {
    let chars: Vec<char> = name.chars().collect();
    let mut out = String::new();
    for (index, char) in chars.iter().enumerate() {
        let after_lower = index > 0 && !chars[index - 1].is_uppercase();
        let before_lower = index > 0 && chars.get(index + 1).is_some_and(|next| next.is_lowercase());
        if char.is_uppercase() && index > 0 && (after_lower || before_lower) {
            out.push('_');
        }
        out.extend(char.to_lowercase());
    }
    out
}

fn upper_camel(snake: &str) -> String {
    snake
        .split('_')
        .filter(|part| !part.is_empty())
        .map(|part| part[..1].to_uppercase() + &part[1..])
        .collect()
}
