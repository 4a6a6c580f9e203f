//! Hypothetical and hidden indexes (`hypopg`). They reach the planner only through
//! [`PlannerSettings::hypothetical_indexes`](crate::PlannerSettings), and a plan that was made with them cannot run.

pub(crate) mod size;

use redoubt_catalog::ddl::{NewIndex, NewIndexColumn, ObjectAddress};
use redoubt_catalog::{CatalogView, Index, Relation};
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// How the indexes that a session's EXPLAIN assumes differ from the real ones.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HypotheticalIndexes {
    /// The hypothetical indexes, oldest first.
    pub added: Vec<HypotheticalIndex>,
    /// The real and hypothetical indexes that the planner ignores.
    pub hidden: BTreeSet<Oid>,
    /// The unused built-in OID that was last given to a hypothetical index.
    pub last_borrowed_oid: Oid,
}

/// The definition of a hypothetical index. Like a real one, it refers to objects by number, and so follows renames.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HypotheticalIndex {
    /// The index's OID, which no relation has.
    pub oid: Oid,
    /// The name that EXPLAIN shows.
    pub name: String,
    /// The indexed table.
    pub table: Oid,
    /// The role that defined the index.
    pub creator: Oid,
    /// The access method.
    pub method: Oid,
    /// Whether queries may use it. That is not so with ON ONLY a partitioned table.
    pub is_valid: bool,
    is_unique: bool,
    nulls_not_distinct: bool,
    columns: Vec<Column>,
    key_column_count: usize,
    predicate: Option<String>,
    options: Vec<String>,
    /// The number, type and collation of each table column that the index reads.
    used_columns: Vec<(i16, Oid, Oid)>,
    /// The addresses of the other objects that it needs.
    used_objects: Vec<(Oid, Oid, i32)>,
}

/// A [`NewIndexColumn`] in a form that can move with its session.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Column {
    attnum: i16,
    expression: Option<(String, Oid, i32)>,
    opclass: Oid,
    collation: Oid,
    descending: bool,
    nulls_first: bool,
    options: Vec<String>,
}

impl HypotheticalIndexes {
    /// Whether the planner would see just the real indexes.
    pub fn is_empty(&self) -> bool {
        self.added.is_empty() && self.hidden.is_empty()
    }

    /// Returns the hypothetical index with this OID.
    pub fn find(&self, oid: Oid) -> Option<&HypotheticalIndex> {
        self.added.iter().find(|index| index.oid == oid)
    }
}

impl HypotheticalIndex {
    /// Records the definition of an index on `table`.
    pub fn new(oid: Oid, creator: Oid, new: &NewIndex, table: &Relation) -> Self {
        use redoubt_catalog::ddl::class::{COLLATION, OPCLASS};
        let to_strings =
            |texts: &Option<Vec<Arc<str>>>| texts.iter().flatten().map(ToString::to_string).collect();
        let columns = new.columns.iter().map(|column| Column {
            attnum: column.attnum,
            expression: column.expression.as_ref().map(|(text, ty, typmod)| (text.to_string(), *ty, *typmod)),
            opclass: column.opclass,
            collation: column.collation,
            descending: column.descending,
            nulls_first: column.nulls_first,
            options: to_strings(&column.options),
        });
        let mut read = Vec::from_iter(new.columns.iter().map(|column| column.attnum));
        match new.expression_columns.contains(&0) {
            true => read.extend(1..=table.desc.attrs.len() as i16),
            false => read.extend(&new.expression_columns),
        }
        let classes =
            new.columns.iter().flat_map(|own| [(OPCLASS, own.opclass, 0), (COLLATION, own.collation, 0)]);
        let referenced = new.referenced_objects.iter().map(|used| (used.class, used.object, used.sub_id));
        HypotheticalIndex {
            oid,
            name: new.name.to_string(),
            table: new.table,
            creator,
            method: new.method,
            is_valid: new.is_valid,
            is_unique: new.is_unique,
            nulls_not_distinct: new.nulls_not_distinct,
            columns: columns.collect(),
            key_column_count: new.key_column_count,
            predicate: new.predicate.as_deref().map(String::from),
            options: to_strings(&new.options),
            used_columns: read.into_iter().filter_map(|attnum| identify_column(table, attnum)).collect(),
            used_objects: referenced.chain(classes).filter(|(_, object, _)| *object != 0).collect(),
        }
    }

    /// Returns the stored form of the index's expressions and of its predicate.
    pub fn expressions(&self) -> impl Iterator<Item = &str> {
        let keys = self.columns.iter().filter_map(|column| Some(column.expression.as_ref()?.0.as_str()));
        keys.chain(self.predicate.as_deref())
    }

    /// Returns the numbers of the table columns that the index reads.
    pub fn column_numbers(&self) -> Vec<i16> {
        self.used_columns.iter().map(|(attnum, ..)| *attnum).collect()
    }

    /// Describes the index as the catalogs would. Returns `None` if it is out of date: its table or another object that
    /// it needs has been dropped, or a column's type or collation has changed.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn describe(&self, view: CatalogView<'_>) -> PgResult<Option<Index>> {
        let Some(table) = view.relation_by_oid(self.table)? else { return Ok(None) };
        if self.used_columns.iter().any(|used| identify_column(&table, used.0) != Some(*used)) {
            return Ok(None);
        }
        for &(class, object, sub_id) in &self.used_objects {
            if view.identify_object(ObjectAddress { class, object, sub_id })?.is_none() {
                return Ok(None);
            }
        }
        let to_shared = |texts: &[String]| Some(texts.iter().map(|text| text.as_str().into()).collect());
        let columns = self.columns.iter().map(|column| NewIndexColumn {
            name: "".into(),
            attnum: column.attnum,
            expression: column
                .expression
                .as_ref()
                .map(|(text, ty, typmod)| (text.as_str().into(), *ty, *typmod)),
            opclass: column.opclass,
            collation: column.collation,
            descending: column.descending,
            nulls_first: column.nulls_first,
            options: to_shared(&column.options),
        });
        let new = NewIndex {
            method: self.method,
            key_column_count: self.key_column_count,
            is_unique: self.is_unique,
            nulls_not_distinct: self.nulls_not_distinct,
            is_valid: self.is_valid,
            predicate: self.predicate.as_deref().map(Arc::from),
            options: to_shared(&self.options),
            ..NewIndex::btree(self.name.as_str(), self.table, columns.collect())
        };
        new.describe(view, &table, self.oid).map(Some)
    }
}

/// Returns the number, type and collation of a user column, unless it has been dropped.
fn identify_column(table: &Relation, attnum: i16) -> Option<(i16, Oid, Oid)> {
    let column = table.desc.attrs.get(usize::try_from(attnum - 1).ok()?)?;
    (!column.dropped).then_some((attnum, column.type_oid, column.collation))
}
