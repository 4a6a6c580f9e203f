//! Upgrades one database's catalogs during a major version upgrade.
//!
//! Definitions such as views are stored as analyzed trees, which refer to columns by number and to functions by OID. A
//! tree that refers to something that changes is deparsed before the change and analyzed again afterwards, as a dump
//! and restore would do. If the definition's meaning then differs, the upgrade is blocked.

mod results;

use redoubt_analyze::query::Expr;
use redoubt_analyze::{
    DeparseContext, RoutineBody, Rule, deparse_query, deparse_with_row_params, domain_value_pseudo_table,
    policy_references, query_references, stored,
};
use redoubt_catalog::ddl::{ObjectAddress, PG_CATALOG, class};
use redoubt_catalog::rows::*;
use redoubt_catalog::{
    MajorUpgrade, RowId, Store, SystemCatalog, WriteStore, join_expressions, split_expressions,
    system_catalog,
};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, types};
use redoubt_sql::{is_stored_tree, parse_expression};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::{Flag, Parameter};
use redoubt_statement::stored_text::{
    canonical_output_env, canonical_sql, expression_table_info, read_standalone_expression, read_view_query,
    with_analyze_context_in_path,
};
use redoubt_statement::transaction::Transaction;
use redoubt_statement::triggers::{ROW_PARAMETER_NAMES, analyze_when_condition};
use redoubt_version::{FIRST_NORMAL_OID, is_built_in};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const SEARCH_PATH: &[Oid] = &[PG_CATALOG];

/// The catalogs that contain definitions such as expressions and queries. Each entry has the catalog's OID, the object
/// class that its first column refers to, and the name of the column that holds the owning table's OID.
const DEFINITION_CATALOGS: &[(Oid, Oid, Option<&str>)] = &[
    (class::PROC, class::PROC, None),
    (class::TYPE, class::TYPE, None),
    (class::ATTRDEF, class::ATTRDEF, Some("adrelid")),
    (class::CONSTRAINT, class::CONSTRAINT, Some("conrelid")),
    (class::POLICY, class::POLICY, Some("polrelid")),
    (class::PUBLICATION_REL, class::PUBLICATION_REL, Some("prrelid")),
    (class::REWRITE, class::REWRITE, Some("ev_class")),
    (class::STATISTIC_EXT, class::STATISTIC_EXT, Some("stxrelid")),
    (class::TRIGGER, class::TRIGGER, Some("tgrelid")),
    (PgIndex::CATALOG.oid, class::RELATION, Some("indrelid")),
    (PgPartitionedTable::CATALOG.oid, class::RELATION, Some("partrelid")),
];

/// Upgrades the catalogs of the transaction's database. Returns descriptions of the objects that block the upgrade; if
/// there are any, the transaction must not commit.
///
/// # Errors
/// Fails if the catalogs cannot be read or written.
pub fn upgrade_database(tx: Transaction<'_>, upgrade: &MajorUpgrade) -> PgResult<Vec<String>> {
    let scope = StatementScope::current(tx)?;
    let mut blockers = upgrade.convert_rows(scope.store())?;
    blockers.extend(results::blockers_from_changed_functions(&scope, upgrade)?);
    let mut before = BTreeMap::new();
    for holder in scan_definition_rows(&scope, |holder| holder.is_affected(upgrade))? {
        match holder.summarize(&scope, upgrade) {
            Ok(meaning) => _ = before.insert(holder.object, (holder, meaning)),
            Err(error) => blockers.push(holder.describe_blocker(&scope, error.message())?),
        }
    }
    for (holder, meaning) in before.values() {
        scope.store().update(holder.catalog, holder.id, &holder.row, &meaning.deparsed_row)?;
    }
    blockers.extend(upgrade.apply_initial_data(scope.store())?);
    blockers.extend(blockers_from_removed_settings(&scope)?);
    for is_bound in [false, true] {
        if before.is_empty() || is_bound && !blockers.is_empty() {
            break;
        }
        if is_bound {
            crate::ddl::bind_sql_definitions(tx, FIRST_NORMAL_OID)?;
        }
        for holder in scan_definition_rows(&scope, |holder| {
            !is_built_in(holder.object.object) && before.contains_key(&holder.object)
        })? {
            let reason = match holder.summarize(&scope, upgrade) {
                Ok(now) => before[&holder.object].1.describe_difference(&now, &scope, upgrade)?,
                Err(error) => Some(error.message().to_owned()),
            };
            blockers.extend(reason.map(|reason| holder.describe_blocker(&scope, &reason)).transpose()?);
        }
    }
    Ok(blockers)
}

