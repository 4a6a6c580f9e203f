//! Finds the lines of `pg_hba.conf` and `pg_ident.conf` that an administrator should look at.

use super::fields::{self, Field, Token};
use super::{ConnectionSource, HbaRules, Method, NamePattern, Rule};
use crate::includes::read_records;
use redoubt_session::LineLocation;
use std::cell::OnceCell;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;

const CONTINUED_COMMENT: &str = "it is part of the comment before it, which ends in a backslash";

impl HbaRules {
    /// Returns the rules by which every user of this machine can log in without proving anything.
    pub fn rules_that_trust_local_users(&self) -> Vec<LineLocation> {
        let loopback = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
        let hosts = loopback.into_iter().flat_map(|address| {
            [false, true].map(|uses_tls| ConnectionSource::Host {
                address,
                port: 0,
                uses_tls,
                server_address: None,
            })
        });
        let mut sources = Vec::from_iter(hosts.chain([ConnectionSource::Local]));
        let client_name = OnceCell::from(Some("localhost".to_owned()));
        let mut trusting = Vec::new();
        for rule in &self.rules {
            let matches = |source: &ConnectionSource| rule.matches_source(*source, &client_name) == Ok(true);
            let is_open = rule.method == Method::Trust && !rule.certificate_rule.is_certificate_required;
            if is_open && sources.iter().any(matches) {
                trusting.push(rule.location.clone());
            }
            if rule.matches_all_names() {
                sources.retain(|source| !matches(source));
            }
        }
        trusting
    }

    /// Returns the lines of a file that releases up to 0.6.0 read differently, each with its present meaning.
    pub fn lines_with_changed_meaning(text: &str, directory: &Path) -> Vec<(LineLocation, String)> {
        let lexer = |text: &str| with_commented_lines(text, fields::tokenize_records(text));
        let mut changed = Vec::new();
        for (place, fields) in read_records(text, directory, lexer) {
            let directory = place.included_file.as_deref().and_then(Path::parent).unwrap_or(directory);
            let changes = fields.map(|fields| changes_in_rule(fields, directory)).unwrap_or_default();
            changed.extend(changes.into_iter().map(|change| (place.clone(), change)));
        }
        changed
    }
}

/// Like [`HbaRules::lines_with_changed_meaning`], for `pg_ident.conf`.
pub(crate) fn mappings_with_changed_meaning(text: &str, directory: &Path) -> Vec<(LineLocation, String)> {
    let lexer = |text: &str| with_commented_lines(text, fields::tokenize_records(text));
    let change = |(place, fields): (LineLocation, Result<Vec<Field>, String>)| {
        let tokens = fields.ok()?.concat();
        if tokens.is_empty() {
            return Some((place, CONTINUED_COMMENT.into()));
        }
        let has_quote = tokens.iter().any(|token| token.text.contains('"'));
        has_quote.then(|| (place, "two quotes within quotes stand for a quote".into()))
    };
    read_records(text, directory, lexer).into_iter().filter_map(change).collect()
}

impl Rule {
    fn matches_all_names(&self) -> bool {
        let has_all = |names: &[NamePattern]| names.iter().any(|name| name.token.as_keyword() == Some("all"));
        has_all(&self.databases) && has_all(&self.users)
    }
}

/// Adds a record without fields for each line that has text, and is a comment only because it continues one.
fn with_commented_lines(text: &str, mut records: Vec<(i32, Vec<Field>)>) -> Vec<(i32, Vec<Field>)> {
    let commented = fields::join_continued_lines(text).into_iter().flat_map(|line| line.commented_lines);
    records.extend(commented.map(|number| (number, Vec::new())));
    records.sort_by_key(|(number, _)| *number);
    records
}

fn changes_in_rule(fields: Vec<Field>, directory: &Path) -> Vec<String> {
    let Some(connection_type) = fields.iter().flatten().next() else { return vec![CONTINUED_COMMENT.into()] };
    let has_address = connection_type.text != "local";
    let mut changes = Vec::new();
    for (index, field) in fields.into_iter().enumerate() {
        let is_address = index == 3 && has_address;
        let keywords: &[&str] = match index {
            1 => &["all", "sameuser"],
            2 => &["all"],
            _ if is_address => &["all", "samehost", "samenet"],
            _ => &[],
        };
        let mut inspect_file = |name: &str, text: &str| {
            if is_address {
                changes.push(format!("@{name} is a file, and not a host name"));
            }
            for (line, _) in with_commented_lines(text, Vec::new()) {
                changes.push(format!("in line {line} of @{name}, {CONTINUED_COMMENT}"));
            }
        };
        let tokens = fields::expand_file_references(field, directory, 0, &mut inspect_file);
        for Token { text, is_quoted } in tokens.unwrap_or_default() {
            if is_quoted && keywords.contains(&&*text) {
                changes.push(format!("\"{text}\" in quotes is a name, and not a keyword"));
            } else if !is_quoted && text.contains(|c: char| c.is_whitespace() && !fields::is_blank(c)) {
                changes.push(format!("{text:?} is one word, because only spaces and tabs separate words"));
            }
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_that_trust_every_local_user_are_found() {
        for (text, expected) in [
            (super::super::DEFAULT_HBA_FILE, &[][..]),
            (super::super::TCP_PASSWORD_HBA_FILE, &[]),
            ("local all all trust\nhost all all 127.0.0.1/32 trust\nhost all all ::1/128 trust", &[1, 2, 3]),
            ("host all all 10.0.0.0/8 trust\nhostssl all all all trust clientcert=verify-ca", &[]),
            ("host all all all md5\nhost all all all trust", &[]),
            ("host all all 127.0.0.1/32 md5\nhost all all all trust", &[2]),
            ("host all app all md5\nhost shop all localhost trust", &[2]),
        ] {
            let rules = HbaRules::parse(text, Path::new(".")).expect(text);
            let lines = Vec::from_iter(rules.rules_that_trust_local_users().iter().map(|place| place.line));
            assert_eq!(lines, expected, "{text}");
        }
    }

    #[test]
    fn lines_that_earlier_releases_read_differently_are_found() {
        for (text, expected) in [
            ("# a \\\n# b \\\n\nlocal all all trust\nlocal \"a\" all \\\n trust", &[][..]),
            ("# a \\\nlocal all all \\\n trust\nlocal all all trust", &[2, 3]),
            ("local all all trust # a \\\nlocal all all reject", &[2]),
            (
                "local \"sameuser\" all reject\nlocal all a,\"all\" reject\nlocal all \"sameuser\" md5",
                &[1, 2],
            ),
            ("host all all \"samenet\" reject\nlocal all all \"trust\"", &[1]),
            ("host all a,\u{a0}b all reject", &[1]),
        ] {
            let changed = HbaRules::lines_with_changed_meaning(text, Path::new("."));
            assert_eq!(Vec::from_iter(changed.iter().map(|(place, _)| place.line)), expected, "{text}");
        }
    }
}
