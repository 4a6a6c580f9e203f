//! `pg_ident.conf`: maps external user names, such as those in certificates, to roles.

use crate::hba::fields::{Field, Token, join_continued_lines};
use redoubt_error::PgResult;
use redoubt_session::LineLocation;
use redoubt_version::Behavior;
use regex_automata::meta::Regex;
use std::path::Path;

/// The mappings of a `pg_ident.conf` file.
#[derive(Default)]
pub struct IdentMaps(Vec<Mapping>);

struct Mapping {
    /// The map name, the external user name, and the role.
    map_name_user_and_role: [Token; 3],
    /// The external user name as a regular expression, if that name begins with a slash.
    system_user_pattern: Option<Regex>,
    /// The role as a regular expression, if it begins with a slash.
    role_pattern: Option<Regex>,
}

/// The role that a client requests to log in as.
pub(crate) struct RequestedRole<'a> {
    pub name: &'a str,
    pub is_member_of: &'a dyn Fn(&str) -> PgResult<bool>,
}

impl IdentMaps {
    /// Parses a file's text, resolving the files that it names relative to `directory`. Errors name the line.
    pub fn parse(text: &str, directory: &Path) -> Result<Self, String> {
        let mappings = parse_mappings(text, directory)
            .map(|(place, mapping)| mapping.map_err(|error| format!("{place}: {error}")));
        mappings.collect::<Result<_, _>>().map(IdentMaps)
    }

    /// Describes each line, for `pg_ident_file_mappings`.
    pub fn describe_lines(text: &str, directory: &Path) -> Vec<(LineLocation, Result<[String; 3], String>)> {
        parse_mappings(text, directory)
            .map(|(place, mapping)| {
                (place, mapping.map(|mapping| mapping.map_name_user_and_role.map(|word| word.text)))
            })
            .collect()
    }

    /// Returns the lines of a file that releases up to 0.6.0 read differently, each with its present meaning.
    pub fn lines_with_changed_meaning(text: &str, directory: &Path) -> Vec<(LineLocation, String)> {
        crate::hba::review::mappings_with_changed_meaning(text, directory)
    }

    pub(crate) fn allows(&self, map: &str, name: &str, role: &RequestedRole<'_>) -> PgResult<bool> {
        let mut mappings = self.0.iter().filter(|mapping| mapping.map_name_user_and_role[0].text == map);
        mappings.try_fold(false, |found, mapping| Ok(found || mapping.allows(name, role)?))
    }
}

impl Mapping {
    fn parse(words: Vec<Token>) -> Result<Self, String> {
        let map_user_and_role: [Token; 3] =
            words.try_into().map_err(|_| "expected a map, a name and a role")?;
        Ok(Mapping {
            system_user_pattern: map_user_and_role[1].compile_regex()?,
            role_pattern: map_user_and_role[2].compile_regex()?,
            map_name_user_and_role: map_user_and_role,
        })
    }

    /// Whether this mapping lets the external `name` log in as the requested role. Text substituted for `\1` is never
    /// treated as a keyword, a group or a pattern.
    fn allows(&self, name: &str, requested: &RequestedRole<'_>) -> PgResult<bool> {
        let Some(role) = self.mapped_role(name) else { return Ok(false) };
        let has_sets = Behavior::IdentMapRoleSets.is_enabled();
        match (&self.role_pattern, self.map_name_user_and_role[2].as_keyword()) {
            (Some(pattern), _) if has_sets => Ok(pattern.is_match(requested.name)),
            (_, Some("all")) if has_sets => Ok(true),
            (_, Some(group)) if has_sets && group.starts_with('+') => (requested.is_member_of)(&group[1..]),
            _ => Ok(role == requested.name),
        }
    }

    fn mapped_role(&self, name: &str) -> Option<String> {
        let [_, outside, role] = self.map_name_user_and_role.each_ref().map(|word| &word.text);
        let Some(pattern) = &self.system_user_pattern else { return (outside == name).then(|| role.clone()) };
        let found = pattern.captures_iter(name).next()?;
        Some(match role.split_once("\\1") {
            Some((before, after)) => [before, &name[found.get_group(1)?.range()], after].concat(),
            None => role.clone(),
        })
    }
}

fn parse_mappings(
    text: &str,
    directory: &Path,
) -> impl Iterator<Item = (LineLocation, Result<Mapping, String>)> {
    let records = crate::includes::read_records(text, directory, |text| {
        let lines = join_continued_lines(text).into_iter().map(|line| (line.number, split_words(&line.text)));
        lines.filter(|(_, words)| !words.is_empty()).collect()
    });
    records
        .into_iter()
        .map(|(place, fields)| (place, fields.and_then(|fields| Mapping::parse(fields.concat()))))
}

/// Splits a line into words. Between double quotes, spaces, `#` and a doubled quote are part of a word.
fn split_words(line: &str) -> Vec<Field> {
    let (mut words, mut word, mut is_quoted) = (Vec::new(), Token::default(), false);
    let mut rest = line.chars().peekable();
    while let Some(c) = rest.next() {
        match c {
            '"' if is_quoted && rest.next_if_eq(&'"').is_some() => word.text.push(c),
            '"' => (is_quoted, word.is_quoted) = (!is_quoted, word.is_quoted || word.text.is_empty()),
            '#' if !is_quoted => break,
            ' ' | '\t' if !is_quoted => words.push(std::mem::take(&mut word)),
            c => word.text.push(c),
        }
    }
    words.into_iter().chain([word]).filter(|word| !word.text.is_empty()).map(|word| vec![word]).collect()
}
