//! Entry points for analyzing a whole statement.

use crate::analyzer::Analyzer;
use crate::expressions::params::Params;
use crate::query::Query;
use crate::relations::past::PastAccess;
use redoubt_catalog::rows::PgOperator;
use redoubt_catalog::{CatalogView, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Env, Oid};
use redoubt_sql::tree::DmlStatement;
use std::sync::Arc;

/// The catalogs, session, search path and parameters used to analyze a statement.
pub struct AnalyzeContext<'a> {
    /// The catalogs at the statement's snapshot.
    pub catalog: CatalogView<'a>,
    /// The session environment, used to run the input functions of literals and to format names in messages.
    pub env: &'a dyn Env,
    /// Schemas searched for unqualified names, with `pg_catalog` at its effective position.
    pub search_path: &'a [Oid],
    /// The types of `$1`, `$2`, ..., either fixed or to be inferred.
    pub params: Params,
}

impl<'a> AnalyzeContext<'a> {
    /// Creates an analyzer with no open query level.
    pub(crate) fn into_analyzer(self) -> Analyzer<'a> {
        Analyzer {
            catalog: self.catalog,
            env: self.env,
            search_path: self.search_path,
            params: self.params,
            levels: Vec::new(),
            expanding_views: Vec::new(),
            allows_view_cycles: false,
            depth: Default::default(),
            next_level_use: Default::default(),
            old_and_new_field_types: None,
            execution_error: None,
            past: Default::default(),
        }
    }
}

/// Analyzes and rewrites a statement. Also returns its parameter types.
///
/// # Errors
/// Returns PostgreSQL's errors, with positions in the statement's text, or `0A000` for an unimplemented feature.
pub fn analyze_statement(stmt: &DmlStatement, context: AnalyzeContext<'_>) -> PgResult<(Query, Params)> {
    analyze_with_past_access(stmt, context, PastAccess::Allowed)
}

/// Like [`analyze_statement`], but computes no moment of the past.
///
/// # Errors
/// As for [`analyze_statement`]. FOR SYSTEM_TIME AS OF gives the error that [`crate::is_moment_unknown_error`] recognizes.
pub fn analyze_without_past(stmt: &DmlStatement, context: AnalyzeContext<'_>) -> PgResult<(Query, Params)> {
    analyze_with_past_access(stmt, context, PastAccess::Deferred)
}

fn analyze_with_past_access(
    stmt: &DmlStatement,
    context: AnalyzeContext<'_>,
    access: PastAccess,
) -> PgResult<(Query, Params)> {
    let mut analyzer = context.into_analyzer();
    analyzer.past.access = access;
    let query = analyzer.analyze_and_rewrite(stmt);
    let query = analyzer.past.read_error.map_or(query, Err)?;
    analyzer.execution_error.map_or(Ok((query, analyzer.params)), Err)
}

/// Like [`analyze_statement`], for a statement that is only being checked and will not run.
///
/// # Errors
/// As for [`analyze_statement`], except those that PostgreSQL raises only when it plans or runs a statement.
pub fn analyze_unexecuted_statement(
    stmt: &DmlStatement,
    context: AnalyzeContext<'_>,
) -> PgResult<(Query, Params)> {
    let mut analyzer = context.into_analyzer();
    analyzer.past.access = PastAccess::Deferred;
    Ok((analyzer.analyze_and_rewrite(stmt)?, analyzer.params))
}

/// Analyzes the INSERT that represents a row of COPY FROM. Rules do not apply to it.
///
/// # Errors
/// As for [`analyze_statement`].
pub fn analyze_copy_insert(
    insert: &redoubt_sql::tree::Insert,
    context: AnalyzeContext<'_>,
) -> PgResult<Query> {
    let mut analyzer = context.into_analyzer();
    let mut query = analyzer.in_new_level(|analyzer| analyzer.transform_insert(insert))?;
    let relation = analyzer.target_relation(&query)?;
    analyzer.rewrite_target_list(&mut query, &relation)?;
    Ok(query)
}

/// Builds the INSERT with which REFRESH adds a row to a materialized view. Each column is assigned one parameter
/// without any cast, and no privilege is required.
///
/// # Errors
/// As for [`analyze_statement`].
pub fn analyze_refresh_insert(view: &Relation, context: AnalyzeContext<'_>) -> PgResult<Query> {
    context.into_analyzer().in_new_level(|analyzer| analyzer.make_parameterized_insert(view))
}

