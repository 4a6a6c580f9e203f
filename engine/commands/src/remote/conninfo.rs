//! Parses connection strings in libpq's key/value and URI formats. Missing values are not filled in from the
//! environment or from files.

use super::connection_failure_error;
use redoubt_error::{PgError, PgResult, code};
use std::collections::BTreeMap;
use std::time::Duration;

/// The connection keywords that identify the server and how to connect to it.
pub(crate) const SERVER_KEYWORDS: &str = "service, passfile, channel_binding, connect_timeout, dbname, host, hostaddr, port, options, \
    application_name, keepalives, keepalives_idle, keepalives_interval, keepalives_count, tcp_user_timeout, sslmode, \
    sslcompression, sslcert, sslkey, sslrootcert, sslcrl, sslcrldir, sslsni, requirepeer, ssl_min_protocol_version, \
    ssl_max_protocol_version, gssencmode, krbsrvname, gsslib, target_session_attrs";
const USER_AND_SESSION_KEYWORDS: &str =
    "user, password, sslpassword, fallback_application_name, client_encoding, replication";

/// Keywords that are only partly supported, each with the values allowed when connecting.
const RESTRICTED_KEYWORDS: &[(&str, &[&str])] = &[
    ("service", &[]),
    ("passfile", &[]),
    ("channel_binding", &["disable", "prefer"]),
    ("sslcompression", &["0"]),
    ("sslpassword", &[]),
    ("sslcrl", &[]),
    ("sslcrldir", &[]),
    ("requirepeer", &[]),
    ("ssl_min_protocol_version", &["TLSv1", "TLSv1.1", "TLSv1.2"]),
    ("ssl_max_protocol_version", &["TLSv1.3"]),
    ("gssencmode", &["disable", "prefer"]),
    ("target_session_attrs", &["any"]),
];

/// Connection keywords and their values.
#[derive(Clone, Default, PartialEq)]
pub struct ConnectionInfo(BTreeMap<String, String>);

impl ConnectionInfo {
    /// Parses `key=value ...` or a URI.
    pub fn parse(text: &str) -> PgResult<ConnectionInfo> {
        let uri = text.strip_prefix("postgresql://").or_else(|| text.strip_prefix("postgres://"));
        let pairs = uri.map_or_else(|| parse_key_value_pairs(text), parse_uri_pairs)?;
        let known = || SERVER_KEYWORDS.split(", ").chain(USER_AND_SESSION_KEYWORDS.split(", "));
        match pairs.iter().find(|(key, _)| known().all(|known| known != key)) {
            Some((key, _)) => Err(syntax_error(&format!("invalid connection option \"{key}\""))),
            None => Ok(ConnectionInfo(pairs.into_iter().collect())),
        }
    }

    /// Builds connection info from `name=value` options as stored in the catalogs. Later options override earlier ones.
    pub(crate) fn from_options<'a>(options: impl Iterator<Item = &'a std::sync::Arc<str>>) -> ConnectionInfo {
        ConnectionInfo(
            options
                .filter_map(|option| option.split_once('='))
                .map(|(key, value)| (key.into(), value.into()))
                .collect(),
        )
    }

    /// Sets a keyword. An empty value is treated as not set.
    pub fn set(&mut self, key: &str, value: &str) {
        self.0.insert(key.into(), value.into());
    }

    /// Sets a keyword unless it already has a value.
    pub fn set_default(&mut self, key: &str, value: &str) {
        if self.get(key).is_none() {
            self.set(key, value);
        }
    }

    /// Formats the connection parameters as `key='value' ...`, including the password.
    pub fn to_text(&self) -> String {
        let given = self.0.iter().filter(|(_, value)| !value.is_empty());
        let pairs =
            given.map(|(key, value)| format!("{key}='{}'", value.replace('\\', r"\\").replace('\'', r"\'")));
        pairs.collect::<Vec<_>>().join(" ")
    }

    /// Returns a keyword's value, or `None` if it is missing or empty.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Returns a keyword's integer value, or `None` if it is missing, zero or negative.
    pub(super) fn positive_integer(&self, key: &str) -> PgResult<Option<u32>> {
        let value = self.get(key).unwrap_or("0");
        let number = value.trim().parse::<i32>().map_err(|_| {
            connection_failure_error(format!(
                "invalid integer value \"{value}\" for connection option \"{key}\""
            ))
        })?;
        Ok((number > 0).then_some(number.cast_unsigned()))
    }

    pub(super) fn duration_from_seconds(&self, key: &str) -> PgResult<Option<Duration>> {
        Ok(self.positive_integer(key)?.map(|seconds| Duration::from_secs(seconds.into())))
    }

    pub(super) fn check_supported(&self) -> PgResult<()> {
        if ["host", "hostaddr"].iter().any(|key| self.get(key).is_some_and(|hosts| hosts.contains(','))) {
            return Err(PgError::unsupported("a list of hosts"));
        }
        match RESTRICTED_KEYWORDS
            .iter()
            .find(|(key, values)| self.get(key).is_some_and(|value| !values.contains(&value)))
        {
            Some((key, _)) => Err(PgError::unsupported(format!("this value of connection option \"{key}\""))),
            None => Ok(()),
        }
    }
}

