//! Parses sizes in Docker's notation.

/// Parses a size such as `10m`, `512k`, `1g` or a plain number into bytes.
pub(crate) fn bytes(text: &str) -> Option<usize> {
    let text = text.trim().to_ascii_lowercase();
    let text = text.strip_suffix('b').unwrap_or(&text);
    let units = [('k', 10), ('m', 20), ('g', 30)];
    let unit = units.into_iter().find_map(|(unit, shift)| Some((text.strip_suffix(unit)?, shift)));
    let (digits, shift) = unit.unwrap_or((text, 0));
    digits.trim().parse::<usize>().ok()?.checked_mul(1 << shift)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_dockers_size_notation() {
        let rows = [
            ("10m", Some(10 << 20)),
            ("4KB", Some(4096)),
            ("77", Some(77)),
            ("1g", Some(1 << 30)),
            ("x", None),
        ];
        for (text, expected) in rows {
            assert_eq!(bytes(text), expected, "{text}");
        }
    }
}
