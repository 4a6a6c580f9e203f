//! Errors for names that are not found, with PostgreSQL's suggestions of what may have been meant.

use crate::analyzer::Analyzer;
use crate::names::scope::unreachable_table_hint;
use crate::query::RteKind;
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use std::sync::Arc;

/// Maximum edit distance for a name to be suggested.
const MAX_SUGGESTION_DISTANCE: usize = 3;

/// The best candidates so far for a column that was not found.
struct FuzzyMatchState {
    /// Edit distance of the best candidate.
    best_distance: usize,
    best_match: Option<(Arc<str>, Arc<str>)>,
    tied_match: Option<(Arc<str>, Arc<str>)>,
}

impl Analyzer<'_> {
    /// Builds the error for a missing column (`errorMissingColumn`).
    pub(crate) fn missing_column_error(
        &self,
        relation: Option<&str>,
        name: &str,
        position: usize,
    ) -> PgError {
        let message = match relation {
            Some(relation) => format!("column {relation}.{name} does not exist"),
            None => format!("column \"{name}\" does not exist"),
        };
        let error = PgError::new(code::UNDEFINED_COLUMN, message).at(Some(position));
        let mut fuzzy = FuzzyMatchState {
            best_distance: MAX_SUGGESTION_DISTANCE + 1,
            best_match: None,
            tied_match: None,
        };
        let mut exact = Vec::new();
        for up in 0..self.levels.len() {
            for (rt, entry) in self.enclosing_level(up).rtable.iter().enumerate() {
                // Do not reveal the tables underlying a view.
                let is_hidden = matches!(entry.kind, RteKind::Relation { .. }) && !entry.in_from_clause;
                if is_hidden || matches!(entry.kind, RteKind::Join | RteKind::Returned(_)) {
                    continue;
                }
                let penalty = relation.map_or(0, |relation| levenshtein(relation, &entry.alias));
                for column in &entry.column_names {
                    if &**column == name && penalty == 0 {
                        exact.push((up, rt));
                        break;
                    }
                    fuzzy.consider_column(penalty, &entry.alias, column, name);
                }
            }
        }
        if !exact.is_empty() {
            return self.unreachable_column_error(error, name, relation.is_some(), &exact);
        }
        match (fuzzy.best_match, fuzzy.tied_match) {
            (Some((table, column)), None) => {
                error.hint(format!("Perhaps you meant to reference the column \"{table}.{column}\"."))
            }
            (Some((table, column)), Some((table2, column2))) => error.hint(format!(
                "Perhaps you meant to reference the column \"{table}.{column}\" or the column \
                 \"{table2}.{column2}\"."
            )),
            (None, _) => error,
        }
    }

    /// Extends a missing-column error to explain that the column exists in `entries` but cannot be referenced from this
    /// part of the query. Each entry is given by its query level and range-table index.
    fn unreachable_column_error(
        &self,
        error: PgError,
        name: &str,
        is_qualified: bool,
        entries: &[(usize, usize)],
    ) -> PgError {
        const INVALID_REFERENCE_HINT_SUFFIX: &str = "cannot be referenced from this part of the query.";
        let (up, rt) = entries[0];
        let level = self.enclosing_level(up);
        let text = format!(
            "There is a column named \"{name}\" in table \"{}\", but it {INVALID_REFERENCE_HINT_SUFFIX}",
            level.rtable[rt].alias
        );
        if !Behavior::UnreachableNameDetails.is_enabled() {
            return error.hint(text);
        }
        if entries.len() > 1 {
            let error = error.detail(format!(
                "There are columns named \"{name}\", but they are in tables that {INVALID_REFERENCE_HINT_SUFFIX}"
            ));
            return if is_qualified { error } else { error.hint("Try using a table-qualified name.") };
        }
        let error = error.detail(text);
        if self.is_visible_only_with_lateral(up, rt) {
            error.hint("To reference that column, you must mark this subquery with LATERAL.")
        } else if !is_qualified
            && level
                .scope
                .items
                .iter()
                .any(|item| item.rt_index == rt && item.rel_visible && !item.cols_visible)
        {
            error.hint("To reference that column, you must use a table-qualified name.")
        } else {
            error
        }
    }

    fn is_visible_only_with_lateral(&self, up: usize, rt: usize) -> bool {
        !self.enclosing_level(0).scope.lateral_active
            && self
                .enclosing_level(up)
                .scope
                .items
                .iter()
                .any(|item| item.rt_index == rt && item.lateral_only && item.lateral_ok)
    }

    /// Builds the error for a missing FROM entry (`errorMissingRTE`).
    pub(crate) fn missing_entry_error(
        &self,
        schema: Option<&str>,
        name: &str,
        position: usize,
    ) -> PgResult<PgError> {
        let Some((up, rt)) = self.find_similar_entry(schema, name)? else {
            let message = format!("missing FROM-clause entry for table \"{name}\"");
            return Ok(PgError::new(code::UNDEFINED_TABLE, message).at(Some(position)));
        };
        let alias = self.enclosing_level(up).rtable[rt].alias.clone();
        let message = format!("invalid reference to FROM-clause entry for table \"{name}\"");
        let error = PgError::new(code::UNDEFINED_TABLE, message).at(Some(position));
        // The table may have been referenced by its real name although it has a visible alias.
        if &*alias != name
            && let Some((found_up, item)) = self.find_namespace_item(None, &alias, position)?
            && found_up == up
            && self.enclosing_level(up).scope.items[item].rt_index == rt
        {
            return Ok(error.hint(format!("Perhaps you meant to reference the table alias \"{alias}\".")));
        }
        let text = unreachable_table_hint(&alias);
        Ok(match (Behavior::UnreachableNameDetails.is_enabled(), self.is_visible_only_with_lateral(up, rt)) {
            (false, _) => error.hint(text),
            (true, false) => error.detail(text),
            (true, true) => {
                error.detail(text).hint("To reference that table, you must mark this subquery with LATERAL.")
            }
        })
    }

    /// Finds a range-table entry that an unresolved table name may have been meant to refer to, even if the entry is
    /// not visible here.
    fn find_similar_entry(&self, schema: Option<&str>, name: &str) -> PgResult<Option<(usize, usize)>> {
        let cte = if schema.is_none() { self.find_cte_level(name) } else { None };
        let relid = match schema {
            _ if cte.is_some() => None,
            Some(schema) => match self.lookup_namespace(schema)? {
                Some(namespace) => self.catalog.relation_oid(namespace, name)?,
                None => None,
            },
            None => self.catalog.relation_in_path(self.search_path, name)?.map(|relation| relation.oid),
        };
        for up in 0..self.levels.len() {
            for (rt, entry) in self.enclosing_level(up).rtable.iter().enumerate() {
                let same = match &entry.kind {
                    RteKind::Relation { relid: oid, .. } => relid == Some(*oid),
                    RteKind::Subquery(_) => relid.is_some() && relid == Some(entry.perms_relid),
                    RteKind::Cte { name: cte_name, levels_up, .. } => {
                        cte.is_some_and(|level| level == levels_up + up) && &**cte_name == name
                    }
                    RteKind::Returned(_) => continue,
                    _ => false,
                };
                if same || &*entry.alias == name {
                    return Ok(Some((up, rt)));
                }
            }
        }
        Ok(None)
    }
}

