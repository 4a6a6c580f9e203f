//! Pins the Rust names that are written to disk, sent to other members or shown to programs.
//!
//! Renaming such a field or variant still compiles, but the new release could not read what an earlier one wrote. The
//! names of the types themselves are not stored, so they are not pinned.

use super::{read_repo_file, repo_root, tracked_files};
use std::collections::BTreeSet;
use std::path::Path;

const GOLDEN_FILE: &str = "conformance/stored_names.txt";

/// Enums whose variants are stored or displayed through `Debug`, as pairs of a file and an enum name.
const ENUMS_NAMED_VIA_DEBUG: &[(&str, &str)] = &[
    ("src/import/journal.rs", "JournalRowKind"),
    ("src/import/journal.rs", "ImportPhase"),
    ("src/admin/nodes.rs", "NodeState"),
    ("src/instance/metrics/list.rs", "MetricType"),
    ("engine/session/src/cluster.rs", "Role"),
    ("engine/txn/src/locks.rs", "LockMode"),
    ("data-api/src/fault.rs", "ApiErrorKind"),
];

/// The source file whose macro calls list the names under which query tree nodes are stored.
const QUERY_TREE_NODES_FILE: &str = "engine/analyze/src/stored/nodes.rs";

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

/// Returns the fields that a line of Rust source declares. These are the words that precede a single colon.
fn declared_fields(line: &str) -> Vec<&str> {
    let mut parts = Vec::from_iter(line.split(": "));
    parts.pop();
    parts.into_iter().filter_map(|part| words(part).last()).collect()
}

/// Returns the line's serde attribute, if it changes a stored name or the structure around it.
fn serde_naming_attribute(line: &str) -> Option<&str> {
    let arguments = line.strip_prefix("#[serde(")?.strip_suffix(")]")?;
    words(arguments)
        .any(|word| ["rename", "rename_all", "tag", "untagged", "flatten"].contains(&word))
        .then_some(arguments)
}

/// Returns the variants and fields, in order, of the type whose attributes or header begin at `lines[0]`.
fn type_members<'a>(lines: &[&'a str]) -> Vec<&'a str> {
    let indentation = |line: &str| line.len() - line.trim_start().len();
    let depth = indentation(lines[0]);
    let (mut names, mut is_enum) = (Vec::new(), false);
    for line in lines {
        let code = line.trim();
        if code.is_empty() || code.starts_with("//") || code.starts_with('#') {
            names.extend(serde_naming_attribute(code));
        } else if indentation(line) == depth {
            is_enum |= words(code).any(|word| word == "enum");
            if code.ends_with(['}', ';']) {
                break;
            }
        } else {
            if is_enum && indentation(line) == depth + 4 {
                names.extend(words(code).next());
            }
            names.extend(declared_fields(code));
        }
    }
    names
}

/// Returns one line for each non-test type whose field or variant names are stored on disk or sent to other members. A
/// line has the type's top-level directory, followed by those names.
fn stored_names() -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for path in tracked_files("*.rs") {
        let name = path.to_str().expect("paths are UTF-8");
        let directory = name.split('/').next().expect("a first part");
        if ["bench", "conformance"].contains(&directory) || name.contains("/tests") {
            continue;
        }
        let text = read_repo_file(&path);
        let lines = Vec::from_iter(text.lines());
        for (index, line) in lines.iter().enumerate() {
            let is_serialized = line.trim().starts_with("#[derive(")
                && words(line).any(|word| word == "Serialize" || word == "Deserialize");
            let is_shown = ENUMS_NAMED_VIA_DEBUG
                .iter()
                .any(|(file, type_name)| *file == name && line.ends_with(&format!("enum {type_name} {{")));
            if is_serialized || is_shown {
                found.insert(
                    format!("{directory}: {}", type_members(&lines[index..]).join(" ")).trim_end().to_owned(),
                );
            }
        }
    }
    let nodes = read_repo_file(Path::new(QUERY_TREE_NODES_FILE));
    let calls =
        nodes.lines().skip_while(|line| !line.starts_with("structs!")).filter(|line| line.starts_with(' '));
    // A type's name begins a line at the first indentation level, and fields that are not stored follow a semicolon.
    let mut is_stored = true;
    let mut names = Vec::new();
    for line in calls {
        let mut line = line;
        if !line.starts_with("     ") && line.contains('{') {
            line = line.split_once('{').expect("an opening brace").1;
        }
        for part in line.split_inclusive([';', '}']) {
            names.extend(words(part).filter(|_| is_stored));
            is_stored = part.ends_with('}') || (is_stored && !part.ends_with(';'));
        }
        if !line.starts_with("     ") && line.ends_with('}') && !names.is_empty() {
            found.insert(format!("query tree: {}", std::mem::take(&mut names).join(" ")));
        }
    }
    found
}

#[test]
fn stored_names_do_not_change() {
    let found = stored_names();
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        let text = String::from_iter(found.iter().map(|line| format!("{line}\n")));
        std::fs::write(repo_root().join(GOLDEN_FILE), text).expect("the golden file is writable");
    }
    let pinned = BTreeSet::from_iter(read_repo_file(Path::new(GOLDEN_FILE)).lines().map(str::to_owned));
    let (gone, new) = (Vec::from_iter(pinned.difference(&found)), Vec::from_iter(found.difference(&pinned)));
    assert!(
        gone.is_empty() && new.is_empty(),
        "stored names have changed. Existing names must stay; if you have only added some, run this test with \
         UPDATE_EXPECT=1.\npinned: {gone:#?}\nfound: {new:#?}"
    );
}
