//! `pg_ident.conf`: which names in certificates stand for which roles.

use regex_automata::meta::Regex;

/// The lines of a file.
#[derive(Default)]
pub struct IdentMaps(Vec<Mapping>);

struct Mapping {
    /// Map, outside name, role.
    words: [String; 3],
    /// The outside name, if it begins with a slash.
    pattern: Option<Regex>,
}

impl IdentMaps {
    /// Reads a file's text. Errors name the line.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mappings =
            lines(text).map(|(line, mapping)| mapping.map_err(|error| format!("line {line}: {error}")));
        mappings.collect::<Result<_, _>>().map(IdentMaps)
    }

    /// What each line says, for `pg_ident_file_mappings`.
    pub fn describe(text: &str) -> Vec<(i32, Result<[String; 3], String>)> {
        lines(text).map(|(line, mapping)| (line, mapping.map(|mapping| mapping.words))).collect()
    }

    pub(crate) fn allows(&self, map: &str, name: &str, role: &str) -> bool {
        self.0.iter().any(|mapping| mapping.words[0] == map && mapping.role_of(name).as_deref() == Some(role))
    }
}

impl Mapping {
    fn parse(words: Vec<String>) -> Result<Self, String> {
        let words: [String; 3] = words.try_into().map_err(|_| "expected a map, a name and a role")?;
        let compile =
            |pattern| Regex::new(pattern).map_err(|_| format!("invalid regular expression \"{pattern}\""));
        Ok(Mapping { pattern: words[1].strip_prefix('/').map(compile).transpose()?, words })
    }

    fn role_of(&self, name: &str) -> Option<String> {
        let [_, outside, role] = &self.words;
        let Some(pattern) = &self.pattern else { return (outside == name).then(|| role.clone()) };
        let found = pattern.captures_iter(name).next()?;
        Some(match role.split_once("\\1") {
            Some((before, after)) => [before, &name[found.get_group(1)?.range()], after].concat(),
            None => role.clone(),
        })
    }
}

fn lines(text: &str) -> impl Iterator<Item = (i32, Result<Mapping, String>)> {
    let said = (1..).zip(text.lines().map(words)).filter(|(_, words)| !words.is_empty());
    said.map(|(line, words)| (line, Mapping::parse(words)))
}

/// Between double quotes, spaces and `#` are part of a word.
fn words(line: &str) -> Vec<String> {
    let (mut words, mut word, mut is_quoted) = (Vec::new(), String::new(), false);
    for c in line.chars() {
        match c {
            '"' => is_quoted = !is_quoted,
            '#' if !is_quoted => break,
            ' ' | '\t' if !is_quoted => words.push(std::mem::take(&mut word)),
            c => word.push(c),
        }
    }
    words.into_iter().chain([word]).filter(|word| !word.is_empty()).collect()
}
