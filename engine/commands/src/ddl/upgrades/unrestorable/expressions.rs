//! Finds indexes, generated columns and partition keys whose expressions a new definition may not have.

use super::Listing;
use super::printed_sql::{find_unquoted, replace_unquoted};
use crate::ddl::tables::rewrite::evaluate_constant;
use redoubt_analyze::properties::{
    has_mutable_text_cast, is_immutable, is_valid_in_new_definition, is_valid_stored_expr,
};
use redoubt_analyze::query::Expr;
use redoubt_analyze::{expr_references, visit};
use redoubt_catalog::ddl::{Ddl, ObjectAddress};
use redoubt_catalog::names::quote_identifier;
use redoubt_catalog::rows::PgPartitionedTable;
use redoubt_catalog::{Index, RelKind, Relation, index_oids, split_expressions};
use redoubt_error::{PgResult, propagate_transient_error};

use redoubt_functions::{Datum, Oid, quote_literal, types};
use redoubt_statement::stored_text::{
    canonical_sql, definition_of_constraint, definition_of_index, expression_table_info,
    normalized_sql_for_comparison, read_expression,
};
use redoubt_version::Behavior;
use std::collections::BTreeMap;
use std::sync::Arc;

const MUTABLE_CAST_PROBLEM: &str = "it has a cast to or from text that is not immutable";
/// The clauses that make a cast independent of the session.
const FIXED_SETTINGS: &str = "SET DateStyle = 'ISO, MDY' SET IntervalStyle = postgres SET TimeZone = 'UTC' \
    SET extra_float_digits = 1 SET bytea_output = hex SET lc_monetary = 'C' SET array_nulls = on \
    SET search_path = pg_catalog";
/// The number of the first parameter that stands for a replaced cast while an expression is printed.
const FIRST_PLACEHOLDER: usize = 900_001;

/// Replaces the mutable casts in a table's expressions by calls of new functions that do not depend on the session or on
/// later names of enum labels.
struct CastReplacer<'a> {
    listing: &'a Listing<'a>,
    table: &'a Relation,
    /// The OID of the index or table, which makes the functions' names unique.
    object: Oid,
    /// The statements that create the functions.
    statements: String,
    /// The SQL for each placeholder. It may contain earlier placeholders.
    calls: Vec<String>,
}

impl<'a> CastReplacer<'a> {
    fn new(listing: &'a Listing<'a>, table: &'a Relation, object: Oid) -> Self {
        CastReplacer { listing, table, object, statements: String::new(), calls: Vec::new() }
    }

    /// Returns the SQL of the expression with its casts replaced.
    fn replace(&mut self, expr: &Expr) -> PgResult<String> {
        let mut expr = expr.clone();
        self.replace_node(&mut expr)?;
        let fill = |sql: String, (at, call): (usize, &String)| {
            replace_unquoted(&sql, &format!("${}", FIRST_PLACEHOLDER + at), call)
        };
        Ok(self.calls.iter().enumerate().rev().fold(self.listing.sql(self.table, &expr)?, fill))
    }

    fn replace_node(&mut self, node: &mut Expr) -> PgResult<()> {
        let scope = self.listing.scope;
        // Such a child is not a value of its own, like the element cast of an array cast.
        let is_fixed = |child: &Expr| {
            matches!(child, Expr::Const { .. })
                || !matches!(child, Expr::ArrayCoerce { .. } | Expr::Case { .. })
                    && visit::any_node(child, &mut |node, _| matches!(node, Expr::CaseTest(_)))
        };
        let mut result = Ok(());
        visit::for_each_child_mut(node, &mut |child| {
            if result.is_ok() && !is_fixed(child) {
                result = self.replace_node(child);
            }
        });
        result?;
        if is_valid_in_new_definition(node, &scope.env())? {
            return Ok(());
        }
        let mut body = node.clone();
        let mut operands = Vec::new();
        visit::for_each_child_mut(&mut body, &mut |child| {
            if !is_fixed(child) {
                let parameter = Expr::Param { number: operands.len() + 1, ty: child.ty() };
                operands.push(std::mem::replace(child, parameter));
            }
        });
        let catalog = scope.catalog();
        let type_name = |expr: &Expr| catalog.format_type(expr.ty().type_oid, None, &scope.search_path);
        let types = operands.iter().map(type_name).collect::<PgResult<Vec<_>>>()?;
        let arguments =
            operands.iter().map(|arg| self.listing.sql(self.table, arg)).collect::<PgResult<Vec<_>>>()?;
        let name = format!("fixed_cast_{}_{}", self.object, self.calls.len() + 1);
        let name = catalog.quote_in_schema(Some(self.table.namespace), &name)?;
        let body = self.function_body(&body)?;
        self.statements += &format!(
            "CREATE FUNCTION {name}({}) RETURNS {} IMMUTABLE PARALLEL SAFE\n  {FIXED_SETTINGS}\n  RETURN {body};\n",
            types.join(", "),
            type_name(node)?
        );
        *node = Expr::Param { number: FIRST_PLACEHOLDER + self.calls.len(), ty: node.ty() };
        self.calls.push(format!("{name}({})", arguments.join(", ")));
        Ok(())
    }

