//! The description of an index: its columns, its access method, and the searches that it supports.

use super::SupportFunction;
use redoubt_analyze::properties::has_mutable_text_cast;
use redoubt_analyze::query::Expr;
use redoubt_error::PgResult;
use redoubt_functions::extension::{VectorIndexMethod, VectorOperatorClass};
use redoubt_functions::{Env, GinClass, GistClass, Oid};
use std::sync::Arc;

/// One column of an index.
#[derive(Clone, Debug)]
pub struct IndexColumn {
    /// Attribute number of a plain column, 0 for an expression.
    pub attno: i16,
    /// The expression (its `Var`s name range-table entry 0), when `attno` is 0.
    pub expr: Option<Expr>,
    /// The expression as SQL text, for messages.
    pub expr_text: Option<Arc<str>>,
    /// Type of the key as the operator class stores it.
    pub type_oid: Oid,
    /// Operator family of the column's operator class; 0 for an included column.
    pub family: Oid,
    /// The operator class's declared input type.
    pub opclass_input_type: Oid,
    /// The collation of the index column.
    pub collation: Oid,
    /// The collator that orders the column's strings, or `None` for code point order.
    pub collator: Option<&'static redoubt_functions::collation::Collator>,
    /// Whether the column is sorted in descending order.
    pub descending: bool,
    /// Whether NULLs sort first.
    pub nulls_first: bool,
}

/// How an index organizes its values, which depends on its access method.
#[derive(Clone, Debug)]
pub enum IndexForm {
    /// A btree index, ordered by the values' memory-comparable encoding.
    Btree,
    /// A hash index, ordered by hash code. Holds the operator family's hash functions, by argument type.
    Hash(Arc<[(Oid, SupportFunction)]>),
    /// A gist index, in which a key covers several values. Holds the operator classes of the key columns.
    Gist(Arc<[&'static dyn GistClass]>),
    /// A gin index, which splits values into keys and lists the rows of each key. Holds the operator classes of the
    /// columns.
    Gin(Arc<[&'static dyn GinClass]>),
    /// An hnsw or ivfflat index, which finds vectors by their distance from a value.
    Vector {
        /// The access method, hnsw or ivfflat, with its parameters.
        method: VectorIndexMethod,
        /// The column's operator class.
        class: &'static VectorOperatorClass,
        /// The distance operator.
        operator: Oid,
    },
    /// A brin index, which stores a summary such as the minimum and maximum of each block range. The layout gives the
    /// blocks per range.
    Brin(Arc<redoubt_functions::brin::BrinLayout>),
    /// A bloom index, which stores a signature per row in which each column sets some bits.
    Bloom(Arc<crate::bloom::BloomLayout>),
}

/// The operator of an exclusion constraint for one key column. Two rows conflict if the operators of all columns return
/// true.
#[derive(Clone, Debug)]
pub struct ExclusionOperator {
    /// The operator's strategy number in the column's operator family, if the index can search by it.
    pub strategy: Option<i16>,
    /// The function that implements the operator.
    pub function: SupportFunction,
    /// The type of the values that it compares.
    pub type_oid: Oid,
}

/// The information about an index that is needed to plan scans and to maintain it.
#[derive(Clone, Debug)]
pub struct IndexInfo {
    /// `pg_class.oid` of the index.
    pub oid: Oid,
    /// Its name.
    pub name: Arc<str>,
    /// The file number of the index's storage.
    pub file_number: u32,
    /// How the index organizes its values.
    pub form: IndexForm,
    /// Key columns, then included ones.
    pub columns: Vec<IndexColumn>,
    /// The number of key columns at the start of `columns`.
    pub key_column_count: usize,
    /// Whether the index is UNIQUE.
    pub unique: bool,
    /// The storage parameter `deduplicate_items`.
    pub deduplicates: bool,
    /// Whether the unique index treats NULLs as equal (NULLS NOT DISTINCT).
    pub nulls_not_distinct: bool,
    /// An exclusion constraint's operators, one for each key column; none for other indexes.
    pub exclusion_operators: Vec<ExclusionOperator>,
    /// For a WITHOUT OVERLAPS key, the names of the period column and its table. Such a key is enforced through
    /// `exclusion_operators`, not `unique`.
    pub period_column_and_table_names: Option<(Arc<str>, Arc<str>)>,
    /// Whether the index backs a PRIMARY KEY.
    pub primary: bool,
    /// Whether the constraint is checked as each row is changed. False for the index of a DEFERRABLE constraint.
    pub immediate: bool,
    /// Whether queries may use the index (`indisvalid`).
    pub valid: bool,
    /// Whether writes must maintain the index (`indisready`).
    pub ready: bool,
    /// Whether the index is live (`indislive`). An update that changes a column of a live index must not be heap-only
    /// (HOT), even if writes do not maintain the index yet.
    pub is_live: bool,
    /// Whether the index is only assumed, and has neither storage nor catalog rows.
    pub is_hypothetical: bool,
    /// The predicate of a partial index (`Var`s name range-table entry 0).
    pub predicate: Option<Expr>,
    /// The number of pages.
    pub pages: u32,
    /// The number of entries, or -1 if unknown.
    pub tuples: f64,
    /// The number of levels above the leaf pages, if known.
    pub height: u32,
}

impl IndexInfo {
    /// Whether an index expression or the predicate has a cast whose result can change with a setting or through DDL.
    /// If so, the index entries computed for a row may change too.
    ///
    /// # Errors
    /// Fails if the catalogs cannot be read.
    pub fn has_mutable_cast(&self, env: &dyn Env) -> PgResult<bool> {
        let mut exprs = self.columns.iter().flat_map(|column| &column.expr).chain(&self.predicate);
        exprs.try_fold(false, |found, expr| Ok(found || has_mutable_text_cast(expr, env)?))
    }

    /// Whether an index-only scan can return the values of a column.
    pub fn can_return(&self, column: usize) -> bool {
        match &self.form {
            IndexForm::Gist(classes) => classes
                .get(column)
                .is_none_or(|class| class.stores_original_values(self.columns[column].opclass_input_type)),
            _ => self.is_ordered(),
        }
    }

    /// Whether entries are stored in value order, so that the index supports range scans and sorted output.
    pub fn is_ordered(&self) -> bool {
        matches!(self.form, IndexForm::Btree)
    }

    /// Whether NULLs are indexed and can be searched for.
    pub fn can_search_nulls(&self) -> bool {
        matches!(self.form, IndexForm::Btree | IndexForm::Gist(_) | IndexForm::Brin(_))
    }

    /// Whether the index can search for `column op ANY (array)` with this strategy.
    pub fn can_search_array(&self, strategy: u8) -> bool {
        if self.is_ordered() { strategy == 3 } else { !matches!(self.form, IndexForm::Bloom(_)) }
    }

    /// Whether the index supports only bitmap scans.
    pub fn is_bitmap_only(&self) -> bool {
        matches!(self.form, IndexForm::Gin(_) | IndexForm::Brin(_) | IndexForm::Bloom(_))
    }
}