/// Builds a connection string syntax error. The message ends with a newline, as libpq's do.
fn syntax_error(why: &str) -> PgError {
    PgError::new(code::SYNTAX_ERROR, format!("invalid connection string syntax: {why}\n"))
}

fn parse_key_value_pairs(text: &str) -> PgResult<Vec<(String, String)>> {
    let (mut pairs, mut rest) = (Vec::new(), text.trim_start());
    while !rest.is_empty() {
        let (key, after) =
            rest.split_at(rest.find(|c: char| c == '=' || c.is_whitespace()).unwrap_or(rest.len()));
        let after = after.trim_start().strip_prefix('=').map(str::trim_start);
        let after = after.ok_or_else(|| {
            syntax_error(&format!("missing \"=\" after \"{key}\" in connection info string"))
        })?;
        let is_quoted = after.starts_with('\'');
        let (mut chars, mut value) = (after[is_quoted.into()..].chars(), String::new());
        loop {
            match chars.next() {
                None if is_quoted => {
                    return Err(syntax_error("unterminated quoted string in connection info string"));
                }
                Some('\\') => value.extend(chars.next()),
                Some(c) if if is_quoted { c != '\'' } else { !c.is_whitespace() } => value.push(c),
                _ => break,
            }
        }
        pairs.push((key.to_owned(), value));
        rest = chars.as_str().trim_start();
    }
    Ok(pairs)
}

/// Parses a connection URI into keywords and values. A general URL parser will not do, because any part may be missing.
fn parse_uri_pairs(text: &str) -> PgResult<Vec<(String, String)>> {
    let (text, query) = text.split_once('?').unwrap_or((text, ""));
    let (text, dbname) = text.split_once('/').unwrap_or((text, ""));
    let (login, text) = text.rsplit_once('@').unwrap_or(("", text));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (host, port) = text.rsplit_once(':').filter(|_| !text.ends_with(']')).unwrap_or((text, ""));
    let mut pairs = vec![
        ("user", user),
        ("password", password),
        ("host", host.trim_matches(['[', ']'])),
        ("port", port),
        ("dbname", dbname),
    ];
    for pair in query.split_terminator('&') {
        let missing =
            || syntax_error(&format!("missing key/value separator \"=\" in URI query parameter: \"{pair}\""));
        pairs.push(pair.split_once('=').ok_or_else(missing)?);
    }
    let decoded = |text| {
        let decoded =
            percent_encoding::percent_decode_str(text).decode_utf8().ok().filter(|text| !text.contains('\0'));
        decoded.map(String::from).ok_or_else(|| syntax_error("invalid percent-encoded token"))
    };
    pairs.into_iter().map(|(key, value)| Ok((decoded(key)?, decoded(value)?))).collect()
}
