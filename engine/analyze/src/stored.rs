//! The catalog format of definitions: the analyzed tree, with objects and columns referenced by number.
//!
//! The result of name resolution is stored. An object's current properties (its name, a table's columns, a view's
//! query, a function's defaults) are looked up when the tree is read. See
//! docs/decisions/0010-definitions-are-stored-as-trees.md.

mod codec;
mod envelope;
mod format_7;
mod nodes;
mod range_table;
mod refresh;

use crate::analyzer::Analyzer;
use crate::query::{Expr, Query, RteKind, Var};
use crate::statements::statement::AnalyzeContext;
use crate::visit;
use redoubt_catalog::CatalogView;
use redoubt_catalog::ddl::{ObjectAddress, class};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree as ast;
use std::sync::Arc;

pub(crate) use codec::{TreeKind, serialize_tree};
pub use envelope::wrap_in_envelope;
pub use format_7::{collate_domain_value, has_using_of_mixed_collations, migrate_trees, rewrite_expressions};

/// Serializes an expression. [`redoubt_sql::parse_expression`] and the analyzer read it back.
///
/// # Errors
/// Fails if a constant cannot be serialized.
pub fn serialize_expression(expr: &Expr, catalog: CatalogView<'_>) -> PgResult<Arc<str>> {
    serialize_tree(TreeKind::Expression, expr, catalog)
}

/// Serializes a statement that has not been rewritten. [`redoubt_sql::parse_stored_query`] and the analyzer read it
/// back.
///
/// # Errors
/// Fails if a constant cannot be serialized.
pub fn serialize_query(query: &Query, catalog: CatalogView<'_>) -> PgResult<Arc<str>> {
    serialize_tree(TreeKind::Query, query, catalog)
}

/// Serializes a view's query, together with the table column that each output column comes from.
///
/// # Errors
/// Fails if a constant cannot be serialized.
pub fn serialize_view(query: &Query, catalog: CatalogView<'_>) -> PgResult<Arc<str>> {
    Ok(wrap_in_envelope(&serialize_query(query, catalog)?, &query.target_list))
}

/// Returns the relations, types and functions that a serialized tree references, without reading the catalogs. It only
/// scans the text, so an alias that looks like such a reference may cause a false positive.
pub fn referenced_objects(text: &str) -> impl Iterator<Item = ObjectAddress> {
    text.split(['(', ')', ' ']).filter_map(|field| {
        let (name, value) = field.split_once(':')?;
        let class = match name {
            "relid" => class::RELATION,
            "type_oid" => class::TYPE,
            "proc_oid" => class::PROC,
            _ => return None,
        };
        Some(ObjectAddress::new(class, value.parse().ok()?))
    })
}

/// A partition bound, as stored in `pg_class.relpartbound`.
#[derive(Debug)]
pub enum StoredBound {
    /// The bound of the default partition.
    Default,
    /// The modulus and remainder of a hash partition.
    Hash(i32, i32),
    /// The constants of a list partition.
    List(Vec<Expr>),
    /// The lower (FROM) and upper (TO) bounds of a range partition.
    Range(Vec<RangeBoundValue>, Vec<RangeBoundValue>),
}

/// One column of a range partition's bound.
#[derive(Debug)]
pub enum RangeBoundValue {
    /// MINVALUE, which is below every value.
    Min,
    /// A constant.
    Value(Expr),
    /// MAXVALUE, which is above every value.
    Max,
}

impl StoredBound {
    /// Serializes the bound.
    ///
    /// # Errors
    /// Fails if a constant cannot be serialized.
    pub fn serialize(&self, catalog: CatalogView<'_>) -> PgResult<Arc<str>> {
        serialize_tree(TreeKind::PartitionBound, self, catalog)
    }

    /// Deserializes a bound, or returns `None` if the text does not hold one.
    ///
    /// # Errors
    /// Fails if the stored text is corrupt.
    pub fn read(text: &str, context: AnalyzeContext<'_>) -> PgResult<Option<Self>> {
        TreeKind::PartitionBound
            .strip_header(text)
            .map(|_| context.into_analyzer().read_stored(TreeKind::PartitionBound, text))
            .transpose()
    }
}

impl Analyzer<'_> {
    /// Deserializes a stored expression against the range table of the current level.
    pub(crate) fn read_stored_expression(&mut self, stored: &ast::StoredExpr) -> PgResult<Expr> {
        let mut expr: Expr = self.read_stored(TreeKind::Expression, &stored.text)?;
        let mut result = Ok(());
        visit::rewrite(&mut expr, 0, &mut |node, depth| {
            if let Expr::Var(var) = node
                && var.levels_up >= depth
                && result.is_ok()
            {
                result = self.bind_column(var, stored.source_table_oid);
            }
            true
        });
        result.map(|()| expr)
    }

    /// Binds a column reference in a stored expression to the table in the current range table. If the expression was
    /// copied from another table (`copied_from`), the column is matched by name.
    fn bind_column(&mut self, var: &mut Var, copied_from: Option<Oid>) -> PgResult<()> {
        // `pg_get_expr` may be called with any table, or none.
        let misfit = || PgError::new(code::INVALID_PARAMETER_VALUE, "expression contains variables");
        let source = copied_from.map(|oid| self.require_relation(oid)).transpose()?;
        let entry = self.current_level().rtable.get(var.rt).ok_or_else(misfit)?;
        if let Some(source) = source
            && !matches!(entry.kind, RteKind::Relation { relid, .. } if relid == source.oid)
        {
            if var.attno == 0 {
                let message = "cannot convert whole-row table reference";
                return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
            }
            if let Some(column) = usize::try_from(var.attno - 1).ok().and_then(|at| source.desc.attrs.get(at))
            {
                let at = entry.column_names.iter().position(|name| *name == column.name);
                var.attno = at.ok_or_else(misfit)? as i16 + 1;
            }
        }
        if var.attno > entry.columns.len() as i16 {
            return Err(misfit());
        }
        self.mark_column_read(0, var.rt, var.attno);
        Ok(())
    }
}
