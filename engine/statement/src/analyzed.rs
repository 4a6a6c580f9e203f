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
use crate::settings::{Parameter, zone_by_name};
use parking_lot::Mutex;
use redoubt_analyze::query::Query;
use redoubt_analyze::{AnalyzeContext, Params, analyze_statement, visit};
use redoubt_catalog::Dependencies;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::locale::{Locale, Locales};
use redoubt_functions::{
    DateOrder, Datum, IntervalStyle, Oid, Settings as FormatSettings, noting_relative_times,
};
use redoubt_sql::tree::DmlStatement;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// The last analysis of one statement.
#[derive(Default)]
pub struct KeptAnalysis {
    last: Mutex<Option<Arc<Analyzed>>>,
    /// The formats for the first analysis of a statement that has moved here. The session's may have changed by then.
    moved_formats: Option<Arc<FormatSettings>>,
}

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
    params: Option<Params>,
    formats: Arc<FormatSettings>,
    /// The time that a constant such as `'now'` was read at, if there is one.
    dated_us: Option<i64>,
}

/// What a statement's constants were read under. Another instance needs it to give them the same values.
#[derive(PartialEq, Serialize, Deserialize)]
pub struct ConstantContext {
    dated_us: Option<i64>,
    timezone: String,
    date_order: DateOrder,
    interval_style: IntervalStyle,
    array_nulls: bool,
    #[serde(default)]
    monetary: Locale,
    /// Whether it stays good after SET ROLE.
    serves_all_roles: bool,
}

impl ConstantContext {
    fn new(formats: &FormatSettings, dated_us: Option<i64>) -> Self {
        let FormatSettings { date_order, interval_style, array_nulls, .. } = *formats;
        let timezone = formats.timezone.name().to_string();
        let monetary = formats.locales.monetary;
        Self {
            dated_us,
            timezone,
            date_order,
            interval_style,
            array_nulls,
            monetary,
            serves_all_roles: false,
        }
    }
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
        self.last.lock().as_ref().is_some_and(|kept| kept.is_good(scope))
    }

    /// Drops the query tree, if it can be made again.
    pub fn evict(&mut self) {
        let Some(kept) = self.last.get_mut().as_mut().and_then(Arc::get_mut) else { return };
        if kept.params.is_some() && kept.query.take().is_some() {
            kept.catalogs.iter_mut().for_each(Dependencies::intern);
        }
    }

    /// The context of the last analysis, unless a new one under these formats would read the constants alike.
    pub fn describe_for_move(&self, current: &FormatSettings) -> Option<ConstantContext> {
        let KeptAnalysis { last, moved_formats } = self;
        let last = last.lock().clone();
        let context = match &last {
            Some(kept) => ConstantContext::new(&kept.formats, kept.dated_us),
            None => ConstantContext::new(moved_formats.as_ref()?, None),
        };
        let serves_all_roles = last.is_some_and(|kept| !kept.is_for_one_role.load(Ordering::Relaxed));
        (context != ConstantContext::new(current, None))
            .then_some(ConstantContext { serves_all_roles, ..context })
    }

    /// Whether there is an analysis that the next plan would not use.
    pub fn is_outdated(&self, scope: &StatementScope<'_>) -> bool {
        self.last.lock().as_ref().is_some_and(|kept| !kept.is_good(scope))
    }

    /// For a statement that has moved here. It is analyzed when it is first used, under these formats.
    pub fn moved(formats: Arc<FormatSettings>) -> Self {
        Self { last: Mutex::default(), moved_formats: Some(formats) }
    }

    /// Analyzes a statement that has moved here, as it was analyzed before.
    ///
    /// # Errors
    /// Those of analysis.
    pub fn restore_moved(
        &self,
        scope: &StatementScope<'_>,
        statement: &DmlStatement,
        params: &Params,
        context: ConstantContext,
    ) -> PgResult<()> {
        let ConstantContext {
            dated_us,
            timezone,
            date_order,
            interval_style,
            array_nulls,
            monetary,
            serves_all_roles,
        } = context;
        let timezone = zone_by_name(&timezone).ok_or_else(|| {
            PgError::unsupported(format!("moving a statement with time zone \"{timezone}\""))
        })?;
        let current = FormatSettings::clone(&scope.tx.settings.formats());
        let locales = Locales { monetary, ..current.locales };
        let formats = Arc::new(FormatSettings {
            timezone,
            date_order,
            interval_style,
            array_nulls,
            locales,
            ..current
        });
        let clock = &scope.tx.facts.transaction_timestamp_us;
        let now_us = clock.replace(dated_us.unwrap_or(clock.get()));
        let env = StatementEnv { formats: Some(formats.clone()), ..scope.env() };
        let analyzed = scope.tx.without_notices(|| self.analyze_in(scope, &env, formats, statement, params));
        clock.set(now_us);
        analyzed?.is_for_one_role.store(!serves_all_roles, Ordering::Relaxed);
        Ok(())
    }

    fn analyze(
        &self,
        scope: &StatementScope<'_>,
        statement: &DmlStatement,
        params: &Params,
    ) -> PgResult<Arc<Analyzed>> {
        if let Some(kept) = self.last.lock().as_ref().filter(|kept| kept.is_good(scope)) {
            return Ok(kept.clone());
        }
        if let Some(formats) = self.moved_formats.as_ref().filter(|_| self.last.lock().is_none()) {
            let env = StatementEnv { formats: Some(formats.clone()), ..scope.env() };
            return self.analyze_in(scope, &env, formats.clone(), statement, params);
        }
        self.analyze_in(scope, &scope.env(), scope.tx.settings.formats(), statement, params)
    }

    /// `formats` are those that `env` has.
    fn analyze_in(
        &self,
        scope: &StatementScope<'_>,
        env: &StatementEnv<'_>,
        formats: Arc<FormatSettings>,
        statement: &DmlStatement,
        params: &Params,
    ) -> PgResult<Arc<Analyzed>> {
        let recording = scope.catalog().record();
        let context = AnalyzeContext { params: params.clone(), ..analysis(scope, env) };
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
            params: is_repeatable.then(|| params.clone()),
            formats,
            dated_us: is_dated.then(|| scope.tx.facts.transaction_timestamp_us.get()),
        };
        Ok(self.last.lock().insert(Arc::new(analyzed)).clone())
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
        let params = self.params.clone().expect("only what can be repeated is evicted");
        let env = StatementEnv { formats: Some(self.formats.clone()), ..scope.env() };
        // Only names that are looked up under the scope's own path need USAGE, and this is a copy.
        let context = AnalyzeContext { catalog: scope.catalog(), env: &env, path: &self.path, params };
        let (query, _) = scope.tx.without_notices(|| analyze_statement(statement, context))?;
        Ok(self.query.get_or_init(|| Box::new(query)))
    }
}

fn is_replica(scope: &StatementScope<'_>) -> bool {
    &*scope.tx.settings.text(Parameter::SessionReplicationRole) == "replica"
}
