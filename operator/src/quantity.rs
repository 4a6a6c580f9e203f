//! Parses Kubernetes quantities, such as `100Gi` and `500m`, into comparable numbers.

/// Parses a quantity. Returns `None` if the text is not a valid quantity.
pub fn parse(text: &str) -> Option<f64> {
    const DECIMAL_AND_BINARY_SUFFIXES: [(&str, &str); 6] =
        [("k", "Ki"), ("M", "Mi"), ("G", "Gi"), ("T", "Ti"), ("P", "Pi"), ("E", "Ei")];
    let number = text.trim_end_matches(char::is_alphabetic);
    let (value, suffix) = (number.parse::<f64>().ok()?, &text[number.len()..]);
    if let Some(power) = ["", "m", "u", "n"].iter().position(|small| *small == suffix) {
        return Some(value / 1000_f64.powi(power as i32));
    }
    let power = DECIMAL_AND_BINARY_SUFFIXES
        .iter()
        .position(|(decimal, binary)| [*decimal, *binary].contains(&suffix))?;
    Some(value * if suffix.ends_with('i') { 1024_f64 } else { 1000_f64 }.powi(power as i32 + 1))
}

/// Returns the smaller of two quantities, or `first` if they are equal or either is invalid.
pub fn min_quantity<'a>(first: &'a str, second: &'a str) -> &'a str {
    if parse(second).is_some_and(|second| Some(second) < parse(first)) { second } else { first }
}

#[cfg(test)]
mod tests {
    #[test]
    fn parses_quantities() {
        for (text, expected) in [
            ("2", Some(2.0)),
            ("500m", Some(0.5)),
            ("1.5Ki", Some(1536.0)),
            ("3G", Some(3e9)),
            ("1e3", Some(1000.0)),
            ("1E", Some(1e18)),
            ("1GB", None),
            ("inf", None),
            ("", None),
        ] {
            assert_eq!(super::parse(text), expected, "{text}");
        }
    }
}