/// Reports the functions whose SET clause names a parameter that no longer exists or cannot be reset. Calls to such
/// functions would fail after the upgrade.
fn blockers_from_removed_settings(scope: &StatementScope<'_>) -> PgResult<Vec<String>> {
    let mut blockers = Vec::new();
    for row in scope.catalog().scan::<PgProc>()? {
        for (name, _) in row.proconfig.iter().flatten().filter_map(|setting| setting.split_once('=')) {
            if !name.contains('.')
                && Parameter::by_name(name).is_none_or(|found| found.has_flag(Flag::NoReset))
            {
                let function =
                    scope.catalog().describe_object(ObjectAddress::new(class::PROC, row.oid), SEARCH_PATH)?;
                blockers.push(format!(
                    "{function}: it sets \"{name}\", which no function can in the new version"
                ));
            }
        }
    }
    Ok(blockers)
}

/// A catalog row that contains stored definitions.
struct DefinitionRow {
    catalog: &'static SystemCatalog,
    id: RowId,
    row: Vec<Datum>,
    object: ObjectAddress,
    table_oid: Oid,
}

/// A summary of the definitions, such as expressions and queries, in a catalog row. Used to compare them before and
/// after a major upgrade.
#[derive(Default)]
struct DefinitionSummary {
    /// The catalog row, with its definitions deparsed to SQL.
    deparsed_row: Vec<Datum>,
    references: BTreeSet<ObjectAddress>,
    /// The columns that the definitions read, limited to the relations that the upgrade changes.
    changed_relation_columns: BTreeSet<(Oid, Arc<str>)>,
    /// A view's columns and their types.
    view_columns: Vec<(Arc<str>, Oid)>,
}

fn scan_definition_rows(
    scope: &StatementScope<'_>,
    is_wanted: impl Fn(&DefinitionRow) -> bool,
) -> PgResult<Vec<DefinitionRow>> {
    let mut found = Vec::new();
    for (catalog, class, table) in DEFINITION_CATALOGS {
        let catalog = system_catalog(*catalog).ok_or_else(|| PgError::internal("unknown catalog"))?;
        let table = table.map(|name| catalog.column_position(name));
        scope.store().scan(catalog, &mut |id, row| {
            let (object, table_oid) =
                (ObjectAddress::new(*class, row[0].as_oid()?), table.map_or(Ok(0), |at| row[at].as_oid())?);
            found.extend(
                Some(DefinitionRow { catalog, id, row: row.to_vec(), object, table_oid }).filter(&is_wanted),
            );
            Ok(())
        })?;
    }
    Ok(found)
}

impl DefinitionRow {
    /// Returns the row's definitions, each with the name of its column.
    fn definition_texts(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.catalog.columns.columns.iter().zip(&self.row).filter_map(|((name, type_oid), value)| match value
        {
            Datum::Text(text) if *type_oid == types::PG_NODE_TREE => Some((*name, &**text)),
            _ => None,
        })
    }

    fn is_affected(&self, upgrade: &MajorUpgrade) -> bool {
        self.definition_texts().filter(|(_, text)| is_stored_tree(text)).any(|(_, text)| {
            stored::referenced_objects(text)
                .chain([ObjectAddress::relation(self.table_oid)])
                .any(|object| upgrade.changes_object(object))
        })
    }

    fn describe_blocker(&self, scope: &StatementScope<'_>, reason: &str) -> PgResult<String> {
        let is_view =
            self.object.class == class::REWRITE && PgRewrite::from_datums(&self.row)?.ev_type == '1';
        let object = if is_view { ObjectAddress::relation(self.table_oid) } else { self.object };
        Ok(format!("{}: {reason}", scope.catalog().describe_object(object, SEARCH_PATH)?))
    }

    fn summarize(&self, scope: &StatementScope<'_>, upgrade: &MajorUpgrade) -> PgResult<DefinitionSummary> {
        let (env, mut meaning) = (
            canonical_output_env(scope),
            DefinitionSummary { deparsed_row: self.row.clone(), ..DefinitionSummary::default() },
        );
        let printer = || DeparseContext {
            catalog: scope.catalog(),
            env: &env,
            search_path: SEARCH_PATH,
            pretty: false,
        };
        for (column, text) in self.definition_texts() {
            let sql = match column {
                "ev_qual" => continue,
                "ev_action" => self.summarize_rule(scope, printer(), &mut meaning)?,
                "prosqlbody" => {
                    let row = PgProc::from_datums(&self.row)?;
                    let Some(body) = with_analyze_context_in_path(scope, SEARCH_PATH, |context| {
                        RoutineBody::read(&row, context)
                    })?
                    else {
                        continue;
                    };
                    if upgrade.changes_object(ObjectAddress::type_(row.prorettype))
                        && body.statements.last().is_some_and(|(query, _)| query.target_list.len() > 1)
                    {
                        return Err(PgError::new(
                            code::DATATYPE_MISMATCH,
                            "the columns of its result type change",
                        ));
                    }
                    meaning
                        .references
                        .extend(body.statements.iter().flat_map(|(query, _)| query_references(query)));
                    printer().deparse_routine_body(&body, None)?
                }
                "tgqual" => {
                    let expr = analyze_when_condition(
                        &parse_expression(text)?,
                        &*scope.relation(self.table_oid)?,
                        &scope.env(),
                        SEARCH_PATH,
                    )?;
                    meaning.references.extend(policy_references(&expr, 0));
                    deparse_with_row_params(&expr, ROW_PARAMETER_NAMES, printer())?
                }
                _ => self.summarize_expressions(scope, text, &mut meaning)?,
            };
            meaning.deparsed_row[self.catalog.column_position(column)] = Datum::text(sql);
        }
        for used in meaning.references.iter().filter(|used| used.class == class::RELATION && used.sub_id > 0)
        {
            if upgrade.changes_object(ObjectAddress::relation(used.object)) {
                let relation = scope.relation(used.object)?;
                let column = relation.desc.attrs.get(used.sub_id as usize - 1);
                meaning
                    .changed_relation_columns
                    .extend(column.map(|column| (used.object, column.name.clone())));
            }
        }
        Ok(meaning)
    }

