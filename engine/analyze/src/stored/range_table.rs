//! Stored queries and their range tables. When a query is read, relations get their current columns and names, and
//! views their current queries.
//!
//! A name that equals the relation's or column's catalog name is stored empty, so that it follows a rename. An alias is
//! preserved. A column name in JOIN ... USING is preserved too. After a rename, the deparser prints that name as a
//! column alias, as PostgreSQL does.

use super::codec::{Reader, StoredFields, StoredNode, Writer};
use crate::analyzer::Analyzer;
use crate::clauses::join::columns::join_columns;
use crate::query::*;
use crate::statements::assign::column_type;
use crate::visit;
use redoubt_catalog::{CatalogView, RelKind, Relation};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Oid, RelationUse, TupleDesc, types};
use redoubt_sql::tree as ast;
use std::sync::Arc;

pub(super) const UNNAMED_JOIN_ALIAS: &str = "unnamed_join";

/// The stored form of a [`RangeTblEntry`].
pub(super) struct StoredEntry {
    pub source: StoredRteKind,
    pub alias: Arc<str>,
    pub column_names: Vec<Arc<str>>,
    pub columns: Vec<ColumnType>,
    pub lateral: bool,
    pub in_from_clause: bool,
    pub required_perms: u32,
    pub selected_columns: Vec<i16>,
    pub modified_columns: Vec<i16>,
    pub also_updated: Vec<i16>,
    pub sample: Option<Box<TableSample>>,
    pub only: bool,
    /// Whether a CTE reference was given an alias that equals the CTE's name. Relations do not need this flag, because
    /// their alias is stored whenever the query had one.
    pub repeats_name: bool,
    pub repeats_columns: bool,
}

/// The stored form of a [`RteKind`].
pub(super) enum StoredRteKind {
    /// A table or a view.
    Relation(Oid),
    Subquery(Box<Query>),
    /// A join. If it has an alias, holds for each of its named columns the range-table index and attribute number of
    /// the source column.
    Join(Vec<SourceColumn>),
    Function {
        functions: Vec<RangeFunction>,
        with_ordinality: bool,
    },
    Values(Vec<Vec<Expr>>),
    Cte {
        name: Arc<str>,
        levels_up: usize,
        index: usize,
        self_reference: bool,
    },
    Excluded,
    Returned(ReturningRelation),
}

type SourceColumn = (usize, i16);

impl StoredNode for Query {
    fn write(&self, writer: &mut Writer<'_>) -> PgResult<()> {
        let joins = QueryJoins::from_join_tree(&self.jointree);
        let entries =
            (0..self.rtable.len()).map(|rt| StoredEntry::from_rte(self, rt, &joins, writer.catalog));
        let entries = entries.collect::<PgResult<Vec<_>>>()?;
        writer.append('(')?;
        writer.write_field("ctes", &self.ctes)?;
        writer.write_field("rtable", &entries)?;
        writer.append(')')?;
        StoredFields::write(self, writer)
    }

    fn read(reader: &mut Reader<'_, '_>) -> PgResult<Self> {
        Self::read_boxed(reader).map(|query| *query)
    }

    /// Reads a query into a box. Nested views recurse through here, so no `Query` is kept on the stack.
    fn read_boxed(reader: &mut Reader<'_, '_>) -> PgResult<Box<Query>> {
        let mut remaining_text = reader.remaining_text;
        let query = reader.analyzer.in_new_level(|analyzer| {
            analyzer.env.check_interrupts()?;
            let mut inner = Reader { analyzer, remaining_text };
            inner.expect('(')?;
            let (ctes, entries) = (inner.read_field("ctes")?, inner.read_field("rtable")?);
            inner.expect(')')?;
            let mut query = read_query_fields(&mut inner)?;
            query.ctes = ctes;
            remaining_text = &remaining_text[remaining_text.len() - inner.remaining_text.len()..];
            analyzer.restore_range_table(&mut query, entries).map(|()| query)
        });
        reader.remaining_text = remaining_text;
        query
    }
}

#[inline(never)]
fn read_query_fields(reader: &mut Reader<'_, '_>) -> PgResult<Box<Query>> {
    <Query as StoredFields>::read(reader).map(Box::new)
}

impl StoredNode for Cte {
    fn write(&self, writer: &mut Writer<'_>) -> PgResult<()> {
        StoredFields::write(self, writer)
    }

