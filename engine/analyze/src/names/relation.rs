//! Looks up relations by name and builds their range-table entries (PostgreSQL's parserOpenTable and
//! addRangeTableEntryFor...).

use crate::analyzer::Analyzer;
use crate::names::scope::NamespaceItem;
use crate::query::{ColumnType, Perms, Query, RangeTblEntry, RteKind};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, RelationUse, types};
use redoubt_sql::tree as ast;
use std::sync::Arc;

impl Analyzer<'_> {
    /// Looks up a relation by name. Fails unless it exists and is of a kind that has rows. It is locked if it has a
    /// `usage`.
    pub(crate) fn open_relation(
        &self,
        name: &ast::ObjectName,
        usage: Option<RelationUse>,
    ) -> PgResult<Arc<Relation>> {
        let position = Some(name.pos());
        let relation = match usage {
            Some(usage) => self.find_and_lock_relation(name, usage)?,
            None => self.find_relation(name)?,
        };
        let Some(relation) = relation else {
            let message = format!("relation \"{}\" does not exist", relation_display_name(name));
            let error = PgError::new(code::UNDEFINED_TABLE, message).at(position);
            let bare = &name.last_part().name;
            let is_future = || self.levels.iter().any(|level| level.scope.later_cte_names.contains(bare));
            if name.schema().is_none() && is_future() {
                return Err(error
                    .detail(format!(
                        "There is a WITH item named \"{bare}\", but it cannot be referenced from this part of \
                         the query."
                    ))
                    .hint("Use WITH RECURSIVE, or re-order the WITH items to remove forward references."));
            }
            return Err(error);
        };
        let wrong = |what: &str| {
            let message = format!("\"{}\" is {what}", relation.name);
            Err(PgError::new(code::WRONG_OBJECT_TYPE, message).at(position))
        };
        match relation.kind {
            RelKind::Index | RelKind::PartitionedIndex => wrong("an index"),
            RelKind::ToastTable => Err(PgError::unsupported("reading or changing a TOAST table")),
            RelKind::CompositeType => wrong("a composite type"),
            _ => Ok(relation),
        }
    }

    /// Looks up a schema by name. `pg_temp` is the session's temporary schema.
    pub(crate) fn lookup_namespace(&self, name: &str) -> PgResult<Option<Oid>> {
        if name != "pg_temp" {
            let namespace = self.catalog.namespace_by_name(name)?.map(|namespace| namespace.oid);
            if let Some(namespace) = namespace {
                self.env.check_schema_usage(namespace, self.search_path)?;
            }
            return Ok(namespace);
        }
        for schema in self.search_path {
            let namespace = self.catalog.namespace_by_oid(*schema)?;
            if namespace.is_some_and(|namespace| namespace.nspname.starts_with("pg_temp_")) {
                return Ok(Some(*schema));
            }
        }
        Ok(None)
    }

    /// Looks up a relation by name, without a lock.
    pub(crate) fn find_relation(&self, name: &ast::ObjectName) -> PgResult<Option<Arc<Relation>>> {
        let last = &name.last_part().name;
        let parts = name.parts.iter().map(ast::Ident::as_str);
        self.catalog.check_database_qualifier(parts, true).map_err(|error| error.at(Some(name.pos())))?;
        match name.schema() {
            Some(schema) => {
                match self.lookup_namespace(&schema.name).map_err(|error| error.at(Some(name.pos())))? {
                    Some(namespace) => self.catalog.relation_by_name(namespace, last),
                    None => Ok(None),
                }
            }
            None => self.catalog.relation_in_path(self.search_path, last),
        }
    }

    /// Adds a table, or another relation that stores rows, to the range table. The returned namespace item is not yet
    /// added to the scope.
    pub(crate) fn add_relation(
        &mut self,
        relation: &Relation,
        alias: Option<&ast::Alias>,
        perms: Perms,
    ) -> PgResult<NamespaceItem> {
        let desc = relation.desc.clone();
        let columns = desc
            .attrs
            .iter()
            .map(|a| ColumnType { type_oid: a.type_oid, typmod: a.typmod, collation: a.collation })
            .collect();
        let names = desc.attrs.iter().map(|a| if a.dropped { "".into() } else { a.name.clone() }).collect();
        let kind = RteKind::Relation { relid: relation.oid, relkind: relation.kind, desc };
        let mut item = self.add_range_table_entry(kind, &relation.name, names, columns, alias)?;
        let entry = &mut self.current_level().rtable[item.rt_index];
        entry.required_perms = perms;
        entry.perms_relid = relation.oid;
        item.relid = if alias.is_none() { relation.oid } else { 0 };
        item.row_type = relation.class.reltype;
        Ok(item)
    }

    /// Adds a subquery to the range table.
    pub(crate) fn add_subquery(
        &mut self,
        query: Query,
        name: &Arc<str>,
        alias: Option<&ast::Alias>,
        lateral: bool,
    ) -> PgResult<NamespaceItem> {
        let shown = query.target_list.iter().filter(|entry| !entry.junk);
        let (names, columns) = shown.map(|entry| (entry.name.clone(), entry.expr.ty())).unzip();
        let item =
            self.add_range_table_entry(RteKind::Subquery(Box::new(query)), name, names, columns, alias)?;
        self.current_level().rtable[item.rt_index].lateral = lateral;
        Ok(item)
    }

    /// Adds a range-table entry of any kind. An alias renames the entry and its leading columns
    /// (`buildRelationAliases`).
    pub(crate) fn add_range_table_entry(
        &mut self,
        kind: RteKind,
        name: &Arc<str>,
        mut column_names: Vec<Arc<str>>,
        columns: Vec<ColumnType>,
        alias: Option<&ast::Alias>,
    ) -> PgResult<NamespaceItem> {
        let repeats_name = alias.is_some_and(|alias| alias.name.name == *name);
        let repeats_columns = alias.is_some_and(|alias| {
            let live = column_names.iter().filter(|name| !name.is_empty());
            !alias.columns.is_empty() && alias.columns.iter().zip(live).all(|(new, own)| new.name == *own)
        });
        let name = alias.map_or(name, |alias| &alias.name.name).clone();
        if let Some(alias) = alias {
            rename_columns(&name, &mut column_names, &alias.columns)?;
        }
        let level = self.current_level();
        let entry = RangeTblEntry::new(kind, name.clone(), column_names, columns);
        level.rtable.push(RangeTblEntry { repeats_name, repeats_columns, in_from_clause: true, ..entry });
        Ok(NamespaceItem::for_entry(name, level.rtable.len() - 1, types::RECORD))
    }

    /// Checks that no two namespace items have the same name (`checkNameSpaceConflicts`).
    pub(crate) fn check_namespace_conflicts(left: &[NamespaceItem], right: &[NamespaceItem]) -> PgResult<()> {
        for a in left.iter().filter(|item| item.rel_visible) {
            for b in right.iter().filter(|item| item.rel_visible && item.name == a.name) {
                // Tables with the same name in different schemas do not conflict if neither has an alias.
                if a.relid != 0 && b.relid != 0 && a.relid != b.relid {
                    continue;
                }
                let message = format!("table name \"{}\" specified more than once", a.name);
                return Err(PgError::new(code::DUPLICATE_ALIAS, message));
            }
        }
        Ok(())
    }
}

/// Applies column aliases to the leading columns. Dropped columns have empty names and are skipped.
pub(crate) fn rename_columns(relation: &str, names: &mut [Arc<str>], aliases: &[ast::Ident]) -> PgResult<()> {
    let mut aliases = aliases.iter();
    let given = aliases.len();
    let mut available = 0;
    for name in names.iter_mut().filter(|name| !name.is_empty()) {
        available += 1;
        if let Some(alias) = aliases.next() {
            *name = alias.name.clone();
        }
    }
    if given > available {
        let message =
            format!("table \"{relation}\" has {available} columns available but {given} columns specified");
        return Err(PgError::new(code::INVALID_COLUMN_REFERENCE, message));
    }
    Ok(())
}

/// Formats a relation's name as error messages show it, with its schema if one was given.
fn relation_display_name(name: &ast::ObjectName) -> String {
    match name.schema() {
        Some(schema) => format!("{}.{}", schema.name, name.last_part().name),
        None => name.last_part().name.to_string(),
    }
}
