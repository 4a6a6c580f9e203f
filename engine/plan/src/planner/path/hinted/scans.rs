//! Applies scan hints. A hint for a partitioned table or an inheritance parent applies to all its partitions or
//! children.

use crate::builder::Builder;
use crate::hints::{Hint, HintKind, HintMethodSet, IndexNames};
use crate::metadata::IndexInfo;
use crate::planner::conditions::clause::Clause;
use crate::planner::level::{BaseRel, BaseRelKind, LevelPlanner};
use crate::planner::path::Path;
use crate::planner::path::order::DISABLE_COST;
use crate::range::RangeKind;
use redoubt_catalog::RelKind;
use redoubt_error::{PgResult, propagate_transient_error};
use redoubt_functions::Oid;
use redoubt_functions::extension::regex_is_match;
use std::rc::Rc;
use std::sync::Arc;

/// The scan methods and indexes that a hint allows for one table.
#[derive(Debug)]
pub(crate) struct ResolvedScanHint {
    hint: Arc<Hint>,
    methods: HintMethodSet,
    forces_methods: bool,
    indexes: Vec<Oid>,
}

impl BaseRel {
    /// Whether the hint allows a scan method for this relation, so that it gets no cost penalty. `is_enabled` is the
    /// session's setting for that method.
    #[inline]
    pub(crate) fn allows_method(&self, method: HintMethodSet, is_enabled: bool) -> bool {
        self.scan_hint
            .as_ref()
            .map_or(is_enabled, |rule| rule.methods.allows_method(rule.forces_methods, method, is_enabled))
    }

    /// Whether hints allow scanning an index. A forbidden index is still used for estimates and to prove uniqueness.
    #[inline]
    pub(crate) fn may_scan_index(&self, index: &IndexInfo) -> bool {
        !self.disabled_indexes.contains(&index.oid)
            && self.scan_hint.as_ref().is_none_or(|rule| rule.indexes.contains(&index.oid))
    }

    /// Whether a hint allows the relation's indexes to be used only through bitmap scans.
    pub(crate) fn allows_only_bitmap_scans(&self) -> bool {
        self.scan_hint.as_ref().is_some_and(|rule| {
            rule.methods.contains(HintMethodSet::BITMAP_SCAN)
                && !rule.methods.contains(HintMethodSet::INDEX_SCAN)
        })
    }

    /// Returns whether one of these scans follows the relation's hint, and if so marks the hint as used.
    pub(crate) fn mark_hint_if_followed(&self, paths: &[Rc<Path>]) -> bool {
        let Some(rule) = &self.scan_hint else { return false };
        let is_followed = paths.iter().any(|path| path.startup_cost < DISABLE_COST);
        if is_followed {
            rule.hint.mark_used();
        }
        is_followed
    }
}

impl LevelPlanner<'_, '_> {
    /// Returns the scan paths of a relation in a statement with hints.
    #[cold]
    pub(crate) fn hinted_scan_paths(
        &mut self,
        range: usize,
        clauses: &[Rc<Clause>],
    ) -> PgResult<Vec<Rc<Path>>> {
        self.resolve_scan_hints(range)?;
        let paths = self.scan_paths(range, clauses)?;
        let base = &self.base_rels[&range];
        if base.scan_hint.is_none() || base.mark_hint_if_followed(&paths) {
            return Ok(paths);
        }
        // The parameterized scans of an inheritance child are not among these paths.
        if let Some(parent) = self.builder.ranges[range].parent
            && self.has_enabled_parameterized_scan(parent, range)?
        {
            return Ok(paths);
        }
        // All paths have the penalty, which masks their cost differences. Plan again without the hint.
        self.base_rels.get_mut(&range).expect("registered").scan_hint = None;
        self.scan_paths(range, clauses)
    }

    fn resolve_scan_hints(&mut self, range: usize) -> PgResult<()> {
        let (entry, base) = (&self.builder.ranges[range], &self.base_rels[&range]);
        let is_local = !matches!(entry.kind, RangeKind::Relation { relkind: RelKind::ForeignTable, .. });
        if !is_local || !matches!(base.kind, BaseRelKind::Table { .. }) {
            return Ok(());
        }
        let (mut rule, mut disabled) = (None, Vec::new());
        for hint in self.builder.ctx.settings.hints.iter().flat_map(|hints| hints.active_hints()) {
            match &hint.kind {
                HintKind::Scan { table, methods, forces_methods, indexes } if **table == *entry.alias => {
                    rule = self.named_indexes(range, hint, indexes)?.map(|indexes| {
                        Box::new(ResolvedScanHint {
                            hint: hint.clone(),
                            methods: *methods,
                            forces_methods: *forces_methods,
                            indexes,
                        })
                    });
                }
                HintKind::DisableIndex { table, indexes } if **table == *entry.alias => {
                    disabled = self.named_indexes(range, hint, indexes)?.unwrap_or_default();
                    if !disabled.is_empty() {
                        hint.mark_used();
                    }
                }
                _ => {}
            }
        }
        let base = self.base_rels.get_mut(&range).expect("registered");
        (base.scan_hint, base.disabled_indexes) = (rule, disabled);
        Ok(())
    }

    /// Returns the indexes of a table that a hint names, or `None` if it has a malformed pattern.
    fn named_indexes(&self, range: usize, hint: &Hint, wanted: &IndexNames) -> PgResult<Option<Vec<Oid>>> {
        let mut found = Vec::new();
        for index in &self.base_rels[&range].indexes {
            let is_named = match wanted {
                IndexNames::Any => true,
                IndexNames::Exact(names) => index_names(self.builder, range, index)?
                    .iter()
                    .any(|own| names.iter().any(|name| **name == **own)),
                IndexNames::Patterns(patterns) => {
                    match propagate_transient_error(any_pattern_matches(
                        self.builder,
                        patterns,
                        &index_names(self.builder, range, index)?,
                    ))? {
                        Ok(is_match) => is_match,
                        Err(error) => {
                            hint.record_error(error.message().into());
                            return Ok(None);
                        }
                    }
                }
            };
            found.extend(is_named.then_some(index.oid));
        }
        Ok(Some(found))
    }
}

/// Returns the name of an index and, for a partition or child table, the names of the corresponding indexes of its
/// ancestors.
fn index_names(builder: &Builder<'_>, range: usize, index: &IndexInfo) -> PgResult<Vec<Arc<str>>> {
    let (catalog, mut names) = (builder.ctx.catalog, vec![index.name.clone()]);
    let Some(columns) = builder.child_columns.get(&range) else { return Ok(names) };
    for parent in catalog.index_parents(index.oid)? {
        names.push(catalog.relation_name(parent)?);
    }
    let RangeKind::Relation { relid, .. } = builder.ranges[columns.parent_rt_index].kind else {
        return Ok(names);
    };
    for other in builder.ctx.indexes(relid)? {
        let own_keys = index.columns.iter().map(|column| (columns.parent_attno(column.attno), column.family));
        if own_keys.eq(other.columns.iter().map(|column| (Some(column.attno), column.family)))
            && (index.unique, index.predicate.is_some()) == (other.unique, other.predicate.is_some())
        {
            names.push(other.name.clone());
        }
    }
    Ok(names)
}

fn any_pattern_matches(builder: &Builder<'_>, patterns: &[String], names: &[Arc<str>]) -> PgResult<bool> {
    let mut is_match = false;
    for pattern in patterns {
        for name in names {
            builder.ctx.env.check_interrupts()?;
            is_match |= regex_is_match(pattern, name)?;
        }
    }
    Ok(is_match)
}