    /// Reads a CTE and records how deeply queries are nested inside it. Every reference to the CTE adds that depth to
    /// the current nesting depth.
    fn read(reader: &mut Reader<'_, '_>) -> PgResult<Self> {
        let (before, index) = (reader.analyzer.depth, reader.analyzer.current_level().cte_depths.len());
        reader.analyzer.depth.max_reached = before.current;
        let cte = StoredFields::read(reader)?;
        let deepest = reader.analyzer.depth.max_reached;
        reader.analyzer.current_level().cte_depths.splice(index.., [deepest - before.current]);
        reader.analyzer.depth.max_reached = deepest.max(before.max_reached);
        Ok(cte)
    }
}

/// The joins of one query level.
#[derive(Default)]
struct QueryJoins<'a> {
    /// The joins, innermost first. Each comes with its range-table index and the number of columns that it merges with
    /// USING.
    items: Vec<(&'a FromItem, usize, usize)>,
    /// The names of all columns that the joins merge with USING.
    using_column_names: Vec<Arc<str>>,
}

impl<'a> QueryJoins<'a> {
    fn from_join_tree(from: &'a FromExpr) -> Self {
        let mut joins = QueryJoins::default();
        from.items.iter().for_each(|item| joins.add(item));
        joins
    }

    fn add(&mut self, item: &'a FromItem) {
        let FromItem::Join { left, right, rt, using, .. } = item else { return };
        self.add(left);
        self.add(right);
        self.items.push((item, *rt, using.len()));
        self.using_column_names.extend(using.iter().cloned());
    }

    fn clear_unaliased_names(&self, names: &mut [Arc<str>], desc: &TupleDesc) {
        for (name, own) in names.iter_mut().zip(desc.attrs.iter()) {
            if *name == own.name && !self.using_column_names.contains(name) {
                *name = Arc::default();
            }
        }
    }

    /// Restores the column names that `clear_unaliased_names` cleared. `others` are the remaining column names of the
    /// same range-table entry, which the restored names must not collide with.
    fn restore_column_names(
        &self,
        stored: &[Arc<str>],
        others: &[Arc<str>],
        desc: &TupleDesc,
    ) -> Vec<Arc<str>> {
        let all = stored.iter().chain(others).chain(&self.using_column_names);
        let mut taken: Vec<Arc<str>> = all.filter(|name| !name.is_empty()).cloned().collect();
        let names = desc.attrs.iter().enumerate().map(|(at, column)| match stored.get(at) {
            _ if column.dropped => Arc::default(),
            Some(name) if !name.is_empty() => name.clone(),
            _ if !taken.contains(&column.name) => column.name.clone(),
            _ => {
                let name =
                    unused_name(&column.name, |name| taken.contains(name) || desc.position(name).is_some());
                taken.push(name.clone());
                name
            }
        });
        names.collect()
    }
}

impl StoredEntry {
    fn from_rte(
        query: &Query,
        rt: usize,
        joins: &QueryJoins<'_>,
        catalog: CatalogView<'_>,
    ) -> PgResult<StoredEntry> {
        let entry = &query.rtable[rt];
        let (mut alias, mut column_names, mut columns) =
            (entry.alias.clone(), entry.column_names.clone(), entry.columns.clone());
        let source = match &entry.kind {
            RteKind::Subquery(inner) if entry.perms_relid == 0 => StoredRteKind::Subquery(inner.clone()),
            RteKind::Relation { .. } | RteKind::Subquery(_) => {
                let relation = require_relation(catalog, entry.perms_relid)?;
                if alias == relation.name && !entry.repeats_name {
                    alias = Arc::default();
                }
                joins.clear_unaliased_names(&mut column_names, &relation.desc);
                while column_names.pop_if(|name| name.is_empty()).is_some() {}
                columns.clear();
                StoredRteKind::Relation(relation.oid)
            }
            RteKind::Join => {
                let mut origins = Vec::new();
                if let Some((item, _, merged)) = joins.items.iter().find(|(_, of, _)| *of == rt) {
                    columns.truncate(*merged);
                    if &*alias != UNNAMED_JOIN_ALIAS {
                        origins
                            .extend(join_columns(item, query).iter().map(|(_, value)| value.source_column()));
                    }
                }
                column_names.truncate(origins.len());
                StoredRteKind::Join(origins)
            }
            RteKind::Function { functions, with_ordinality } => {
                StoredRteKind::Function { functions: functions.clone(), with_ordinality: *with_ordinality }
            }
            RteKind::Past(_) => return Err(crate::past_in_definition_error()),
            RteKind::Values(rows) => StoredRteKind::Values(rows.clone()),
            &RteKind::Cte { ref name, levels_up, index, self_reference, .. } => {
                StoredRteKind::Cte { name: name.clone(), levels_up, index, self_reference }
            }
            RteKind::Returned(row) => {
                if entry.is_old_or_new() {
                    (column_names, columns) = Default::default();
                }
                StoredRteKind::Returned(*row)
            }
            RteKind::Excluded => {
                (column_names, columns) = Default::default();
                StoredRteKind::Excluded
            }
        };
        Ok(StoredEntry {
            source,
            alias,
            column_names,
            columns,
            lateral: entry.lateral,
            in_from_clause: entry.in_from_clause,
            required_perms: entry.required_perms.0,
            selected_columns: entry.selected_columns.clone(),
            modified_columns: entry.modified_columns.clone(),
            also_updated: entry.also_updated.clone(),
            sample: entry.sample.clone(),
            only: entry.only,
            repeats_name: entry.repeats_name && matches!(entry.kind, RteKind::Cte { .. }),
            repeats_columns: entry.repeats_columns
                && entry.perms_relid == 0
                && matches!(entry.kind, RteKind::Subquery(_) | RteKind::Values(_) | RteKind::Cte { .. }),
        })
    }
}