    /// Prints a cast of the parameters. An enum's labels are spelled out, so that renaming one changes no result.
    fn function_body(&self, body: &Expr) -> PgResult<String> {
        let scope = self.listing.scope;
        let catalog = scope.catalog();
        let Expr::CoerceViaIo { arg, ty, .. } = body else { return self.listing.sql(self.table, body) };
        let name = |oid| catalog.format_type(oid, None, &scope.search_path);
        let operand = self.listing.sql(self.table, arg)?;
        let cast = format!("({operand})::{}", name(ty.type_oid)?);
        let source = catalog.base_type(arg.ty().type_oid, -1)?.0;
        let labels = [catalog.enum_members(source)?, catalog.enum_members(ty.type_oid)?];
        let labels =
            labels.iter().flat_map(|members| members.iter()).map(|row| quote_literal(&row.enumlabel));
        let branches = String::from_iter(labels.map(|label| format!(" WHEN {label} THEN {label}")));
        Ok(match branches.is_empty() {
            true => cast,
            false => format!("CASE ({operand})::{}{branches} ELSE {cast} END", name(source)?),
        })
    }
}

impl Listing<'_> {
    fn sql(&self, table: &Relation, expr: &Expr) -> PgResult<String> {
        Ok(canonical_sql(self.scope, expr, Some(&expression_table_info(table)))?.to_string())
    }

    /// Whether only the casts of an expression keep it out of a new definition.
    fn has_forbidden_cast(&self, expr: &Expr) -> PgResult<bool> {
        let scope = self.scope;
        let is_valid = || is_valid_in_new_definition(expr, &scope.env());
        Ok(!is_valid()?
            && (is_valid_stored_expr(expr) || scope.tx.run_without_usage_and_create_checks(is_valid)?))
    }

    pub(super) fn check_indexes(&mut self, table: &Relation) -> PgResult<()> {
        for index in self.scope.catalog().relation_indexes(table)? {
            if !self.scope.relation(index.oid)?.class.relispartition
                && let Some((problem, repair)) = self.index_problem(table, &index)?
            {
                self.add(ObjectAddress::relation(index.oid), problem, Some(repair))?;
            }
        }
        Ok(())
    }

    fn index_problem(&self, table: &Relation, index: &Index) -> PgResult<Option<(&'static str, String)>> {
        let scope = self.scope;
        let read = |text: &Arc<str>| read_expression(scope, text, table);
        let keys = index
            .columns
            .iter()
            .flat_map(|column| &column.expression)
            .map(read)
            .collect::<PgResult<Vec<_>>>()?;
        let predicate = index.predicate.as_ref().map(read).transpose()?;
        if keys.is_empty() && predicate.is_none() {
            return Ok(None);
        }
        let constraint = Ddl::new(scope.store(), &scope.search_path).constraint_of_index(index.oid)?;
        let (removal, mut creation) = match scope.catalog().constraint_by_oid(constraint.unwrap_or(0))? {
            Some(row) => {
                let alter = format!("ALTER TABLE {}", self.name_of(table)?);
                let name = quote_identifier(&row.conname);
                let definition = definition_of_constraint(scope, &row)?;
                (
                    format!("{alter} DROP CONSTRAINT {name};"),
                    format!("{alter} ADD CONSTRAINT {name} {definition}"),
                )
            }
            None => (
                format!("DROP INDEX {};", self.name_of(&*scope.relation(index.oid)?)?),
                replace_unquoted(&definition_of_index(scope, index)?, " ON ONLY ", " ON "),
            ),
        };
        if predicate.as_ref().map_or(Ok(false), |predicate| self.is_failing_constant(table, predicate))? {
            return Ok(Some(("its predicate always fails", removal)));
        }
        let mut replacer = CastReplacer::new(self, table, index.oid);
        let mut problem = None;
        for expr in keys.iter().chain(&predicate) {
            let old = self.sql(table, expr)?;
            if self.has_forbidden_cast(expr)? {
                // Queries do not use such an index.
                if !index.row.indisunique
                    && !index.row.indisexclusion
                    && has_mutable_text_cast(expr, &scope.env())?
                {
                    return Ok(Some((MUTABLE_CAST_PROBLEM, removal)));
                }
                problem = Some(MUTABLE_CAST_PROBLEM);
            }
            match expr {
                Expr::Row { fields, ty, .. } if ty.type_oid == types::RECORD => {
                    problem = problem.or(Some("it has a key of the pseudo-type record"));
                    let fields = fields.iter().map(|field| Ok(format!("({})", replacer.replace(field)?)));
                    let fields = fields.collect::<PgResult<Vec<_>>>()?.join(", ");
                    creation = replace_unquoted(&creation, &format!("({old})"), &fields);
                    // Within rows, NULLs are equal.
                    if index.row.indisunique && !index.row.indnullsnotdistinct && index.columns.len() == 1 {
                        let end = find_unquoted(&creation, " WHERE ").unwrap_or(creation.len());
                        let at = find_unquoted(&creation[..end], " WITH (").unwrap_or(end);
                        creation.insert_str(at, " NULLS NOT DISTINCT");
                    }
                }
                _ if self.has_forbidden_cast(expr)? => {
                    creation = replace_unquoted(&creation, &old, &format!("({})", replacer.replace(expr)?))
                }
                _ => {}
            }
        }
        Ok(problem.map(|problem| (problem, format!("{}{removal}\n{creation};", replacer.statements))))
    }

    fn is_failing_constant(&self, table: &Relation, predicate: &Expr) -> PgResult<bool> {
        if !is_immutable(predicate) || visit::any_node(predicate, &mut |node, _| matches!(node, Expr::Var(_)))
        {
            return Ok(false);
        }
        let tx = self.scope.tx;
        let result = tx.run_as_table_owner(table.oid, || evaluate_constant(self.scope, predicate));
        tx.abort_abandoned_queries();
        Ok(propagate_transient_error(result)?.is_err())
    }

    /// Lists each generated column once, for the root of its inheritance tree.
    pub(super) fn check_generated_columns(&mut self, tables: &[Arc<Relation>]) -> PgResult<()> {
        let mut found = BTreeMap::new();
        for table in tables {
            for (at, column) in table.desc.attrs.iter().enumerate().filter(|(_, column)| !column.dropped) {
                let Some(problem) = self.generation_problem(table, at)? else { continue };
                let mut root = table.clone();
                while let Some(parent) = self.parent_with_column(&root, &column.name)? {
                    root = parent;
                }
                found.entry((root.oid, column.name.clone())).or_insert(problem);
            }
        }
        for ((root, column), problem) in found {
            let arguments = [root.to_string(), column.to_string(), problem.to_owned()];
            self.add_query_rows(include_str!("generated_column.sql"), &arguments)?;
        }
        Ok(())
    }

    fn parent_with_column(&self, table: &Relation, column: &str) -> PgResult<Option<Arc<Relation>>> {
        let parents =
            table.parents.iter().map(|oid| self.scope.relation(*oid)).collect::<PgResult<Vec<_>>>()?;
        Ok(parents.into_iter().find(|parent| parent.desc.position(column).is_some()))
    }

    fn generation_problem(&self, table: &Relation, at: usize) -> PgResult<Option<&'static str>> {
        let expression_of = |table: &Relation, at: usize| {
            let default = table.column_default(at as i16 + 1).filter(|_| table.desc.attrs[at].generated != 0);
            default.map(|default| default.expression.clone())
        };
        let own = expression_of(table, at);
        if let Some(text) = &own {
            // The cast to the column's type is not printed, and need not be immutable.
            let printed = self.sql(table, &read_expression(self.scope, text, table)?)?;
            let restored = propagate_transient_error(read_expression(self.scope, &printed, table))?;
            if restored.map_or(Ok(false), |expr| self.has_forbidden_cast(&expr))? {
                return Ok(Some(MUTABLE_CAST_PROBLEM));
            }
        }
        let name = &table.desc.attrs[at].name;
        let Some(parent) = self.parent_with_column(table, name)? else { return Ok(None) };
        let inherited = parent.desc.position(name).and_then(|at| expression_of(&parent, at));
        let is_different = match (own, inherited) {
            (None, None) => false,
            (None, Some(_)) => true,
            (Some(_), None) => !table.attributes[at].attislocal && !table.class.relispartition,
            (Some(own), Some(inherited)) => {
                !Behavior::ChildGenerationExpressions.is_enabled()
                    && normalized_sql_for_comparison(self.scope, &own, table)?
                        != normalized_sql_for_comparison(self.scope, &inherited, &parent)?
            }
        };
        Ok(is_different.then_some("a child table does not have its parent's generation expression"))
    }

    pub(super) fn check_partition_key(&mut self, table: &Relation) -> PgResult<()> {
        if table.kind != RelKind::PartitionedTable {
            return Ok(());
        }
        let rows: Vec<PgPartitionedTable> =
            self.scope.catalog().probe(index_oids::PARTITIONED_PARTRELID, &[Datum::Oid(table.oid)])?;
        let texts = rows.iter().flat_map(|row| &row.partexprs).flat_map(|texts| split_expressions(texts));
        let name = quote_literal(&self.name_of(table)?);
        let mut replacer = CastReplacer::new(self, table, table.oid);
        let mut changes = String::new();
        let mut key_column = None;
        for (text, number) in texts.zip(1..) {
            let expr = read_expression(self.scope, &text, table)?;
            if self.has_forbidden_cast(&expr)? {
                let new = quote_literal(&replacer.replace(&expr)?);
                changes += &format!("SELECT redoubt_set_partition_expression({name}, {number}, {new});\n");
                key_column =
                    key_column.or(expr_references(&expr).columns.into_iter().find(|attnum| *attnum > 0));
            }
        }
        if changes.is_empty() {
            return Ok(());
        }
        let arguments =
            [table.oid.to_string(), key_column.unwrap_or(1).to_string(), replacer.statements + &changes];
        self.add_query_rows(include_str!("partition_key.sql"), &arguments)
    }
}
