//! Virtual generated columns. Rows store NULL for them, so references to them are replaced by their expressions.

use crate::analyzer::Analyzer;
use crate::names::scope::make_var;
use crate::query::{ColumnType, Expr, Position};
use crate::statements::assign::column_type;
use crate::statements::statement::AnalyzeContext;
use crate::visit;
use redoubt_catalog::{CatalogView, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, Oid, TupleDesc};
use redoubt_version::is_built_in;

/// The expressions of one table's virtual columns.
pub struct VirtualColumns {
    desc: TupleDesc,
    exprs: Vec<(i16, Expr)>,
}

impl VirtualColumns {
    /// Loads the expressions of a table's virtual columns from the catalogs.
    ///
    /// # Errors
    /// Fails if a catalog lookup fails.
    pub fn load(table: &Relation, context: AnalyzeContext<'_>) -> PgResult<VirtualColumns> {
        VirtualColumns::load_matching(table, context, Attribute::is_virtual)
    }

    /// Loads the expressions of both virtual and stored generated columns. Used for a new row, whose stored generated
    /// columns are not computed yet.
    ///
    /// # Errors
    /// Fails if a catalog lookup fails.
    pub fn load_for_new_row(table: &Relation, context: AnalyzeContext<'_>) -> PgResult<VirtualColumns> {
        VirtualColumns::load_matching(table, context, |column| column.generated != 0)
    }

    fn load_matching(
        table: &Relation,
        context: AnalyzeContext<'_>,
        is_computed: fn(&Attribute) -> bool,
    ) -> PgResult<VirtualColumns> {
        let (mut analyzer, mut exprs) = (context.into_analyzer(), Vec::new());
        for default in &table.defaults {
            let column = &table.desc.attrs[default.attnum as usize - 1];
            if is_computed(column) {
                let expr = analyzer.analyze_stored_index_expr(&default.expression, table)?;
                exprs.push((default.attnum, expr.relabel_if_needed(column_type(column))));
            }
        }
        Ok(VirtualColumns { desc: table.desc.clone(), exprs })
    }

    /// Returns the generation expressions, each with its column's attribute number.
    pub fn expressions(&self) -> impl Iterator<Item = &(i16, Expr)> {
        self.exprs.iter()
    }

    /// Returns the expression that computes a virtual column, or the whole row if `attno` is 0. Returns `None` if the
    /// stored value should be read instead. The callback `stored` builds a reference to a non-virtual column.
    pub fn column_expr(
        &self,
        attno: i16,
        ty: ColumnType,
        stored: &dyn Fn(i16, ColumnType) -> Expr,
    ) -> Option<Expr> {
        if attno == 0 && !self.exprs.is_empty() {
            let fields = self.desc.attrs.iter().zip(1..).map(|(column, attno)| match column_type(column) {
                _ if column.dropped => Analyzer::null_for_column(column),
                ty => self.column_expr(attno, ty, stored).unwrap_or_else(|| stored(attno, ty)),
            });
            return Some(Expr::Row { fields: fields.collect(), ty, names: Vec::new() });
        }
        let mut value = self.exprs.iter().find(|(of, _)| *of == attno)?.1.clone();
        replace_columns(&mut value, &|attno, ty| Some(stored(attno, ty)));
        Some(value)
    }

    /// Replaces references to virtual columns in `expr` with their generation expressions. The table must be
    /// range-table entry 0.
    pub fn expand(&self, mut expr: Expr) -> Expr {
        let stored = |attno, ty| Expr::Var(make_var(0, attno, ty, 0, Position::default()));
        replace_columns(&mut expr, &|attno, ty| self.column_expr(attno, ty, &stored));
        expr
    }
}

fn replace_columns(expr: &mut Expr, value: &dyn Fn(i16, ColumnType) -> Option<Expr>) {
    visit::rewrite(expr, 0, &mut |node, _| {
        let Expr::Var(var) = *node else { return true };
        if let Some(value) = value(var.attno, node.ty()) {
            *node = value;
        }
        false
    });
}

/// Checks that a virtual column uses only built-in types and functions. Its expression runs as the user who reads the
/// table, so it must not reach code that the table's owner controls.
pub(crate) fn check_uses_only_built_ins(
    column: &Attribute,
    expr: &Expr,
    position: usize,
    catalog: CatalogView<'_>,
) -> PgResult<()> {
    let refuse = |message: String, what: &str| {
        PgError::new(code::FEATURE_NOT_SUPPORTED, message).detail(format!(
            "Virtual generated columns that make use of user-defined {what}s are not yet supported."
        ))
    };
    let of_type = |kind| format!("virtual generated column \"{}\" cannot have a {kind} type", column.name);
    if contains_domain(column.type_oid, catalog)? {
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, of_type("domain")));
    }
    if !is_built_in(column.type_oid) {
        return Err(refuse(of_type("user-defined"), "type"));
    }
    let (mut what, mut position) = ("type", position);
    let is_users = visit::any_node(expr, &mut |node, _| {
        if let Some(call) = visit::calls_made_by_node(node).find(|call| !is_built_in(call.proc_oid)) {
            (what, position) = ("function", call.position.unwrap_or(position));
            return true;
        }
        !is_built_in(node.ty().type_oid)
    });
    if is_users {
        return Err(
            refuse(format!("generation expression uses user-defined {what}"), what).at(Some(position))
        );
    }
    Ok(())
}

fn contains_domain(type_oid: Oid, catalog: CatalogView<'_>) -> PgResult<bool> {
    let info = catalog.require_type_info(type_oid)?;
    let inner = catalog.range_type(type_oid)?.map_or(info.elem, |range| range.subtype);
    Ok(info.typtype == 'd' || inner != 0 && contains_domain(inner, catalog)?)
}