impl Analyzer<'_> {
    pub(crate) fn require_relation(&self, oid: Oid) -> PgResult<Arc<Relation>> {
        require_relation(self.catalog, oid)
    }

    fn restore_range_table(&mut self, query: &mut Query, mut entries: Vec<StoredEntry>) -> PgResult<()> {
        let mut origins = Vec::new();
        let joins = QueryJoins {
            using_column_names: QueryJoins::from_join_tree(&query.jointree).using_column_names,
            items: Vec::new(),
        };
        for (rt, entry) in entries.iter_mut().enumerate() {
            if let StoredRteKind::Join(own) = &mut entry.source
                && !own.is_empty()
            {
                origins.push((rt, std::mem::take(own)));
            }
        }
        for entry in entries {
            self.restore_entry(entry, query.result_relation, &joins)?;
        }
        query.rtable = std::mem::take(&mut self.current_level().rtable);
        for rt in 0..query.rtable.len() {
            let grown = self.refresh_function_columns(&mut query.rtable[rt], &joins)?;
            for &(last, added) in &grown {
                // Shift the columns of later functions, and the ordinality column, to follow the new fields.
                let shift =
                    |(of, attno): SourceColumn| attno + if of == rt && attno > last { added } else { 0 };
                visit::rewrite_query(query, 0, &mut |node, depth| {
                    if let Expr::Var(var) = node
                        && var.levels_up == depth
                    {
                        var.attno = shift((var.rt, var.attno));
                    }
                    true
                });
                origins.iter_mut().flat_map(|(_, own)| own).for_each(|origin| origin.1 = shift(*origin));
            }
            // A definition that is only being printed stays as it was written.
            if !grown.is_empty() && !self.allows_view_cycles {
                omit_new_fields_from_whole_row_refs(query, rt, &grown);
            }
        }
        refresh_join_columns(query, &origins);
        crate::clauses::returning::sync_old_and_new_columns(query);
        crate::expressions::column_compression::refresh_compression_column_names(query);
        if let Some(conflict) = &mut query.on_conflict
            && let Some(target) = &conflict.target
            && let Some(constraint) = self.catalog.constraint_by_oid(target.constraint)?
        {
            conflict.arbiter_indexes = vec![constraint.conindid];
        }
        // FOR UPDATE on a view applies to the view's current tables.
        for RowMark { rt, strength, wait } in query.row_marks.clone() {
            let entry = &query.rtable[rt];
            if entry.perms_relid != 0 && matches!(entry.kind, RteKind::Subquery(_)) {
                let clause = make_locking_clause(&entry.alias, strength, wait);
                let locked = self.transform_locking_clause(query, &clause);
                // Like a cyclic view, a view that can no longer be locked must still be printable and dumpable.
                if !self.allows_view_cycles {
                    locked?;
                }
            }
        }
        Ok(())
    }

    /// Rebuilds a range-table entry from its stored form, and adds it to the current query level.
    fn restore_entry(
        &mut self,
        stored: StoredEntry,
        target: Option<usize>,
        joins: &QueryJoins<'_>,
    ) -> PgResult<()> {
        let StoredEntry { alias, mut column_names, mut columns, .. } = stored;
        let rt = self.current_level().rtable.len();
        let kind = match stored.source {
            StoredRteKind::Relation(relid) => {
                let usage = match stored.required_perms & Perms::UPDATE.0 {
                    _ if target == Some(rt) => RelationUse::Write,
                    0 => self.current_level().from_use,
                    _ => RelationUse::LockRows,
                };
                self.lock_relation(relid, usage)?;
                let relation = self.require_relation(relid)?;
                if relation.kind == RelKind::View && target != Some(rt) {
                    self.expand_view_in_from(&relation, None, usage)?;
                } else {
                    self.add_relation(&relation, None, Perms::default())?;
                }
                // The columns of a target cannot have aliases.
                if target != Some(rt) {
                    self.current_level().rtable[rt].column_names =
                        joins.restore_column_names(&column_names, &[], &relation.desc);
                }
                None
            }
            StoredRteKind::Subquery(inner) => Some(RteKind::Subquery(inner)),
            StoredRteKind::Join(_) => Some(RteKind::Join),
            StoredRteKind::Function { functions, with_ordinality } => {
                Some(RteKind::Function { functions, with_ordinality })
            }
            StoredRteKind::Values(rows) => Some(RteKind::Values(rows)),
            StoredRteKind::Cte { name, levels_up, index, self_reference } => {
                let levels =
                    self.levels.iter().rev().nth(levels_up).and_then(|level| level.cte_depths.get(index));
                self.depth.check_additional_levels(levels.copied().unwrap_or(0))?;
                Some(RteKind::Cte { name, levels_up, index, self_reference, outer_references: Vec::new() })
            }
            StoredRteKind::Returned(row) => Some(RteKind::Returned(row)),
            StoredRteKind::Excluded => {
                let rtable = &self.current_level().rtable;
                if let Some(table) = target.and_then(|rt| rtable.get(rt)) {
                    (column_names, columns) = (table.column_names.clone(), table.columns.clone());
                }
                Some(RteKind::Excluded)
            }
        };
        if let Some(kind) = kind {
            self.add_range_table_entry(kind, &alias, column_names, columns, None)?;
        }
        let entry = &mut self.current_level().rtable[rt];
        entry.repeats_name = stored.repeats_name || entry.perms_relid != 0 && alias == entry.alias;
        entry.repeats_columns = stored.repeats_columns;
        if !alias.is_empty() {
            entry.alias = alias;
        }
        (entry.lateral, entry.in_from_clause) = (stored.lateral, stored.in_from_clause);
        (entry.required_perms, entry.selected_columns) =
            (Perms(stored.required_perms), stored.selected_columns);
        (entry.modified_columns, entry.also_updated) = (stored.modified_columns, stored.also_updated);
        (entry.sample, entry.only) = (stored.sample, stored.only);
        Ok(())
    }

    /// Updates the columns of functions in FROM to the current fields of their composite result types. Returns one
    /// entry for each function that gained columns: the attribute number that the new columns follow, and their count.
    fn refresh_function_columns(
        &self,
        entry: &mut RangeTblEntry,
        joins: &QueryJoins<'_>,
    ) -> PgResult<Vec<(i16, i16)>> {
        let (mut first, mut grown) = (0, Vec::new());
        let RteKind::Function { functions, .. } = &mut entry.kind else { return Ok(grown) };
        for function in functions {
            if let Some(desc) = composite_result_desc(function, self.catalog)? {
                let places = first..first + function.columns.len();
                let names = joins.restore_column_names(
                    &entry.column_names[places.clone()],
                    &entry.column_names,
                    &desc,
                );
                function.columns = desc.attrs.iter().map(column_type).collect();
                if desc.len() > places.len() {
                    grown.push((places.end as i16, (desc.len() - places.len()) as i16));
                }
                entry.column_names.splice(places.clone(), names);
                entry.columns.splice(places, function.columns.iter().copied());
            }
            first += function.columns.len();
        }
        Ok(grown)
    }
}

