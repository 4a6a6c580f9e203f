//! A prepared statement's query tree, which outlives its plans.
//!
//! Analysis reads constants: `'now'`, a time by `TimeZone`, a date by `DateStyle`. They keep their values when the
//! statement is planned again for other values or settings.

use crate::run::Planned;
use crate::scope::{StatementScope, analysis};
use crate::settings::Parameter;
use parking_lot::Mutex;
use redoubt_analyze::query::Query;
use redoubt_analyze::{AnalyzeContext, Params, analyze_statement, visit};
use redoubt_catalog::Dependencies;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};
use redoubt_sql::tree::DmlStatement;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The last analysis of one statement.
#[derive(Default)]
pub struct KeptAnalysis(Mutex<Option<Arc<Analyzed>>>);

struct Analyzed {
    catalogs: Option<Dependencies>,
    path: Vec<Oid>,
    /// It decides which rules apply.
    is_replica: bool,
    is_strict: bool,
    /// Who had USAGE on the schemas that it names.
    role: Oid,
    /// Under row security it serves no other role. Planning finds that out.
    is_for_one_role: AtomicBool,
    query: Query,
    param_types: Vec<Oid>,
}

impl KeptAnalysis {
    /// Plans the statement, for the parameters' values if they are given. Locks nothing.
    pub fn plan(
        &self,
        scope: &StatementScope<'_>,
        statement: &DmlStatement,
        params: &Params,
        values: &[Datum],
    ) -> PgResult<Planned> {
        let analyzed = self.analyze(scope, statement, params)?;
        let query = || {
            let mut query = analyzed.query.clone();
            visit::params_to_constants(&mut query, values);
            query
        };
        let planned =
            scope.tx.plan_query(scope, query(), &Params::fixed(analyzed.param_types.clone()), 0.0, || {
                Ok(query())
            })?;
        analyzed.is_for_one_role.store(planned.only_for.is_some(), Ordering::Relaxed);
        Ok(planned)
    }

    fn analyze(
        &self,
        scope: &StatementScope<'_>,
        statement: &DmlStatement,
        params: &Params,
    ) -> PgResult<Arc<Analyzed>> {
        let is_replica = &*scope.tx.settings.text(Parameter::SessionReplicationRole) == "replica";
        let is_strict = scope.tx.settings.bool(Parameter::Strict);
        if let Some(kept) = &*self.0.lock()
            && (&kept.path, kept.is_replica, kept.is_strict) == (&scope.path, is_replica, is_strict)
            && (kept.role == scope.facts().user_oid() || !kept.is_for_one_role.load(Ordering::Relaxed))
            && kept.catalogs.as_ref().is_some_and(|catalogs| scope.catalog().reuses(catalogs))
        {
            return Ok(kept.clone());
        }
        let (env, recording) = (scope.env(), scope.catalog().record());
        let (query, params) =
            analyze_statement(statement, AnalyzeContext { params: params.clone(), ..analysis(scope, &env) })?;
        let analyzed = Analyzed {
            catalogs: recording.finish(),
            path: scope.path.clone(),
            is_replica,
            is_strict,
            role: scope.facts().user_oid(),
            is_for_one_role: AtomicBool::new(true),
            query,
            param_types: params.types().to_vec(),
        };
        Ok(self.0.lock().insert(Arc::new(analyzed)).clone())
    }
}
