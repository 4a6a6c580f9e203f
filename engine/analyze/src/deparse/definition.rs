//! Definitions of views, constraints and indexes, as `pg_get_viewdef`, `pg_get_constraintdef` and
//! `pg_get_indexdef` show them.

use super::{DeparseContext, Printer, deparse_expr, deparse_query};
use crate::ParseExprKind;
use crate::expressions::ddl_expr::{ExpressionTableInfo, analyze_expression};
use crate::expressions::domain::{domain_value_pseudo_table, uppercase_value_keyword};
use crate::expressions::params::Params;
use crate::query::{CallForm, Expr, Query};
use crate::relations::view::PG_CATALOG_NAMESPACE;
use crate::statements::statement::{AnalyzeContext, analyze_to_resolve_names};
use crate::stored::StoredBound;
use redoubt_catalog::names::quote_identifier;
use redoubt_catalog::rows::PgConstraint;
use redoubt_catalog::{Index, IndexColumn, RelKind, Relation};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Oid;
use std::fmt::Write;
use std::sync::Arc;

impl<'a> DeparseContext<'a> {
    pub(super) fn reborrow(&self) -> DeparseContext<'a> {
        DeparseContext {
            catalog: self.catalog,
            env: self.env,
            search_path: self.search_path,
            pretty: self.pretty,
        }
    }

    /// The context for analyzing a stored definition with the given search path.
    pub(super) fn analyze_context<'b>(&self, search_path: &'b [Oid]) -> AnalyzeContext<'b>
    where
        'a: 'b,
    {
        AnalyzeContext {
            catalog: self.catalog,
            env: self.env,
            search_path,
            params: Params::with_fixed_types(Vec::new()),
        }
    }

    /// Prints a view's query as SQL (`pg_get_viewdef`).
    ///
    /// # Errors
    /// Fails if a catalog lookup fails; `XX000` if the relation has no query.
    pub fn view_definition(&self, view: &Relation) -> PgResult<String> {
        let raw = redoubt_sql::parse_stored_query(view.view_definition().unwrap_or_default())?;
        let path = [PG_CATALOG_NAMESPACE, view.namespace];
        let query: Query = analyze_to_resolve_names(&raw, self.analyze_context(&path))?;
        let live = view.desc.attrs.iter().filter(|attribute| !attribute.dropped);
        let names: Vec<Arc<str>> = live.map(|attribute| attribute.name.clone()).collect();
        Ok(deparse_query(&query, Some(&names), self.reborrow())? + ";")
    }

    /// Prints a stored expression as SQL (`pg_get_expr`): a default, a condition, an index expression or a partition
    /// bound.
    ///
    /// # Errors
    /// Fails if a catalog lookup fails.
    pub fn deparse_stored_expression(&self, text: &str, table: Option<&Relation>) -> PgResult<String> {
        if let Some(bound) = StoredBound::read(text, self.analyze_context(&[]))? {
            return Printer::new(self.reborrow()).capture_output(|p| p.print_partition_bound(&bound));
        }
        let error = match self.analyze_stored_expression(text, table) {
            Ok(expr) => return self.print_expression(&expr, table),
            Err(error) => error,
        };
        // A domain's VALUE is stored as a column that belongs to no table.
        let of_domains: Vec<PgConstraint> = self
            .catalog
            .probe(redoubt_catalog::index_oids::CONSTRAINT_CONRELID, &[redoubt_functions::Datum::Oid(0)])?;
        let constraint = of_domains.iter().find(|row| row.conbin.as_deref() == Some(text)).ok_or(error)?;
        self.deparse_domain_condition(text, constraint.contypid)
    }

    fn analyze_stored_expression(&self, text: &str, table: Option<&Relation>) -> PgResult<Expr> {
        let raw = redoubt_sql::parse_expression(text)?;
        let shape = table.map(table_shape);
        match table {
            Some(table) => {
                let path = [PG_CATALOG_NAMESPACE, table.namespace];
                analyze_expression(&raw, ParseExprKind::Other, shape.as_ref(), self.analyze_context(&path))
            }
            None => analyze_expression(
                &raw,
                ParseExprKind::Other,
                None,
                self.analyze_context(&[PG_CATALOG_NAMESPACE]),
            ),
        }
    }

    fn print_expression(&self, expr: &Expr, table: Option<&Relation>) -> PgResult<String> {
        deparse_expr(expr, table.map(table_shape).as_ref(), self.reborrow())
    }

    fn require_relation(&self, oid: Oid) -> PgResult<Arc<Relation>> {
        self.catalog
            .relation_by_oid(oid)?
            .ok_or_else(|| PgError::internal(format!("cache lookup failed for relation {oid}")))
    }

    /// Prints a constraint in CREATE TABLE syntax (`pg_get_constraintdef`).
    ///
    /// # Errors
    /// Fails if a catalog lookup fails.
    pub fn constraint_definition(&self, constraint: &PgConstraint) -> PgResult<String> {
        let mut out = match constraint.contype {
            'c' => self.deparse_check_constraint(constraint)?,
            'f' => self.foreign_key_definition(constraint)?,
            'p' | 'u' => self.key_definition(constraint)?,
            'n' if constraint.conrelid == 0 => "NOT NULL".to_string(),
            'n' => {
                let column = column_name_list(
                    &*self.require_relation(constraint.conrelid)?,
                    constraint.conkey.as_deref(),
                );
                format!("NOT NULL {column}{}", if constraint.connoinherit { " NO INHERIT" } else { "" })
            }
            't' => "TRIGGER".to_string(),
            _ => self.exclusion_definition(constraint)?,
        };
        if constraint.condeferrable {
            out += " DEFERRABLE";
        }
        if constraint.condeferred {
            out += " INITIALLY DEFERRED";
        }
        if !constraint.conenforced {
            out += " NOT ENFORCED";
        } else if !constraint.convalidated {
            out += " NOT VALID";
        }
        Ok(out)
    }

    fn deparse_check_constraint(&self, constraint: &PgConstraint) -> PgResult<String> {
        let table = match constraint.conrelid {
            0 => None,
            oid => Some(self.require_relation(oid)?),
        };
        let text = constraint.conbin.as_deref().unwrap_or_default();
        let printed = match constraint.contypid {
            0 => self.deparse_stored_expression(text, table.as_deref())?,
            domain => self.deparse_domain_condition(text, domain)?,
        };
        Ok(format!("CHECK ({printed}){}", if constraint.connoinherit { " NO INHERIT" } else { "" }))
    }

    fn deparse_domain_condition(&self, text: &str, domain: Oid) -> PgResult<String> {
        let shape = domain_value_pseudo_table(&self.catalog.require_type(domain)?.row, &self.catalog)?;
        let raw = redoubt_sql::parse_expression(text)?;
        let expr = analyze_expression(
            &raw,
            ParseExprKind::Other,
            Some(&shape),
            self.analyze_context(&[PG_CATALOG_NAMESPACE]),
        )?;
        Ok(uppercase_value_keyword(&deparse_expr(&expr, Some(&shape), self.reborrow())?))
    }

    fn foreign_key_definition(&self, constraint: &PgConstraint) -> PgResult<String> {
        let (table, target) =
            (self.require_relation(constraint.conrelid)?, self.require_relation(constraint.confrelid)?);
        let list = |table: &Relation, key: Option<&[i16]>| match key {
            Some([rest @ .., last]) if constraint.conperiod => {
                format!(
                    "{}, PERIOD {}",
                    column_name_list(table, Some(rest)),
                    column_name_list(table, Some(&[*last]))
                )
            }
            _ => column_name_list(table, key),
        };
        let own = list(&table, constraint.conkey.as_deref());
        let name = self.catalog.relation_name(&target, self.search_path)?;
        let keys = list(&target, constraint.confkey.as_deref());
        let mut out = format!("FOREIGN KEY ({own}) REFERENCES {name}({keys})");
        out += match constraint.confmatchtype {
            'f' => " MATCH FULL",
            'p' => " MATCH PARTIAL",
            _ => "",
        };
        for (event, action) in [("UPDATE", constraint.confupdtype), ("DELETE", constraint.confdeltype)] {
            let action = match action {
                'r' => "RESTRICT",
                'c' => "CASCADE",
                'n' => "SET NULL",
                'd' => "SET DEFAULT",
                _ => continue,
            };
            write!(out, " ON {event} {action}").expect("a String takes all writes");
        }
        if let Some(set) = constraint.confdelsetcols.as_deref().filter(|set| !set.is_empty()) {
            write!(out, " ({})", column_name_list(&table, Some(set))).expect("a String takes all writes");
        }
        Ok(out)
    }

    fn key_definition(&self, constraint: &PgConstraint) -> PgResult<String> {
        let table = self.require_relation(constraint.conrelid)?;
        let index = self.catalog.index_by_oid(constraint.conindid)?;
        let mut out = if constraint.contype == 'p' { "PRIMARY KEY" } else { "UNIQUE" }.to_string();
        if index.as_ref().is_some_and(|index| index.row.indnullsnotdistinct) {
            out += " NULLS NOT DISTINCT";
        }
        let period = if constraint.conperiod { " WITHOUT OVERLAPS" } else { "" };
        write!(out, " ({}{period})", column_name_list(&table, constraint.conkey.as_deref()))
            .expect("a String takes all writes");
        if let Some(index) = index.filter(|index| index.columns.len() > index.key_column_count) {
            let included: Vec<i16> =
                index.columns[index.key_column_count..].iter().map(|c| c.attnum).collect();
            write!(out, " INCLUDE ({})", column_name_list(&table, Some(&included)))
                .expect("a String takes all writes");
        }
        Ok(out)
    }

    fn exclusion_definition(&self, constraint: &PgConstraint) -> PgResult<String> {
        let index = self.catalog.index_by_oid(constraint.conindid)?;
        let index =
            index.ok_or_else(|| PgError::internal(format!("constraint {} has no index", constraint.oid)))?;
        let body = self.deparse_index_body(&index, constraint.conexclop.as_deref().unwrap_or_default())?;
        Ok(format!("EXCLUDE {body}"))
    }

    /// Prints an index as a CREATE INDEX statement (`pg_get_indexdef`).
    ///
    /// # Errors
    /// Fails if a catalog lookup fails.
    pub fn index_definition(&self, index: &Index) -> PgResult<String> {
        let table = self.require_relation(index.table)?;
        let class = self.require_relation(index.oid)?;
        let table_name = match self.pretty {
            true => self.catalog.relation_name(&table, self.search_path)?,
            false => self.catalog.quote_in_schema(Some(table.namespace), &table.name)?,
        };
        Ok(format!(
            "CREATE {}INDEX {} ON {}{table_name} {}",
            if index.row.indisunique { "UNIQUE " } else { "" },
            quote_identifier(&index.name),
            if class.kind == RelKind::PartitionedIndex { "ONLY " } else { "" },
            self.deparse_index_body(index, &[])?
        ))
    }

    /// Prints an index definition from the USING clause onward. `operators` are the operators of an exclusion
    /// constraint.
    ///
    /// # Errors
    /// Fails if a catalog lookup fails.
    pub fn deparse_index_body(&self, index: &Index, operators: &[Oid]) -> PgResult<String> {
        let table = self.require_relation(index.table)?;
        let method = self.catalog.access_method_by_oid(
            self.catalog.relation_by_oid(index.oid)?.map_or(index.method, |own| own.class.relam),
        )?;
        let method = method.map_or_else(|| "???".into(), |method| quote_identifier(&method.amname));
        let mut out = format!("USING {method} (");
        for (at, column) in index.columns.iter().enumerate() {
            if at == index.key_column_count {
                out += ") INCLUDE (";
            } else if at > 0 {
                out += ", ";
            }
            out += &self.deparse_index_column(&table, column)?;
            if at < index.key_column_count {
                out += &self.deparse_index_column_options(&table, column)?;
            }
            if let Some(operator) = operators.get(at) {
                out += &format!(" WITH {}", self.operator_name(*operator)?);
            }
        }
        out += ")";
        if index.row.indnullsnotdistinct {
            out += " NULLS NOT DISTINCT";
        }
        if !index.options.is_empty() {
            let options: Vec<String> = index.options.iter().map(|option| format_option(option)).collect();
            write!(out, " WITH ({})", options.join(", ")).expect("a String takes all writes");
        }
        if let Some(predicate) = &index.predicate {
            let condition = self.deparse_stored_expression(predicate, Some(&table))?;
            // The grammar requires the parentheses in a constraint.
            out += &match operators {
                [] => format!(" WHERE {condition}"),
                _ => format!(" WHERE ({condition})"),
            };
        }
        Ok(out)
    }

    /// Prints the table column or expression of one index column (`pg_get_indexdef` with a column number). Returns
    /// `None` if there is no such column.
    ///
    /// # Errors
    /// Fails if a catalog lookup fails.
    pub fn index_column_definition(&self, index: &Index, number: usize) -> PgResult<Option<String>> {
        let table = self.require_relation(index.table)?;
        let column = number.checked_sub(1).and_then(|at| index.columns.get(at));
        column.map(|column| self.deparse_index_column(&table, column)).transpose()
    }

    /// Prints one partition key column (`pg_get_partkeydef`): its column or expression, then any non-default collation
    /// and operator class.
    ///
    /// # Errors
    /// Fails if a catalog lookup fails.
    pub fn deparse_partition_column(&self, table: &Relation, column: &IndexColumn) -> PgResult<String> {
        Ok(self.deparse_index_column(table, column)? + &self.deparse_index_column_options(table, column)?)
    }

    fn deparse_index_column(&self, table: &Relation, column: &IndexColumn) -> PgResult<String> {
        let Some(text) = &column.expression else {
            return Ok(column_name_list(table, Some(&[column.attnum])));
        };
        self.deparse_key_expression(text, table)
    }

    /// Prints an expression that is a key of an index or of a statistics object.
    ///
    /// # Errors
    /// Fails if a catalog lookup fails.
    pub fn deparse_key_expression(&self, text: &str, table: &Relation) -> PgResult<String> {
        let expr = self.analyze_stored_expression(text, Some(table))?;
        let printed = self.print_expression(&expr, Some(table))?;
        Ok(if has_function_call_syntax(&expr) { printed } else { format!("({printed})") })
    }

    /// Prints an index column's collation, operator class and sort order, where they differ from the defaults.
    fn deparse_index_column_options(&self, table: &Relation, column: &IndexColumn) -> PgResult<String> {
        let mut out = String::new();
        // The index may store a different type than the indexed value, such as a hash code or a key built by the
        // operator class.
        let (own_type, own_collation) = match &column.expression {
            None => usize::try_from(column.attnum - 1)
                .ok()
                .and_then(|at| table.desc.attrs.get(at))
                .map_or((0, 0), |attribute| (attribute.type_oid, attribute.collation)),
            Some(text) => {
                let ty = self.analyze_stored_expression(text, Some(table))?.ty();
                (ty.type_oid, ty.collation)
            }
        };
        if column.collation != 0 && column.collation != own_collation {
            out += &format!(" COLLATE {}", self.collation_name(column.collation)?);
        }
        if let Some(class) = self.catalog.opclass_by_oid(column.opclass)? {
            let default = self.catalog.default_opclass(class.opcmethod, own_type)?;
            if default.is_none_or(|default| default.oid != class.oid) || !column.options.is_empty() {
                out += &format!(" {}", self.opclass_name(&class)?);
            }
        }
        if !column.options.is_empty() {
            out += &format!(" ({}')", column.options.join("', ").replace('=', "='"));
        }
        out += match (column.descending, column.nulls_first) {
            (false, false) => "",
            (false, true) => " NULLS FIRST",
            (true, true) => " DESC",
            (true, false) => " DESC NULLS LAST",
        };
        Ok(out)
    }
}

