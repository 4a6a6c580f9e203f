//! A prepared statement's query tree, which outlives its plans.
//!
//! Analysis reads constants: `'now'`, a time by `TimeZone`, a date by `DateStyle`. They keep their values when the
//! statement is planned again for other values or settings.
//!
//! An evicted tree is made again as it first was: under the formats of then, and without asking for USAGE on its schemas. A
//! tree stays if that would not give the same one, because analysis has read the time or another setting, or checked a domain.

use crate::env::StatementEnv;
use crate::run::Planned;
use crate::scope::{StatementScope, analysis};
use crate::settings::Parameter;
use parking_lot::Mutex;
use redoubt_analyze::query::Query;
use redoubt_analyze::{AnalyzeContext, Params, analyze_statement, visit};
use redoubt_catalog::Dependencies;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid, Settings as FormatSettings, noting_relative_times};
use redoubt_sql::tree::DmlStatement;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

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
    /// Empty after an eviction.
    query: OnceLock<Box<Query>>,
    param_types: Vec<Oid>,
    /// What analysis was given. Nothing if it cannot be repeated.
    inputs: Option<(Params, Arc<FormatSettings>)>,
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
        let kept = analyzed.query(scope, statement)?;
        let query = || {
            let mut query = kept.clone();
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

    /// Whether the next plan would be made from the last analysis.
    pub fn is_good(&self, scope: &StatementScope<'_>) -> bool {
        self.0.lock().as_ref().is_some_and(|kept| kept.is_good(scope))
    }

    /// Drops the query tree, if it can be made again.
    pub fn evict(&mut self) {
        let Some(kept) = self.0.get_mut().as_mut().and_then(Arc::get_mut) else { return };
        if kept.inputs.is_some() && kept.query.take().is_some() {
            kept.catalogs.iter_mut().for_each(Dependencies::intern);
        }
    }

    fn analyze(
        &self,
        scope: &StatementScope<'_>,
        statement: &DmlStatement,
        params: &Params,
    ) -> PgResult<Arc<Analyzed>> {
        if let Some(kept) = self.0.lock().as_ref().filter(|kept| kept.is_good(scope)) {
            return Ok(kept.clone());
        }
        let (env, recording, formats) = (scope.env(), scope.catalog().record(), scope.tx.settings.formats());
        let context = AnalyzeContext { params: params.clone(), ..analysis(scope, &env) };
        let has_read_session = &scope.tx.state.has_read_session;
        let outer = has_read_session.replace(false);
        let (result, is_dated) = noting_relative_times(|| analyze_statement(statement, context));
        let is_repeatable = !is_dated && !has_read_session.get();
        has_read_session.update(|inner| inner || outer);
        let (query, found) = result?;
        let analyzed = Analyzed {
            catalogs: recording.finish(),
            path: scope.path.clone(),
            is_replica: is_replica(scope),
            is_strict: scope.tx.settings.bool(Parameter::Strict),
            role: scope.facts().user_oid(),
            is_for_one_role: AtomicBool::new(true),
            query: Box::new(query).into(),
            param_types: found.types().to_vec(),
            inputs: is_repeatable.then(|| (params.clone(), formats)),
        };
        Ok(self.0.lock().insert(Arc::new(analyzed)).clone())
    }
}

impl Analyzed {
    fn is_good(&self, scope: &StatementScope<'_>) -> bool {
        let is_strict = scope.tx.settings.bool(Parameter::Strict);
        (&self.path, self.is_replica, self.is_strict) == (&scope.path, is_replica(scope), is_strict)
            && (self.role == scope.facts().user_oid() || !self.is_for_one_role.load(Ordering::Relaxed))
            && self.catalogs.as_ref().is_some_and(|catalogs| scope.catalog().reuses(catalogs))
    }

    /// The tree of an analysis that is still good.
    fn query(&self, scope: &StatementScope<'_>, statement: &DmlStatement) -> PgResult<&Query> {
        if let Some(query) = self.query.get() {
            return Ok(query);
        }
        let (params, formats) = self.inputs.clone().expect("only what can be repeated is evicted");
        let env = StatementEnv { formats: Some(formats), ..scope.env() };
        // Only names that are looked up under the scope's own path need USAGE, and this is a copy.
        let context = AnalyzeContext { catalog: scope.catalog(), env: &env, path: &self.path, params };
        let (query, _) = scope.tx.without_notices(|| analyze_statement(statement, context))?;
        Ok(self.query.get_or_init(|| Box::new(query)))
    }
}

fn is_replica(scope: &StatementScope<'_>) -> bool {
    &*scope.tx.settings.text(Parameter::SessionReplicationRole) == "replica"
}