fn require_relation(catalog: CatalogView<'_>, oid: Oid) -> PgResult<Arc<Relation>> {
    catalog
        .relation_by_oid(oid)?
        .ok_or_else(|| PgError::internal(format!("cache lookup failed for relation {oid}")))
}

/// The fields of the named composite type that a function returns, if it returns one.
fn composite_result_desc(function: &RangeFunction, catalog: CatalogView<'_>) -> PgResult<Option<TupleDesc>> {
    let base = catalog.base_type(function.call.ty().type_oid, -1)?.0;
    let is_named = base != types::RECORD && catalog.require_type_info(base)?.typtype == 'c';
    is_named.then(|| catalog.composite_desc(base)).transpose()
}

/// Updates the columns of joins to match the current columns of their inputs. In an aliased join, existing columns keep
/// their names and all names are made unique.
fn refresh_join_columns(query: &mut Query, origins: &[(usize, Vec<SourceColumn>)]) {
    let from = std::mem::take(&mut query.jointree);
    let joins = QueryJoins::from_join_tree(&from);
    for &(item, rt, merged) in &joins.items {
        let columns = join_columns(item, query);
        let entry = &mut query.rtable[rt];
        entry.columns.extend(columns.iter().skip(merged).map(|(_, value)| value.column_type()));
        let old = std::mem::take(&mut entry.column_names);
        let Some((_, origins)) = origins.iter().find(|(of, _)| *of == rt) else {
            entry.column_names = columns.into_iter().map(|(name, _)| name).collect();
            continue;
        };
        for (own, value) in columns {
            let kept = origins
                .iter()
                .zip(&old)
                .find(|(from, _)| value.includes_column(**from))
                .map(|(_, name)| name);
            let name = unused_name(kept.unwrap_or(&own), |name| {
                entry.column_names.contains(name)
                    || kept != Some(name) && (old.contains(name) || joins.using_column_names.contains(name))
            });
            entry.column_names.push(name);
        }
    }
    query.jointree = from;
}

