//! Parses LDAP search filters (RFC 4515). The parser in `ldap3_proto` does not support escapes, or `=` and spaces in a
//! value.
//!
//! The user's name is substituted into the values of the parsed filter, so it is never interpreted as filter syntax.

use ldap3_proto::proto::{LdapFilter, LdapMatchingRuleAssertion, LdapSubstringFilter};

pub(super) const USERNAME_PLACEHOLDER: &str = "$username";
const MAX_DEPTH: usize = 32;

/// Parses a filter, or returns `None` if it is invalid. The outer parentheses are optional.
pub(super) fn parse(text: &str, user: &str) -> Option<LdapFilter> {
    // OpenLDAP also accepts the escapes of RFC 1960.
    let older_escapes = [(r"\\", r"\5c"), (r"\*", r"\2a"), (r"\(", r"\28"), (r"\)", r"\29")];
    let text = older_escapes.iter().fold(text.to_owned(), |text, (old, new)| text.replace(old, new));
    let text = if text.trim_start().starts_with('(') { text } else { format!("({text})") };
    let mut rest = text.trim();
    parse_filter(&mut rest, user, MAX_DEPTH).filter(|_| rest.is_empty())
}

fn parse_filter(rest: &mut &str, user: &str, depth: usize) -> Option<LdapFilter> {
    let inner = rest.strip_prefix('(')?;
    let Some(operands) = inner.strip_prefix(['&', '|', '!']) else {
        let (text, after) = inner.split_once(')').filter(|(text, _)| !text.contains('('))?;
        *rest = after.trim_start();
        return parse_comparison(text, user);
    };
    *rest = operands.trim_start();
    let mut parts = Vec::new();
    while !rest.starts_with(')') {
        parts.push(parse_filter(rest, user, depth.checked_sub(1)?)?);
    }
    *rest = rest[1..].trim_start();
    match (&inner[..1], parts.len()) {
        ("&", 1..) => Some(LdapFilter::And(parts)),
        ("|", 1..) => Some(LdapFilter::Or(parts)),
        ("!", 1) => parts.pop().map(|part| LdapFilter::Not(part.into())),
        _ => None,
    }
}

fn parse_comparison(text: &str, user: &str) -> Option<LdapFilter> {
    let (left, right) = text.split_once('=')?;
    let name = left.strip_suffix(['<', '>', '~', ':']).unwrap_or(left);
    let operator = &left[name.len()..];
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.;".contains(c) || c == ':' && operator == ":";
    if name.is_empty() || !name.chars().all(is_allowed) {
        return None;
    }
    let pieces = right.split('*').map(|piece| parse_value(piece, user)).collect::<Option<Vec<_>>>()?;
    let given = |piece: &str| (!piece.is_empty()).then(|| piece.to_owned());
    Some(match (operator, &pieces[..]) {
        ("", _) if right == "*" => LdapFilter::Present(name.into()),
        ("", [value]) => LdapFilter::Equality(name.into(), value.clone()),
        ("", [first, any @ .., last]) => LdapFilter::Substring(
            name.into(),
            LdapSubstringFilter { initial: given(first), any: any.into(), final_: given(last) },
        ),
        ("<", [value]) => LdapFilter::LessOrEqual(name.into(), value.clone()),
        (">", [value]) => LdapFilter::GreaterOrEqual(name.into(), value.clone()),
        ("~", [value]) => LdapFilter::Approx(name.into(), value.clone()),
        (":", [value]) => {
            let mut words = name.split(':').peekable();
            let assertion = LdapMatchingRuleAssertion {
                type_: words.next().and_then(given),
                dn_attributes: words.next_if(|word| word.eq_ignore_ascii_case("dn")).is_some(),
                matching_rule: words.next().and_then(given),
                match_value: value.clone(),
            };
            words.next().is_none().then_some(LdapFilter::Extensible(assertion))?
        }
        _ => return None,
    })
}

fn parse_value(text: &str, user: &str) -> Option<String> {
    Some(text.split(USERNAME_PLACEHOLDER).map(unescape).collect::<Option<Vec<_>>>()?.join(user))
}

/// Decodes escapes, where a backslash and two hexadecimal digits represent a byte.
fn unescape(text: &str) -> Option<String> {
    let mut pieces = text.split('\\');
    let mut bytes = Vec::from(pieces.next()?);
    for piece in pieces {
        let (digits, rest) = piece.split_at_checked(2).filter(|_| !piece.starts_with('+'))?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok()
}
