//! Lists the definitions that work but that a dump would not restore, each with the SQL that mends it. Releases up to
//! 0.6.0 accepted them although PostgreSQL rejects them. Mending them changes rows or later results, so it is left to
//! the user.

mod expressions;
mod printed_sql;
mod triggers;

use crate::ddl::tables::row_check::parse_internal_query;
use redoubt_analyze::{AnalyzeContext, Params, analyze_statement, analyze_to_resolve_names, deparse_query};
use redoubt_catalog::ddl::{Ddl, ObjectAddress};
use redoubt_catalog::rows::PgClass;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgResult, propagate_transient_error};
use redoubt_functions::{Datum, io, types};
use redoubt_plan::metadata::PlannerSettings;
use redoubt_statement::in_use::StatementCallerKind;
use redoubt_statement::running::ALL_ROWS;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{read_view_query, with_analyze_context};
use redoubt_statement::transaction::Transaction;
use redoubt_version::is_built_in;

/// The settings under which names and constants print as SQL that means the same in any session.
const PRINTING_SETTINGS: [(&str, &str); 6] = [
    ("search_path", "pg_catalog, pg_temp"),
    ("DateStyle", "ISO"),
    ("IntervalStyle", "postgres"),
    ("extra_float_digits", "1"),
    ("standard_conforming_strings", "on"),
    ("quote_all_identifiers", "off"),
];

/// A definition that a dump would not restore.
pub struct Unrestorable {
    /// The object, as in `index public.by_label`.
    pub object: String,
    /// What PostgreSQL rejects in it.
    pub problem: String,
    /// The SQL that mends it, for a superuser to run. It is `None` if only the definition's author can.
    pub repair: Option<String>,
}

/// Lists the unrestorable definitions of the transaction's database, in the order in which to mend them.
///
/// # Errors
/// Fails if the catalogs cannot be read.
pub fn list(tx: Transaction<'_>) -> PgResult<Vec<Unrestorable>> {
    tx.settings.with_temporary_values(&PRINTING_SETTINGS, || {
        let scope = StatementScope::with_latest_snapshot(tx)?;
        let mut listing = Listing { scope: &scope, found: Vec::new() };
        let mut relations = Vec::new();
        for class in scope.catalog().scan::<PgClass>()? {
            if !is_built_in(class.oid)
                && !class.relpersistence.is_temporary()
                && matches!(
                    class.relkind,
                    RelKind::Table
                        | RelKind::PartitionedTable
                        | RelKind::ForeignTable
                        | RelKind::View
                        | RelKind::MatView
                )
            {
                relations.push(scope.relation(class.oid)?);
            }
        }
        relations.sort_by_key(|relation| relation.oid);
        listing.add_query_rows(include_str!("unrestorable/structure.sql"), &[])?;
        // The repairs of triggers quote generation expressions, and moving rows between partitions needs sound indexes.
        relations.iter().try_for_each(|table| listing.check_triggers(table))?;
        relations.iter().try_for_each(|table| listing.check_indexes(table))?;
        listing.check_generated_columns(&relations)?;
        relations.iter().try_for_each(|table| listing.check_partition_key(table))?;
        relations.iter().try_for_each(|view| listing.check_view(view))?;
        Ok(listing.found)
    })
}

struct Listing<'a> {
    scope: &'a StatementScope<'a>,
    found: Vec<Unrestorable>,
}

impl Listing<'_> {
    fn add(&mut self, object: ObjectAddress, problem: &str, repair: Option<String>) -> PgResult<()> {
        let object = Ddl::new(self.scope.store(), &self.scope.search_path).describe(object)?;
        self.add_described(object, problem.into(), repair);
        Ok(())
    }

    fn add_described(&mut self, object: String, problem: String, repair: Option<String>) {
        let repair = repair.map(|statements| format!("BEGIN;\n{}\nCOMMIT;", statements.trim_end()));
        self.found.push(Unrestorable { object, problem, repair });
    }

    /// Adds the rows of a query that returns the fields of [`Unrestorable`].
    fn add_query_rows(&mut self, sql: &str, arguments: &[String]) -> PgResult<()> {
        for row in self.query(sql, arguments)? {
            let mut fields = row.into_iter();
            let mut next = || fields.next().flatten();
            self.add_described(next().unwrap_or_default(), next().unwrap_or_default(), next());
        }
        Ok(())
    }

    /// Runs a query whose parameters and columns are all of type `text`.
    fn query(&self, sql: &str, arguments: &[String]) -> PgResult<Vec<Vec<Option<String>>>> {
        let scope = self.scope;
        let statement = parse_internal_query(sql)?;
        let params = Params::with_fixed_types(vec![types::TEXT; arguments.len()]);
        let (query, _) = with_analyze_context(scope, |context| {
            analyze_statement(&statement, AnalyzeContext { params, ..context })
        })?;
        let settings = PlannerSettings::default();
        let plan = scope.tx.with_planner(scope, &settings, |context| redoubt_plan::plan(query, context))?;
        let values = Vec::from_iter(arguments.iter().map(|text| Datum::text(text.as_str())));
        let env = scope.env();
        let text = |value: &Datum| (!value.is_null()).then(|| io::output_string(value, types::TEXT, &env));
        let mut rows = Vec::new();
        scope.run_plan_with_callback(
            &plan.into(),
            &values,
            StatementCallerKind::Nested,
            ALL_ROWS,
            &mut |row| {
                rows.push(row.iter().map(|value| text(value).transpose()).collect::<PgResult<_>>()?);
                Ok(())
            },
        )?;
        Ok(rows)
    }

    fn name_of(&self, relation: &Relation) -> PgResult<String> {
        self.scope.catalog().quote_in_schema(Some(relation.namespace), &relation.name)
    }

    /// Prints a view's query and analyzes that text, as a dump and its restore do.
    fn check_view(&mut self, view: &Relation) -> PgResult<()> {
        let Some(stored) =
            view.view_definition().filter(|_| matches!(view.kind, RelKind::View | RelKind::MatView))
        else {
            return Ok(());
        };
        let scope = self.scope;
        let env = scope.env();
        let restore = || {
            let printer = redoubt_analyze::DeparseContext {
                catalog: scope.catalog(),
                env: &env,
                search_path: &scope.search_path,
                pretty: false,
            };
            let statement =
                parse_internal_query(&deparse_query(&read_view_query(scope, view)?, None, printer)?)?;
            with_analyze_context(scope, |context| analyze_to_resolve_names(&statement, context))
        };
        let query = propagate_transient_error(read_view_query(scope, view))?;
        if query.is_ok_and(redoubt_analyze::stored::has_using_of_mixed_collations) {
            let problem =
                "its USING joins columns of different collations; write it anew with ON and COLLATE";
            self.add(ObjectAddress::relation(view.oid), problem, None)?;
        } else if let Err(error) = propagate_transient_error(restore())? {
            let arguments = [view.oid.to_string(), error.message().to_owned()];
            self.add_query_rows(include_str!("unrestorable/view.sql"), &arguments)?;
        } else if stored.contains(" converts_fields:true") {
            let problem = "it converts the records of unnest to its column definition list, which a restored \
                           copy does not; make sure that they match, and create it again";
            self.add(ObjectAddress::relation(view.oid), problem, None)?;
        }
        Ok(())
    }
}