    fn summarize_rule(
        &self,
        scope: &StatementScope<'_>,
        printer: DeparseContext<'_>,
        meaning: &mut DefinitionSummary,
    ) -> PgResult<String> {
        let (row, table) = (PgRewrite::from_datums(&self.row)?, scope.relation(self.table_oid)?);
        if row.ev_type == '1' {
            let query = read_view_query(scope, &table)?;
            let names: Vec<Arc<str>> = table.desc.attrs.iter().map(|column| column.name.clone()).collect();
            let types = query
                .target_list
                .iter()
                .filter(|target| !target.junk)
                .map(|target| target.expr.ty().type_oid);
            meaning.view_columns.extend(names.iter().cloned().zip(types));
            meaning.references.extend(query_references(&query));
            return deparse_query(&query, Some(&names), printer);
        }
        let rule =
            with_analyze_context_in_path(scope, SEARCH_PATH, |context| Rule::read(&row, &table, context))?;
        meaning.references.extend(rule.references(table.oid));
        let (condition, actions) = printer.deparse_condition_and_actions(&rule, &table)?;
        if let Some(condition) = condition {
            meaning.deparsed_row[self.catalog.column_position("ev_qual")] = Datum::text(condition);
        }
        Ok(actions.join(";"))
    }

    fn summarize_expressions(
        &self,
        scope: &StatementScope<'_>,
        text: &str,
        meaning: &mut DefinitionSummary,
    ) -> PgResult<String> {
        let catalog = scope.catalog();
        let shape = match (self.table_oid, self.object.class) {
            (0, class::CONSTRAINT) => {
                let domain = catalog.require_type(PgConstraint::from_datums(&self.row)?.contypid)?;
                Some(domain_value_pseudo_table(&domain.row, &catalog)?)
            }
            (0, _) => None,
            (table, _) => Some(expression_table_info(&*scope.relation(table)?)),
        };
        let mut printed = Vec::new();
        for text in split_expressions(text) {
            let expr: Expr = read_standalone_expression(scope, &text, shape.as_ref())?;
            meaning.references.extend(policy_references(&expr, self.table_oid));
            printed.push(canonical_sql(scope, &expr, shape.as_ref())?);
        }
        Ok(join_expressions(&printed))
    }
}

impl DefinitionSummary {
    /// Describes how the newer summary `now` differs from this one, or returns `None` if it does not.
    fn describe_difference(
        &self,
        now: &Self,
        scope: &StatementScope<'_>,
        upgrade: &MajorUpgrade,
    ) -> PgResult<Option<String>> {
        let describe = |object: &ObjectAddress| scope.catalog().describe_object(*object, SEARCH_PATH);
        let is_reordered = |used: &&ObjectAddress| {
            used.class == class::PROC && upgrade.has_reordered_result_columns(used.object)
        };
        let is_users = |used: &&ObjectAddress| {
            [class::PROC, class::OPERATOR].contains(&used.class) && !is_built_in(used.object)
        };
        Ok(if let Some(function) = self.references.iter().find(is_reordered) {
            Some(format!("the result columns of {} change", describe(function)?))
        } else if let Some(other) = now.references.symmetric_difference(&self.references).find(is_users) {
            Some(format!(
                "its SQL does not distinguish {} from another object of the same name",
                describe(other)?
            ))
        } else if let Some((relation, column)) =
            self.changed_relation_columns.difference(&now.changed_relation_columns).next()
        {
            Some(format!(
                "it would no longer read column {column} of {}",
                describe(&ObjectAddress::relation(*relation))?
            ))
        } else if let Some((_, (column, type_oid))) =
            self.view_columns.iter().zip(&now.view_columns).find(|(old, new)| old != new)
        {
            Some(format!("column {column} would be of {}", describe(&ObjectAddress::type_(*type_oid))?))
        } else {
            None
        })
    }
}
