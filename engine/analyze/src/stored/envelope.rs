//! What stands around the trees in `pg_rewrite.ev_action`.
//!
//! ```text
//! ({QUERY :targetList ({TARGETENTRY :resno 1 :resorigtbl 16385 :resorigcol 2 :resjunk false}) :tree 1 query ...})
//! ```
//!
//! No function tells which column of a table a view's column shows, so PostgREST and its like read that from PostgreSQL's
//! node syntax. They take the text apart at its punctuation, for every rule of a view. To them our tree is one unknown field.

use crate::query::TargetEntry;
use std::sync::Arc;

const START: &str = "({QUERY :targetList ";
const TREE: &str = " :tree ";
const END: &str = "})";

/// Puts a stored tree into the envelope, unless it is in one. `targets` are a view's; other rules have none.
pub fn in_envelope(stored: &str, targets: &[TargetEntry]) -> Arc<str> {
    let Some(tree) = without_braces(stored) else { return stored.into() };
    let entries =
        Vec::from_iter(targets.iter().filter(|entry| !entry.junk).zip(1..).map(|(entry, number)| {
            let (table, column) = entry.origin;
            format!("{{TARGETENTRY :resno {number} :resorigtbl {table} :resorigcol {column} :resjunk false}}")
        }));
    let list = if entries.is_empty() { "<>".into() } else { format!("({})", entries.join(" ")) };
    let (mut out, mut in_string) = (format!("{START}{list}{TREE}"), false);
    for letter in tree.chars() {
        in_string ^= letter == '"';
        match letter {
            '{' | '}' | '(' | ')' | '<' | ':' if in_string => out += &format!("\\{:02x}", letter as u8),
            _ => out.push(letter),
        }
    }
    (out + END).into()
}

/// The version, the kind and the value of a stored text of either form.
pub(super) fn tree_in(stored: &str) -> Option<&str> {
    without_braces(stored).or_else(|| stored.strip_prefix(START)?.split_once(TREE)?.1.strip_suffix(END))
}

fn without_braces(stored: &str) -> Option<&str> {
    stored.strip_prefix('{')?.strip_suffix('}')
}
