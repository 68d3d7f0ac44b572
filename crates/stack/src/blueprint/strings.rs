//! The functions that build strings: `Fn::Sub`, `Fn::Join`, `Fn::Split` and `Fn::Cidr`.

use ipnet::IpNet;
use serde_json::{Map, Value};

use super::evaluate::{EvalResult, Evaluator, arguments, size, string, unknown};
use crate::template::is_unknown;

/// The maximum number of address blocks that `Fn::Cidr` returns. Source: its documentation.
const BLOCKS: u32 = 256;

pub(super) fn substitute(evaluator: &mut Evaluator<'_>, argument: &Value) -> EvalResult {
    let none = Map::new();
    let (mut rest, variables) = match (argument, argument.as_array().map(Vec::as_slice)) {
        (Value::String(text), _) | (_, Some([Value::String(text)])) => (text.as_str(), &none),
        (_, Some([Value::String(text), Value::Object(variables)])) => (text.as_str(), variables),
        _ => return Err("Fn::Sub takes a string, or a string and a map of variables.".to_owned()),
    };
    evaluator.spend(rest.len())?;
    let (mut result, mut pending) = (String::new(), Vec::new());
    while let Some((before, (name, after))) =
        rest.split_once("${").and_then(|(a, b)| Some((a, b.split_once('}')?)))
    {
        result.push_str(before);
        rest = after;
        if let Some(literal) = name.strip_prefix('!') {
            result.extend(["${", literal, "}"]);
            continue;
        }
        let name = name.trim();
        let value = match (variables.get(name), name.split_once('.')) {
            (Some(variable), _) => evaluator.value(variable)?,
            (None, Some((id, attribute))) => evaluator.resource(id, Some(attribute))?,
            (None, None) => evaluator.reference(name)?,
        };
        evaluator.spend(size(&value))?;
        match value {
            Value::Null => {}
            value if is_unknown(&value) => pending.push(value),
            value => result.push_str(&string(&format!("The variable {name} of Fn::Sub"), &value)?),
        }
    }
    Ok(if pending.is_empty() { (result + rest).into() } else { unknown(&pending.into()) })
}

pub(super) fn join(evaluator: &mut Evaluator<'_>, argument: &Value) -> EvalResult {
    let [delimiter, items] = arguments("Fn::Join", argument)?;
    let (delimiter, items) =
        (string("Fn::Join", delimiter)?, items.as_array().ok_or("Fn::Join takes a delimiter and a list.")?);
    evaluator.spend(delimiter.len().saturating_mul(items.len()))?;
    let items: Vec<_> = items.iter().map(|item| string("Fn::Join", item)).collect::<Result<_, _>>()?;
    Ok(items.join(&delimiter).into())
}

pub(super) fn split(evaluator: &mut Evaluator<'_>, argument: &Value) -> EvalResult {
    let [delimiter, text] = arguments("Fn::Split", argument)?;
    let (delimiter, text) = (string("Fn::Split", delimiter)?, string("Fn::Split", text)?);
    if delimiter.is_empty() {
        return Err("The delimiter of Fn::Split must not be empty.".to_owned());
    }
    evaluator.spend(text.matches(&delimiter).count().saturating_mul(size(&Value::Null)))?;
    Ok(text.split(&delimiter).collect())
}

pub(super) fn cidr(argument: &Value) -> EvalResult {
    let [block, count, bits] = arguments("Fn::Cidr", argument)?;
    let block = string("Fn::Cidr", block)?;
    let number = |value| string("Fn::Cidr", value).ok().and_then(|text| text.parse::<u32>().ok());
    let blocks = number(count).zip(number(bits)).and_then(|(count, bits)| divide(&block, count, bits));
    blocks
        .map(Value::from)
        .ok_or_else(|| format!("Fn::Cidr cannot divide {block} into {count} blocks of {bits} bits."))
}

fn divide(block: &str, count: u32, bits: u32) -> Option<Vec<String>> {
    let (address, prefix) = block.split_once('/')?;
    let block = IpNet::new(address.parse().ok()?, prefix.parse().ok()?).ok()?;
    let prefix = block.max_prefix_len().checked_sub(bits.try_into().ok()?)?;
    let count = usize::try_from(count).ok().filter(|_| (1..=BLOCKS).contains(&count))?;
    let blocks: Vec<String> =
        block.subnets(prefix).ok()?.take(count).map(|subnet| subnet.to_string()).collect();
    (blocks.len() == count).then_some(blocks)
}
