//! The options of an `ldap` rule.

use super::{BindMode, Encryption, LdapConfig, filter};
use ldap3_proto::proto::LdapSearchScope;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

const COMMON_OPTIONS: [&str; 4] = ["ldapserver", "ldapport", "ldapscheme", "ldaptls"];
const SIMPLE_BIND_OPTIONS: [&str; 2] = ["ldapprefix", "ldapsuffix"];
const SEARCH_OPTIONS: [&str; 5] =
    ["ldapbasedn", "ldapbinddn", "ldapbindpasswd", "ldapsearchattribute", "ldapsearchfilter"];

/// Option values by name. `ldapscope` can only come from a URL.
type Options<'a> = BTreeMap<&'a str, String>;

impl LdapConfig {
    /// Parses a rule's LDAP options. If an option is repeated, the last value is used.
    pub(crate) fn parse(words: &[String]) -> Result<LdapConfig, String> {
        let mut options = Options::new();
        for word in words {
            match word.split_once('=') {
                Some(("ldapurl", url)) => {
                    options
                        .extend(parse_url(url).ok_or_else(|| format!("could not parse LDAP URL \"{url}\""))?);
                }
                Some((name, value))
                    if COMMON_OPTIONS
                        .iter()
                        .chain(&SIMPLE_BIND_OPTIONS)
                        .chain(&SEARCH_OPTIONS)
                        .any(|known| *known == name) =>
                {
                    options.insert(name, value.into());
                }
                Some((name, _)) => {
                    return Err(format!("unrecognized authentication option name: \"{name}\""));
                }
                None => return Err(format!("authentication option not in name=value format: {word}")),
            }
        }
        let get = |name, default| options.get(name).map_or(default, String::as_str);
        let (encryption, usual_port) = match (get("ldapscheme", "ldap"), get("ldaptls", "0")) {
            ("ldap", "0") => (Encryption::None, "389"),
            ("ldap", "1") => (Encryption::StartTls, "389"),
            ("ldaps", "0") => (Encryption::Ldaps, "636"),
            ("ldaps", "1") => return Err("cannot use ldaptls together with the scheme ldaps".into()),
            ("ldap" | "ldaps", other) => return Err(format!("invalid ldaptls value: \"{other}\"")),
            (other, _) => return Err(format!("invalid ldapscheme value: \"{other}\"")),
        };
        let server = |address| {
            let (host, port) = split_port(address);
            let port = port.unwrap_or_else(|| get("ldapport", usual_port));
            let number = port.parse().ok().filter(|number| *number > 0);
            let host = host.trim_matches(['[', ']']).to_owned();
            number.map(|number| (host, number)).ok_or_else(|| format!("invalid LDAP port number: \"{port}\""))
        };
        let servers = get("ldapserver", "").split_whitespace().map(server).collect::<Result<Vec<_>, _>>()?;
        if servers.is_empty() {
            return Err("authentication method \"ldap\" requires argument \"ldapserver\" to be set".into());
        }
        Ok(LdapConfig {
            servers,
            encryption,
            mode: parse_bind_mode(&options)?,
            options_digest: Sha256::digest(words.join("\n")).into(),
        })
    }
}

fn parse_bind_mode(options: &Options<'_>) -> Result<BindMode, String> {
    let has_any = |names: &[&str]| names.iter().any(|name| options.contains_key(name));
    let text = |name| options.get(name).cloned().unwrap_or_default();
    if has_any(&SIMPLE_BIND_OPTIONS) {
        return match has_any(&SEARCH_OPTIONS) {
            true => Err("cannot mix options for simple bind and search+bind modes".into()),
            false => Ok(BindMode::SimpleBind { prefix: text("ldapprefix"), suffix: text("ldapsuffix") }),
        };
    }
    let base = options.get("ldapbasedn").cloned().ok_or(
        "authentication method \"ldap\" requires argument \"ldapbasedn\", \"ldapprefix\", or \"ldapsuffix\" to be set",
    )?;
    let filter = match (options.get("ldapsearchattribute"), options.get("ldapsearchfilter")) {
        (Some(_), Some(_)) => {
            return Err("cannot use ldapsearchattribute together with ldapsearchfilter".into());
        }
        (None, Some(filter)) => filter.clone(),
        (attribute, None) => {
            format!("({}={})", attribute.map_or("uid", String::as_str), filter::USERNAME_PLACEHOLDER)
        }
    };
    filter::parse(&filter, "user").ok_or_else(|| format!("invalid LDAP search filter \"{filter}\""))?;
    let scope = match options.get("ldapscope").map(|scope| scope.to_ascii_lowercase()).as_deref() {
        None | Some("sub" | "subtree") => LdapSearchScope::Subtree,
        Some("one" | "onelevel") => LdapSearchScope::OneLevel,
        Some("children" | "subord" | "subordinate") => LdapSearchScope::Children,
        Some("base") => LdapSearchScope::Base,
        Some(other) => return Err(format!("invalid scope \"{other}\" in LDAP URL")),
    };
    Ok(BindMode::Search {
        base,
        scope,
        filter,
        bind_name: text("ldapbinddn"),
        bind_password: text("ldapbindpasswd"),
    })
}

/// Parses `scheme://host:port/base?attribute?scope?filter?extensions` (RFC 4516) into options. The default scope is
/// `base`.
fn parse_url(url: &str) -> Option<Options<'static>> {
    let (scheme, rest) = url.split_once("://")?;
    let scheme = scheme.to_ascii_lowercase();
    let (address, path) = rest.split_once('/').unwrap_or((rest, ""));
    let ((host, port), mut parts) = (split_port(address), path.split('?'));
    let mut next = || parts.next().unwrap_or_default();
    let fields = [
        ("ldapscheme", scheme.as_str()),
        ("ldapserver", host),
        ("ldapport", port.unwrap_or_default()),
        ("ldapbasedn", next()),
        ("ldapsearchattribute", next().split(',').next()?),
        ("ldapscope", Some(next()).filter(|scope| !scope.is_empty()).unwrap_or("base")),
        ("ldapsearchfilter", next()),
    ];
    // No extension is supported. They are ignored unless they are marked as critical.
    if next().split(',').any(|extension| extension.starts_with('!')) || !next().is_empty() {
        return None;
    }
    let decoded =
        |(name, value)| Some((name, percent_encoding::percent_decode_str(value).decode_utf8().ok()?.into()));
    fields.into_iter().filter(|(_, value)| !value.is_empty()).map(decoded).collect()
}

/// Splits an address into host and port. An IPv6 address with a port must be in brackets.
fn split_port(address: &str) -> (&str, Option<&str>) {
    match address.rsplit_once(':') {
        Some((host, port)) if host.ends_with(']') || !host.contains(':') => (host, Some(port)),
        _ => (address, None),
    }
}