impl Analyzer<'_> {
    pub(crate) fn analyze_and_rewrite(&mut self, stmt: &DmlStatement) -> PgResult<Query> {
        let written = self.analyze_without_rewrite(stmt)?;
        let mut query = self.rewrite(written)?;
        query.hints = stmt.hints().cloned();
        self.params.check_all_resolved()?;
        Ok(query)
    }

    /// Analyzes a statement without rewriting it.
    pub(crate) fn analyze_without_rewrite(&mut self, stmt: &DmlStatement) -> PgResult<Query> {
        match stmt {
            DmlStatement::Select(query) => {
                self.in_new_level(|analyzer| analyzer.transform_query(query, true))
            }
            DmlStatement::Insert(insert) => self.in_new_level(|analyzer| analyzer.transform_insert(insert)),
            DmlStatement::Update(update) => self.in_new_level(|analyzer| analyzer.transform_update(update)),
            DmlStatement::Delete(delete) => self.in_new_level(|analyzer| analyzer.transform_delete(delete)),
            DmlStatement::Merge(merge) => self.in_new_level(|analyzer| analyzer.transform_merge(merge)),
            DmlStatement::Stored(text) => self.read_stored(crate::stored::TreeKind::Query, text),
        }
    }
}

/// Resolves a type name to the type's OID and its modifier (-1 if none).
///
/// # Errors
/// `42704` if there is no such type, and any error from its modifier.
pub fn resolve_type_name(
    name: &redoubt_sql::tree::TypeName,
    context: AnalyzeContext<'_>,
) -> PgResult<(Oid, i32)> {
    context.into_analyzer().resolve_type_name(name)
}

/// Finds the operator of this name that compares two values of a type without a run-time cast (`compatible_oper_opid`).
///
/// # Errors
/// `42883` if there is no such operator, or it would need a cast.
pub fn resolve_operator(
    name: &redoubt_sql::tree::OpName,
    type_oid: Oid,
    context: AnalyzeContext<'_>,
) -> PgResult<Arc<PgOperator>> {
    let catalog = context.catalog;
    let found = context.into_analyzer().find_operator(name, Some(type_oid), type_oid, None)?;
    if catalog.is_binary_coercible(type_oid, found.oprleft)?
        && catalog.is_binary_coercible(type_oid, found.oprright)?
    {
        return Ok(found);
    }
    let message = format!("operator requires run-time type coercion: {}", found.oprname);
    Err(PgError::new(code::UNDEFINED_FUNCTION, message))
}

/// Resolves a collation name to its OID.
///
/// # Errors
/// `42704` when there is no such collation.
pub fn resolve_collation(name: &redoubt_sql::tree::ObjectName, context: AnalyzeContext<'_>) -> PgResult<Oid> {
    context.into_analyzer().resolve_collation(name, name.pos())
}

/// A function resolved for use by another catalog object.
#[derive(Debug)]
pub struct ResolvedFunction {
    /// The function's `pg_proc` row.
    pub proc: std::sync::Arc<redoubt_catalog::rows::PgProc>,
    /// The parameter types. Polymorphic ones are resolved where the argument types allow it.
    pub parameter_types: Vec<Oid>,
    /// The result type. A polymorphic one is resolved where the argument types allow it.
    pub result_type: Oid,
}

/// Resolves the function that a call with arguments of these types would invoke.
///
/// # Errors
/// Fails if a catalog lookup fails; `3F000` for a schema that does not exist.
pub fn resolve_function(
    name: &redoubt_sql::tree::ObjectName,
    arguments: &[Oid],
    context: AnalyzeContext<'_>,
) -> PgResult<Option<ResolvedFunction>> {
    context.into_analyzer().resolve_function(name, arguments)
}

/// Analyzes a query only to resolve the objects that it references, for deparsing or for locking its tables. Cyclic
/// views are allowed.
///
/// # Errors
/// Returns any error from parse analysis.
pub fn analyze_to_resolve_names(stmt: &DmlStatement, context: AnalyzeContext<'_>) -> PgResult<Query> {
    Analyzer { allows_view_cycles: true, ..context.into_analyzer() }.analyze_without_rewrite(stmt)
}
