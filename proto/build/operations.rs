//! Generates the impls of `crate::operation`, which tie each request to its RPC.

use std::fmt::Write as _;

use prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor};

use super::{messages, path};

/// Operations with these prefixes change nothing, so they need no `idempotency_level`.
const READS: [&str; 4] = ["BatchGet", "Describe", "Get", "List"];
/// Lists in a page that are not its entries.
const ASIDES: [&str; 2] = ["failures", "owning_accounts"];
/// The ways in which lists continue: fields of a response, each with the field of the next request that takes its value.
/// The first way that fits counts. The Python and Go clients have the same table.
const CURSORS: [&[(&str, &str)]; 7] = [
    &[("next_token", "next_token")],
    &[("next_forward_token", "next_token")],
    &[("next_marker", "marker")],
    &[("next_marker", "start_after")],
    &[("marker", "marker")],
    &[("next_dns_name", "dns_name"), ("next_hosted_zone_id", "hosted_zone_id")],
    &[
        ("next_record_name", "start_record_name"),
        ("next_record_type", "start_record_type"),
        ("next_record_identifier", "start_record_identifier"),
    ],
];

pub(crate) fn impls(pool: &DescriptorPool) -> Result<String, std::fmt::Error> {
    let mut code = String::new();
    for message in messages(pool) {
        writeln!(
            code,
            "impl Named for {} {{ const NAME: &'static str = {:?}; }}",
            path(&message),
            message.full_name()
        )?;
    }
    let methods: Vec<_> = pool.services().flat_map(|service| service.methods().collect::<Vec<_>>()).collect();
    for method in methods.iter().filter(|method| !method.is_client_streaming()) {
        // A request that several RPCs take belongs to the one that it is named after.
        let is_named = method.input().name() == format!("{}Request", method.name())
            && method.input().package_name() == method.parent_service().package_name();
        if is_named || methods.iter().filter(|other| other.input() == method.input()).count() == 1 {
            operation(&mut code, method)?;
        }
    }
    Ok(code)
}

fn operation(code: &mut String, method: &MethodDescriptor) -> std::fmt::Result {
    let (request, response) = (path(&method.input()), path(&method.output()));
    let route =
        format!("const PATH: &'static str = \"/{}/{}\";", method.parent_service().full_name(), method.name());
    if method.is_server_streaming() {
        return writeln!(code, "impl StreamOperation for {request} {{ type Item = {response}; {route} }}");
    }
    let is_idempotent = method.options().has_field_by_name("idempotency_level")
        || READS.iter().any(|verb| method.name().starts_with(verb));
    writeln!(code, "impl Operation for {request} {{ type Response = {response}; {route}")?;
    writeln!(code, "const IS_IDEMPOTENT: bool = {is_idempotent};")?;
    if is_idempotent && has_optional_text(&method.input(), "client_token") {
        writeln!(
            code,
            "#[inline] fn client_token_mut(&mut self) -> Option<&mut Option<String>> {{ Some(&mut self.client_token) }}"
        )?;
    }
    turn_page(code, method)?;
    writeln!(code, "}}")?;
    let output = method.output();
    let lists: Vec<FieldDescriptor> =
        output.fields().filter(|it| it.is_list() && !ASIDES.contains(&it.name())).collect();
    let [list] = &lists[..] else { return Ok(()) };
    let entry = match list.kind() {
        Kind::String => "String".to_owned(),
        Kind::Message(message) if message.package_name().starts_with("berth.") => path(&message),
        _ => return Ok(()),
    };
    if has_optional_text(&method.input(), "next_token") && has_optional_text(&output, "next_token") {
        writeln!(code, "paged!({request}, {}, {entry});", list.name())?;
    }
    Ok(())
}

fn turn_page(code: &mut String, method: &MethodDescriptor) -> std::fmt::Result {
    let (request, page) = (method.input(), method.output());
    let fits = |(from, to): &(&str, &str)| {
        page.get_field_by_name(from).is_some() && request.get_field_by_name(to).is_some()
    };
    let Some(cursor) = CURSORS.into_iter().find(|cursor| cursor.iter().all(fits)) else { return Ok(()) };
    let first = cursor[0].0;
    let getter = if has_optional_text(&page, first) { "()" } else { "" };
    // GetLogEvents repeats its token at the end.
    let moves = Vec::from_iter(cursor.iter().map(|(from, to)| format!("self.{to} != page.{from}")));
    writeln!(code, "#[inline] fn turn_page(&mut self, page: &Self::Response) -> bool {{")?;
    writeln!(code, "let has_moved = {};", moves.join(" || "))?;
    for (from, to) in cursor {
        writeln!(code, "self.{to}.clone_from(&page.{from});")?;
    }
    writeln!(code, "has_moved && !page.{first}{getter}.is_empty() }}")
}

fn has_optional_text(message: &MessageDescriptor, name: &str) -> bool {
    message
        .get_field_by_name(name)
        .is_some_and(|field| field.kind() == Kind::String && field.supports_presence())
}