impl FuzzyMatchState {
    /// Scores one column as a suggestion for the column name that was not found (`updateFuzzyAttrMatchState`).
    fn consider_column(&mut self, penalty: usize, table: &Arc<str>, column: &Arc<str>, name: &str) {
        // Dropped columns have empty names.
        if penalty > self.best_distance || column.is_empty() {
            return;
        }
        let distance = levenshtein(column, name);
        // Do not suggest a name if more than half of its characters differ.
        if distance > name.len() / 2 {
            return;
        }
        let best_distance = distance + penalty;
        let candidate = Some((table.clone(), column.clone()));
        if best_distance < self.best_distance {
            *self = FuzzyMatchState { best_distance, best_match: candidate, tied_match: None };
        } else if best_distance == self.best_distance {
            if self.tied_match.is_some() {
                // Too many ties: suggest none of them, nor any later candidate at this distance.
                *self = FuzzyMatchState {
                    best_distance: best_distance.saturating_sub(1),
                    best_match: None,
                    tied_match: None,
                };
            } else if self.best_match.is_some() {
                self.tied_match = candidate;
            } else if self.best_distance <= MAX_SUGGESTION_DISTANCE {
                self.best_match = candidate;
            }
        }
    }
}

/// Computes the edit distance between two names: the number of insertions, deletions and substitutions that turn one
/// into the other.
fn levenshtein(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, y) in b.iter().enumerate() {
            let substituted = diagonal + usize::from(x != *y);
            diagonal = row[j + 1];
            row[j + 1] = substituted.min(row[j] + 1).min(diagonal + 1);
        }
    }
    row[b.len()]
}

#[cfg(test)]
mod tests {
    use super::levenshtein;

    #[test]
    fn levenshtein_counts_edits() {
        for (a, b, distance) in [
            ("", "", 0),
            ("a", "", 1),
            ("", "ab", 2),
            ("kitten", "sitting", 3),
            ("aa", "a", 1),
            ("abc", "acb", 2),
        ] {
            assert_eq!(levenshtein(a, b), distance, "{a} {b}");
            assert_eq!(levenshtein(b, a), distance, "{b} {a}");
        }
    }
}
