//! Converts definitions stored as SQL text into analyzed trees. Such text comes from storage formats 2 and 3, and from
//! extensions.

use redoubt_analyze::query::Expr;
use redoubt_analyze::{
    AnalyzeContext, ExpressionTableInfo, ParseExprKind, RoutineBody, Rule, analyze_default,
    analyze_expression, analyze_generated, analyze_parameter_defaults, analyze_to_resolve_names,
    domain_value_pseudo_table, query_references, stored,
};
use redoubt_catalog::ddl::{Ddl, DependencyKind, ObjectAddress, PG_CATALOG, class};
use redoubt_catalog::rows::{
    PgAttrdef, PgConstraint, PgIndex, PgPartitionedTable, PgPolicy, PgProc, PgPublicationRel, PgRewrite,
    PgStatisticExt, PgTrigger, PgType,
};
use redoubt_catalog::{index_oids, join_expressions, split_expressions};
use redoubt_error::{ErrorClass, PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use redoubt_sql::{is_stored_tree, parse_expression, parse_stored_query};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{
    expression_table_info, expression_to_stored, with_analyze_context_in_path,
};
use redoubt_statement::transaction::Transaction;
use redoubt_statement::triggers::analyze_when_condition;
use redoubt_version::is_built_in;
use std::cell::Cell;
use std::sync::Arc;

/// Converts the definitions that are stored as SQL text to analyzed trees, for this database's objects whose OID is at
/// least `min_object_oid`. A definition whose SQL no longer resolves is logged and left unchanged. Returns whether all
/// were converted.
///
/// # Errors
/// Fails if the catalogs cannot be read or written.
pub fn bind_sql_definitions(tx: Transaction<'_>, first_oid: Oid) -> PgResult<bool> {
    let scope = StatementScope::current(tx)?;
    let binder = DefinitionBinder {
        scope: &scope,
        ddl: Ddl::new(scope.store(), &scope.search_path),
        min_object_oid: first_oid,
        has_bound_all_definitions: Cell::new(true),
    };
    binder.bind_routines()?;
    binder.bind_defaults_and_checks()?;
    binder.bind_condition_expressions()?;
    binder.bind_indexes_and_partitions()?;
    binder.bind_rules()?;
    Ok(binder.has_bound_all_definitions.get())
}

/// Records a definition's missing dependencies on functions, operators, types and collations, so that those objects
/// cannot be dropped while its stored tree refers to them.
pub(crate) fn record_missing_dependencies(
    ddl: &Ddl<'_>,
    holder: ObjectAddress,
    mut needs: Vec<ObjectAddress>,
) -> PgResult<()> {
    let known = ddl.find_dependencies(holder)?;
    needs.retain(|need| {
        need.class != class::RELATION
            && need.sub_id == 0
            && !known.iter().any(|row| (row.refclassid, row.refobjid) == (need.class, need.object))
    });
    ddl.record_dependencies(holder, &needs, DependencyKind::Normal)
}

struct DefinitionBinder<'a> {
    scope: &'a StatementScope<'a>,
    ddl: Ddl<'a>,
    min_object_oid: Oid,
    has_bound_all_definitions: Cell<bool>,
}

/// One definition stored as SQL text.
struct SqlDefinition<'a> {
    binder: &'a DefinitionBinder<'a>,
    owning_object: ObjectAddress,
    sql: &'a str,
    search_path: &'a [Oid],
    /// Whether to reject functions and operators that `pg_depend` does not list for this definition.
    allows_only_known_dependencies: bool,
}

/// The search path that storage formats 2 and 3 used to resolve a definition's names at run time.
#[derive(Clone, Copy, PartialEq)]
enum LegacySearchPath {
    PgCatalogOnly,
    /// The path is `pg_catalog` and the relation's schema. Used for views and column defaults.
    PgCatalogAndRelationSchema,
}

/// Whether an error is caused by the definition being analyzed rather than by the server. Most error classes count,
/// because a constant of a domain type runs the domain's checks, which may raise any error.
fn is_definition_error(error: &PgError) -> bool {
    !error.is_transient()
        && !matches!(error.class(), ErrorClass::ObjectNotInPrerequisiteState | ErrorClass::InternalError)
}