pub(super) fn table_shape(table: &Relation) -> ExpressionTableInfo {
    ExpressionTableInfo {
        name: table.name.clone(),
        relid: table.oid,
        desc: table.desc.clone(),
        row_type: table.class.reltype,
    }
}

/// Formats the names of the table's columns with these attribute numbers as a comma-separated list.
fn column_name_list(table: &Relation, numbers: Option<&[i16]>) -> String {
    let name = |number: &i16| {
        let attribute = usize::try_from(*number - 1).ok().and_then(|at| table.desc.attrs.get(at));
        attribute.map_or_else(|| "???".to_string(), |attribute| quote_identifier(&attribute.name))
    };
    numbers.unwrap_or_default().iter().map(name).collect::<Vec<_>>().join(", ")
}

/// Prints an index expression as it appears in error messages about the index's keys.
///
/// # Errors
/// Fails if a catalog lookup fails.
pub fn deparse_key(
    expr: &Expr,
    table: &ExpressionTableInfo,
    context: super::DeparseContext<'_>,
) -> PgResult<String> {
    let text = super::deparse_expr(expr, Some(table), context)?;
    Ok(if has_function_call_syntax(expr) { text } else { format!("({text})") })
}

/// Whether the expression has function-call syntax, and so needs no parentheses in an index definition.
pub(super) fn has_function_call_syntax(expr: &Expr) -> bool {
    match expr {
        Expr::Call(call) => {
            matches!(call.form, CallForm::Function | CallForm::Named(_) | CallForm::SqlSyntax)
        }
        expr => matches!(
            expr,
            Expr::Coalesce { .. } | Expr::MinMax { .. } | Expr::NullIf { .. } | Expr::SqlValue { .. }
        ),
    }
}

/// Formats an option as `name=value`, with the value quoted unless it is a plain identifier.
fn format_option(option: &str) -> String {
    let (name, value) = option.split_once('=').unwrap_or((option, ""));
    let quoted = quote_identifier(value);
    let value = if quoted == value { quoted } else { format!("'{}'", value.replace('\'', "''")) };
    format!("{}={value}", quote_identifier(name))
}
