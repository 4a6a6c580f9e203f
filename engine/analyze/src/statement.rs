//! The way in: a whole statement.

use crate::analyzer::Analyzer;
use crate::params::Params;
use crate::query::Query;
use redoubt_catalog::rows::PgOperator;
use redoubt_catalog::{CatalogView, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Env, Oid};
use redoubt_sql::tree::DmlStatement;
use std::sync::Arc;

/// What a statement is analyzed against.
pub struct AnalyzeContext<'a> {
    /// The catalogs at the statement's snapshot.
    pub catalog: CatalogView<'a>,
    /// The session, for literals' input functions and for names in messages.
    pub env: &'a dyn Env,
    /// Schemas searched for unqualified names, `pg_catalog` included at its place.
    pub path: &'a [Oid],
    /// The types of `$1`, `$2`, ...: fixed, or to be found out.
    pub params: Params,
}

impl<'a> AnalyzeContext<'a> {
    /// An analyzer outside of any query.
    pub(crate) fn analyzer(self) -> Analyzer<'a> {
        Analyzer {
            catalog: self.catalog,
            env: self.env,
            path: self.path,
            params: self.params,
            levels: Vec::new(),
            views: Vec::new(),
            allows_circles: false,
            depth: Default::default(),
            retyped_field: None,
            merge_rules: Default::default(),
        }
    }
}

/// Analyzes a statement, and says which types its parameters have.
///
/// # Errors
/// PostgreSQL's, with positions in the statement's text; `0A000` names what is not built.
pub fn analyze_statement(stmt: &DmlStatement, context: AnalyzeContext<'_>) -> PgResult<(Query, Params)> {
    let mut analyzer = context.analyzer();
    let written = analyzer.as_written(stmt)?;
    let mut query = analyzer.rewrite(written)?;
    query.hints = stmt.hints().cloned();
    analyzer.params.check_settled()?;
    Ok((query, analyzer.params))
}

/// Analyzes the INSERT that stands for a row of COPY FROM. Rules do not apply to it.
///
/// # Errors
/// As for [`analyze_statement`].
pub fn analyze_copied_row(
    insert: &redoubt_sql::tree::Insert,
    context: AnalyzeContext<'_>,
) -> PgResult<Query> {
    let mut analyzer = context.analyzer();
    let mut query = analyzer.in_level(|analyzer| analyzer.insert(insert))?;
    let relation = analyzer.target_of(&query)?;
    analyzer.complete(&mut query, &relation)?;
    Ok(query)
}

/// The INSERT by which REFRESH adds a row to a materialized view. Each column takes its parameter as it is, and no
/// privilege is needed.
///
/// # Errors
/// As for [`analyze_statement`].
pub fn analyze_refreshed_row(view: &Relation, context: AnalyzeContext<'_>) -> PgResult<Query> {
    context.analyzer().in_level(|analyzer| analyzer.insert_parameters(view))
}

impl Analyzer<'_> {
    /// A statement before the rewriter has seen it.
    pub(crate) fn as_written(&mut self, stmt: &DmlStatement) -> PgResult<Query> {
        self.with_either_merge_rules(|analyzer| analyzer.statement(stmt))
    }

    fn statement(&mut self, stmt: &DmlStatement) -> PgResult<Query> {
        match stmt {
            DmlStatement::Select(query) => self.in_level(|analyzer| analyzer.query(query, true)),
            DmlStatement::Insert(insert) => self.in_level(|analyzer| analyzer.insert(insert)),
            DmlStatement::Update(update) => self.in_level(|analyzer| analyzer.update(update)),
            DmlStatement::Delete(delete) => self.in_level(|analyzer| analyzer.delete(delete)),
            DmlStatement::Merge(merge) => self.in_level(|analyzer| analyzer.merge(merge)),
            DmlStatement::Stored(text) => self.read_stored(crate::stored::Kind::Query, text),
        }
    }
}

/// The type that a statement names, and its modifier (-1 if none).
///
/// # Errors
/// `42704` when there is no such type; those of its modifier.
pub fn resolve_type_name(
    name: &redoubt_sql::tree::TypeName,
    context: AnalyzeContext<'_>,
) -> PgResult<(Oid, i32)> {
    context.analyzer().resolve_type_name(name)
}

/// The operator of this name that compares two values of a type as they are (`compatible_oper_opid`).
///
/// # Errors
/// `42883` when there is none, or none without casts.
pub fn resolve_operator(
    name: &redoubt_sql::tree::OpName,
    type_oid: Oid,
    context: AnalyzeContext<'_>,
) -> PgResult<Arc<PgOperator>> {
    let catalog = context.catalog;
    let found = context.analyzer().find_operator(name, Some(type_oid), type_oid, None)?;
    if catalog.is_binary_coercible(type_oid, found.oprleft)?
        && catalog.is_binary_coercible(type_oid, found.oprright)?
    {
        return Ok(found);
    }
    let message = format!("operator requires run-time type coercion: {}", found.oprname);
    Err(PgError::new(code::UNDEFINED_FUNCTION, message))
}

/// The collation that a statement names.
///
/// # Errors
/// `42704` when there is no such collation.
pub fn resolve_collation(name: &redoubt_sql::tree::ObjectName, context: AnalyzeContext<'_>) -> PgResult<Oid> {
    context.analyzer().resolve_collation(name, name.pos())
}

/// A function as another object is to call it.
#[derive(Debug)]
pub struct CalledFunction {
    /// Which.
    pub proc: std::sync::Arc<redoubt_catalog::rows::PgProc>,
    /// Its parameters' types; polymorphic ones are made actual where the arguments' types say so.
    pub parameters: Vec<Oid>,
    /// Its result's type, made actual likewise.
    pub result: Oid,
}

/// The function that a call with arguments of these types means.
///
/// # Errors
/// Those of reading the catalogs; `3F000` for a schema that does not exist.
pub fn resolve_function(
    name: &redoubt_sql::tree::ObjectName,
    arguments: &[Oid],
    context: AnalyzeContext<'_>,
) -> PgResult<Option<CalledFunction>> {
    context.analyzer().function_for(name, arguments)
}

/// Analyzes a query only for what it names, to print it or to lock its tables. Its views may refer to each other.
///
/// # Errors
/// Those of analysis.
pub fn analyze_for_names(stmt: &DmlStatement, context: AnalyzeContext<'_>) -> PgResult<Query> {
    Analyzer { allows_circles: true, ..context.analyzer() }.as_written(stmt)
}