impl DefinitionBinder<'_> {
    /// Calls `bind` if the definition exists and is still SQL text rather than an analyzed tree. `table` is the table
    /// that the definition belongs to, or 0.
    fn bind_if_stored_as_sql_text(
        &self,
        holder: (Oid, Oid),
        table: Oid,
        sql: Option<&str>,
        bind: impl FnMut(&SqlDefinition<'_>) -> PgResult<()>,
    ) -> PgResult<()> {
        self.bind_if_sql_text_using_search_path(LegacySearchPath::PgCatalogOnly, holder, table, sql, bind)
    }

    /// Returns the schemas of the `=` operators that a definition depends on. The definition's SQL text may not show
    /// them, because USING, NULLIF, CASE and IS DISTINCT FROM have no syntax for qualifying their operator.
    fn equality_operator_schemas(&self, holder: ObjectAddress) -> PgResult<Vec<Oid>> {
        let mut schemas = Vec::new();
        for row in self.ddl.find_dependencies(holder)?.iter().filter(|row| row.refclassid == class::OPERATOR)
        {
            let operator = self.scope.catalog().operator_by_oid(row.refobjid)?;
            schemas.extend(operator.filter(|one| &*one.oprname == "=").map(|one| one.oprnamespace));
        }
        Ok(schemas)
    }

    fn bind_if_sql_text_using_search_path(
        &self,
        path: LegacySearchPath,
        (class, oid): (Oid, Oid),
        table: Oid,
        sql: Option<&str>,
        mut bind: impl FnMut(&SqlDefinition<'_>) -> PgResult<()>,
    ) -> PgResult<()> {
        let Some(sql) = sql.filter(|sql| oid >= self.min_object_oid && !is_stored_tree(sql)) else {
            return Ok(());
        };
        let owning_object = ObjectAddress::new(class, oid);
        let schema = self.scope.catalog().relation_by_oid(table)?.map(|table| table.namespace);
        // Prefer the path under which rows were indexed, routed and checked, because another schema may have a
        // better-matching overload.
        let used: Vec<Oid> = [PG_CATALOG]
            .into_iter()
            .chain(schema.filter(|_| path == LegacySearchPath::PgCatalogAndRelationSchema))
            .collect();
        let mut wider = [used.clone(), self.equality_operator_schemas(owning_object)?].concat();
        let mut attempt = |search_path: &[Oid], allows_only_recorded_objects| {
            bind(&SqlDefinition {
                binder: self,
                owning_object,
                sql,
                search_path,
                allows_only_known_dependencies: allows_only_recorded_objects,
            })
        };
        let mut result = attempt(&wider, wider != used);
        if wider != used && result.as_ref().is_err_and(is_definition_error) {
            result = attempt(&used, false);
        }
        wider.extend(schema);
        if result.as_ref().is_err_and(is_definition_error) {
            result = attempt(&wider, false);
        }
        match result {
            Err(error) if is_definition_error(&error) => {
                let object = self.ddl.describe(owning_object)?;
                tracing::warn!(
                    object,
                    error = error.message(),
                    "could not analyze a definition; keeping it as SQL text"
                );
                self.has_bound_all_definitions.set(false);
                Ok(())
            }
            result => result,
        }
    }

    fn bind_routines(&self) -> PgResult<()> {
        for row in self.scope.catalog().scan::<PgProc>()? {
            self.bind_if_stored_as_sql_text(
                (class::PROC, row.oid),
                0,
                row.proargdefaults.as_deref(),
                |text| {
                    let defaults = text.analyze_with(|context| analyze_parameter_defaults(&row, context))?;
                    text.write_catalog_column("proargdefaults", text.store_expressions(&defaults)?)
                },
            )?;
            self.bind_if_stored_as_sql_text((class::PROC, row.oid), 0, row.prosqlbody.as_deref(), |text| {
                let Some(body) = text.analyze_with(|context| RoutineBody::read(&row, context))? else {
                    return Ok(());
                };
                text.record_dependencies(
                    body.statements.iter().flat_map(|(query, _)| query_references(query)).collect(),
                )?;
                text.write_catalog_column("prosqlbody", body.serialize(self.scope.catalog())?)
            })?;
        }
        Ok(())
    }

    fn bind_defaults_and_checks(&self) -> PgResult<()> {
        let catalog = self.scope.catalog();
        for row in catalog.scan::<PgType>()? {
            self.bind_if_stored_as_sql_text(
                (class::TYPE, row.oid),
                0,
                row.typdefaultbin.as_deref(),
                |text| text.write_catalog_column("typdefaultbin", text.bind_expressions(None)?),
            )?;
        }
        for row in catalog
            .scan::<PgAttrdef>()?
            .iter()
            .filter(|row| row.oid >= self.min_object_oid && !is_stored_tree(&row.adbin))
        {
            let table = self.scope.relation(row.adrelid)?;
            let column = &table.desc.attrs[row.adnum as usize - 1];
            let path = if column.generated == 0 {
                LegacySearchPath::PgCatalogAndRelationSchema
            } else {
                LegacySearchPath::PgCatalogOnly
            };
            self.bind_if_sql_text_using_search_path(
                path,
                (class::ATTRDEF, row.oid),
                row.adrelid,
                Some(&row.adbin),
                |text| {
                    let raw = parse_expression(text.sql)?;
                    let expr = text.analyze_with(|context| match column.generated {
                        0 => analyze_default(&raw, column, context),
                        _ => analyze_generated(&raw, column, &expression_table_info(&table), context),
                    })?;
                    text.write_catalog_column("adbin", text.store_expressions(&[expr])?)
                },
            )?;
        }
        for row in catalog.scan::<PgConstraint>()? {
            self.bind_if_stored_as_sql_text(
                (class::CONSTRAINT, row.oid),
                row.conrelid,
                row.conbin.as_deref(),
                |text| {
                    let stored = match row.conrelid {
                        0 => {
                            // In these formats, VALUE had the domain's collation.
                            let domain = catalog.require_type(row.contypid)?;
                            let mut shape = domain_value_pseudo_table(&domain.row, &catalog)?;
                            let mut value = shape.desc.attrs[0].clone();
                            value.collation = domain.row.typcollation;
                            shape.desc = redoubt_functions::TupleDesc::new(vec![value]);
                            text.bind_expressions(Some(&shape))?
                        }
                        table => text.bind_for_table(table)?,
                    };
                    text.write_catalog_column("conbin", stored)
                },
            )?;
        }
        Ok(())
    }

    fn bind_condition_expressions(&self) -> PgResult<()> {
        let catalog = self.scope.catalog();
        let bind = |holder, table, column: &str, sql: Option<Arc<str>>| {
            self.bind_if_stored_as_sql_text(holder, table, sql.as_deref(), |text| {
                text.write_catalog_column(column, text.bind_for_table(table)?)
            })
        };
        for row in catalog.scan::<PgPolicy>()? {
            bind((class::POLICY, row.oid), row.polrelid, "polqual", row.polqual)?;
            bind((class::POLICY, row.oid), row.polrelid, "polwithcheck", row.polwithcheck)?;
        }
        for row in catalog.scan::<PgStatisticExt>()? {
            bind((class::STATISTIC_EXT, row.oid), row.stxrelid, "stxexprs", row.stxexprs)?;
        }
        for row in catalog.scan::<PgPublicationRel>()? {
            bind((class::PUBLICATION_REL, row.oid), row.prrelid, "prqual", row.prqual)?;
        }
        for row in catalog.scan::<PgTrigger>()? {
            self.bind_if_stored_as_sql_text((class::TRIGGER, row.oid), 0, row.tgqual.as_deref(), |text| {
                let (table, raw) = (self.scope.relation(row.tgrelid)?, parse_expression(text.sql)?);
                text.write_catalog_column(
                    "tgqual",
                    text.store_expressions(&[analyze_when_condition(
                        &raw,
                        &table,
                        &self.scope.env(),
                        text.search_path,
                    )?])?,
                )
            })?;
        }
        Ok(())
    }

    fn bind_indexes_and_partitions(&self) -> PgResult<()> {
        for row in self.scope.catalog().scan::<PgIndex>()? {
            let (index, table) = (row.indexrelid, row.indrelid);
            self.bind_if_stored_as_sql_text(
                (class::RELATION, index),
                table,
                row.indexprs.as_deref(),
                |text| {
                    let stored = text.bind_for_table(table)?;
                    self.ddl.change_index(index, |row| row.indexprs = Some(stored))
                },
            )?;
            self.bind_if_stored_as_sql_text(
                (class::RELATION, index),
                table,
                row.indpred.as_deref(),
                |text| {
                    let stored = text.bind_for_table(table)?;
                    self.ddl.change_index(index, |row| row.indpred = Some(stored))
                },
            )?;
        }
        for row in self.scope.catalog().scan::<PgPartitionedTable>()? {
            let (table, mut known) = (row.partrelid, None);
            self.bind_if_stored_as_sql_text(
                (class::RELATION, table),
                table,
                row.partexprs.as_deref(),
                |text| {
                    let stored = Some(text.bind_for_table(table)?);
                    self.ddl.update_by_oid::<PgPartitionedTable>(
                        index_oids::PARTITIONED_PARTRELID,
                        table,
                        |row| row.partexprs = stored,
                    )
                },
            )?;
            for child in self
                .scope
                .catalog()
                .direct_children(table)?
                .iter()
                .filter(|child| child.inhrelid >= self.min_object_oid)
            {
                let child = self.scope.relation(child.inhrelid)?;
                self.bind_if_stored_as_sql_text(
                    (class::RELATION, child.oid),
                    0,
                    child.class.relpartbound.as_deref(),
                    |text| {
                        let all = match known.take() {
                            Some(all) => all,
                            None => crate::ddl::partitions::partition::load_partitions(
                                self.scope,
                                &*self.scope.relation(table)?,
                            )?,
                        };
                        let all: &redoubt_plan::Partitions = known.insert(all);
                        let Some(at) = all.tables.iter().position(|one| one.oid == child.oid) else {
                            return Ok(());
                        };
                        text.write_catalog_column(
                            "relpartbound",
                            crate::ddl::partitions::partition_bound::serialize_bound(
                                self.scope,
                                &all.key,
                                &all.bounds[at],
                            )?,
                        )
                    },
                )?;
            }
        }
        Ok(())
    }

    fn bind_rules(&self) -> PgResult<()> {
        for row in self.scope.catalog().scan::<PgRewrite>()? {
            let path = if row.ev_type == '1' {
                LegacySearchPath::PgCatalogAndRelationSchema
            } else {
                LegacySearchPath::PgCatalogOnly
            };
            self.bind_if_sql_text_using_search_path(
                path,
                (class::REWRITE, row.oid),
                row.ev_class,
                Some(&row.ev_action),
                |text| {
                    if row.ev_type == '1' {
                        let query = text.analyze_with(|context| {
                            analyze_to_resolve_names(&parse_stored_query(text.sql)?, context)
                        })?;
                        text.record_dependencies(query_references(&query))?;
                        return text.write_catalog_column(
                            "ev_action",
                            stored::serialize_view(&query, self.scope.catalog())?,
                        );
                    }
                    let table = self.scope.relation(row.ev_class)?;
                    let rule = text.analyze_with(|context| Rule::read(&row, &table, context))?;
                    let texts = crate::ddl::views::rule::qual_and_action_texts(self.scope, &rule, &table)?;
                    text.record_dependencies(rule.references(table.oid))?;
                    self.ddl.update_by_oid::<PgRewrite>(index_oids::REWRITE_OID, row.oid, |row| {
                        (row.ev_qual, row.ev_action) = texts
                    })
                },
            )?;
        }
        Ok(())
    }
}

impl SqlDefinition<'_> {
    fn analyze_with<T>(&self, analyze: impl FnOnce(AnalyzeContext<'_>) -> PgResult<T>) -> PgResult<T> {
        with_analyze_context_in_path(self.binder.scope, self.search_path, analyze)
    }

    fn bind_for_table(&self, table: Oid) -> PgResult<Arc<str>> {
        self.bind_expressions(Some(&expression_table_info(&*self.binder.scope.relation(table)?)))
    }

    /// Analyzes the definition's expressions, resolving columns in the table described by `shape`, and returns their
    /// stored form.
    fn bind_expressions(&self, shape: Option<&ExpressionTableInfo>) -> PgResult<Arc<str>> {
        let read = |sql: &Arc<str>| {
            self.analyze_with(|context| {
                analyze_expression(&parse_expression(sql)?, ParseExprKind::Other, shape, context)
            })
        };
        self.store_expressions(&split_expressions(self.sql).iter().map(read).collect::<PgResult<Vec<_>>>()?)
    }

    fn store_expressions(&self, exprs: &[Expr]) -> PgResult<Arc<str>> {
        self.record_dependencies(
            exprs.iter().flat_map(|expr| redoubt_analyze::policy_references(expr, 0)).collect(),
        )?;
        let texts = exprs.iter().map(|expr| expression_to_stored(self.binder.scope, expr));
        Ok(join_expressions(&texts.collect::<PgResult<Vec<_>>>()?).into())
    }

    fn record_dependencies(&self, objects: Vec<ObjectAddress>) -> PgResult<()> {
        if self.allows_only_known_dependencies {
            let known = self.binder.ddl.find_dependencies(self.owning_object)?;
            let is_new = |need: &ObjectAddress| {
                [class::PROC, class::OPERATOR].contains(&need.class)
                    && !is_built_in(need.object)
                    && !known.iter().any(|row| (row.refclassid, row.refobjid) == (need.class, need.object))
            };
            if objects.iter().any(is_new) {
                return Err(PgError::new(
                    code::AMBIGUOUS_FUNCTION,
                    "a name now resolves to a different function",
                ));
            }
        }
        record_missing_dependencies(&self.binder.ddl, self.owning_object, objects)
    }

    fn write_catalog_column(&self, column: &str, stored: Arc<str>) -> PgResult<()> {
        self.binder.ddl.set_object_column(self.owning_object, column, Datum::Text(stored))
    }
}