fn unused_name(name: &Arc<str>, is_taken: impl Fn(&Arc<str>) -> bool) -> Arc<str> {
    // The numeric suffix must survive truncation to 63 bytes.
    let stem: String = name.char_indices().take_while(|(at, _)| *at < 54).map(|(_, letter)| letter).collect();
    let numbered = (1..).map(|number| Arc::from(format!("{stem}_{number}")));
    std::iter::once(name.clone()).chain(numbered).find(|name| !is_taken(name)).expect("numbers do not end")
}

fn make_locking_clause(alias: &Arc<str>, strength: LockStrength, wait: LockWait) -> ast::Locking {
    ast::Locking {
        pos: 0,
        locked_relations: vec![ast::ObjectName { parts: vec![ast::Ident { name: alias.clone(), pos: 0 }] }],
        strength: match strength {
            LockStrength::KeyShare => ast::LockStrength::KeyShare,
            LockStrength::Share => ast::LockStrength::Share,
            LockStrength::NoKeyUpdate => ast::LockStrength::NoKeyUpdate,
            LockStrength::Update => ast::LockStrength::Update,
        },
        wait: match wait {
            LockWait::Block => ast::LockWait::Block,
            LockWait::Error => ast::LockWait::Error,
            LockWait::Skip => ast::LockWait::Skip,
        },
    }
}

/// Rewrites whole-row references to a ROWS FROM or WITH ORDINALITY item in a stored query. The item's functions may
/// have gained result fields since the query was stored, and the rewritten references omit those fields. Such rows have
/// no named type.
fn omit_new_fields_from_whole_row_refs(query: &mut Query, rt: usize, grown: &[(i16, i16)]) {
    let entry = &query.rtable[rt];
    let is_new = |attno: i16| grown.iter().any(|(last, added)| (last + 1..=last + added).contains(&attno));
    let (columns, names): (Vec<_>, Vec<_>) = (1..)
        .zip(entry.columns.clone())
        .zip(entry.column_names.clone())
        .filter(|((attno, _), name)| !is_new(*attno) && !name.is_empty())
        .unzip();
    visit::rewrite_query(query, 0, &mut |node, depth| {
        let Expr::Var(var) = &*node else { return true };
        if (var.rt, var.levels_up, var.attno, var.type_oid) == (rt, depth, 0, types::RECORD) {
            let field = |&(attno, ColumnType { type_oid, typmod, collation }): &(i16, ColumnType)| {
                Expr::Var(Var { attno, type_oid, typmod, collation, ..*var })
            };
            let ty = node.ty();
            let row = Expr::Row { fields: columns.iter().map(field).collect(), ty, names: names.clone() };
            // An outer join makes the row NULL, not its fields.
            let exists = Expr::IsNull { arg: Box::new(node.clone()), negated: true, row: false };
            let otherwise = Box::new(Expr::Const { value: redoubt_functions::Datum::Null, ty });
            *node = Expr::Case { arg: None, whens: vec![(exists, row)], otherwise, ty };
        }
        false
    });
}
