//! The wrapper around the trees in `pg_rewrite.ev_action`.
//!
//! ```text
//! ({QUERY :targetList ({TARGETENTRY :resno 1 :resorigtbl 16385 :resorigcol 2 :resjunk false}) :tree 1 query ...})
//! ```
//!
//! No SQL function reports which table column a view's column comes from. Tools such as PostgREST therefore extract
//! that from PostgreSQL's node syntax, which the wrapper imitates. They split the text of each of a view's rules at its
//! punctuation, and see Redoubt's own tree as one unknown field.

use crate::query::TargetEntry;
use std::sync::Arc;

const ENVELOPE_PREFIX: &str = "({QUERY :targetList ";
const TREE_FIELD_LABEL: &str = " :tree ";
const ENVELOPE_SUFFIX: &str = "})";

/// Wraps a stored tree in the PostgreSQL-style node text used in `pg_rewrite.ev_action`, unless it is already wrapped.
/// `targets` is a view's target list, and empty for other rules.
pub fn wrap_in_envelope(stored: &str, targets: &[TargetEntry]) -> Arc<str> {
    let Some(tree) = strip_braces(stored) else { return stored.into() };
    let entries =
        Vec::from_iter(targets.iter().filter(|entry| !entry.junk).zip(1..).map(|(entry, number)| {
            let (table, column) = entry.origin;
            format!("{{TARGETENTRY :resno {number} :resorigtbl {table} :resorigcol {column} :resjunk false}}")
        }));
    let list = if entries.is_empty() { "<>".into() } else { format!("({})", entries.join(" ")) };
    let (mut out, mut in_string) = (format!("{ENVELOPE_PREFIX}{list}{TREE_FIELD_LABEL}"), false);
    for letter in tree.chars() {
        in_string ^= letter == '"';
        match letter {
            '{' | '}' | '(' | ')' | '<' | ':' if in_string => out += &format!("\\{:02x}", letter as u8),
            _ => out.push(letter),
        }
    }
    (out + ENVELOPE_SUFFIX).into()
}

/// Extracts the serialized tree (version, kind and value) from a stored text, removing the `pg_rewrite.ev_action`
/// wrapper if there is one.
pub(super) fn extract_tree(stored: &str) -> Option<&str> {
    strip_braces(stored).or_else(|| {
        stored.strip_prefix(ENVELOPE_PREFIX)?.split_once(TREE_FIELD_LABEL)?.1.strip_suffix(ENVELOPE_SUFFIX)
    })
}

fn strip_braces(stored: &str) -> Option<&str> {
    stored.strip_prefix('{')?.strip_suffix('}')
}
