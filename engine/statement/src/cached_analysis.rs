//! The cached query tree of a prepared statement, which outlives its plans.
//!
//! Analysis evaluates constants: `'now'`, times according to `TimeZone`, and dates according to `DateStyle`. They keep
//! their values when the statement is replanned for other parameter values or settings.
//!
//! An evicted tree is rebuilt exactly as it was: with the original format settings, and without checking USAGE on its
//! schemas. A tree is not evicted if rebuilding could give a different result, because its analysis read the current
//! time, another setting or an enum's label, or checked a domain constraint.

use crate::env::{RelationLocking, StatementEnv};
use crate::pipeline::AnalyzedQuery;
use crate::run::PlannedStatement;
use crate::scope::StatementScope;
use crate::settings::{Parameter, zone_by_name};
use parking_lot::Mutex;
use redoubt_analyze::Params;
use redoubt_analyze::query::Query;
use redoubt_catalog::CatalogDependencies;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::locale::{Locale, Locales};
use redoubt_functions::{DateOrder, IntervalStyle, Oid, Settings as FormatSettings};
use redoubt_sql::tree::DmlStatement;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// The most recent result of parse analysis for a prepared statement.
#[derive(Default)]
pub struct CachedAnalysis {
    last_analysis: Mutex<Option<Arc<AnalyzedStatement>>>,
    /// The format settings to use for the first analysis of a statement whose session moved here from another instance.
    /// They are kept because the session's own settings may have changed by the time of that analysis.
    pre_move_format_settings: Option<Arc<FormatSettings>>,
}

struct AnalyzedStatement {
    catalog_dependencies: Option<CatalogDependencies>,
    search_path: Vec<Oid>,
    /// Whether `session_replication_role` was `replica` during analysis, which determines the rewrite rules that apply.
    is_replication_role_replica: bool,
    /// The role whose USAGE privilege on the referenced schemas was checked.
    role: Oid,
    /// Whether the query tree is valid only for `role`, because of row security. This is determined during planning.
    is_role_specific: AtomicBool,
    /// The query tree. Empty after an eviction.
    query: OnceLock<Box<Query>>,
    param_types: Arc<[Oid]>,
    /// The parameters that the statement was analyzed with, or `None` if the analysis cannot be repeated.
    params: Option<Params>,
    format_settings: Arc<FormatSettings>,
    /// The time at which a relative constant such as `'now'` was evaluated, if the statement has one.
    constants_evaluated_at_us: Option<i64>,
}

/// The time and settings under which a prepared statement's constants, such as `'now'` and dates, were evaluated. When
/// the session moves to another instance, that instance needs them to reproduce the same values.
#[derive(PartialEq, Serialize, Deserialize)]
pub struct ConstantEvaluationSettings {
    dated_us: Option<i64>,
    timezone: String,
    date_order: DateOrder,
    interval_style: IntervalStyle,
    array_nulls: bool,
    #[serde(default)]
    monetary: Locale,
    /// Whether the analysis stays valid after SET ROLE.
    serves_all_roles: bool,
}

impl ConstantEvaluationSettings {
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

impl CachedAnalysis {
    /// Returns a copy of the statement's query tree. The statement is analyzed again if the tree is outdated.
    pub fn analyzed_query(
        &self,
        scope: &StatementScope<'_>,
        statement: &DmlStatement,
        params: &Params,
    ) -> PgResult<AnalyzedQuery> {
        let analyzed = self.analyze(scope, statement, params)?;
        Ok(AnalyzedQuery {
            query: analyzed.query(scope, statement)?.clone(),
            param_types: analyzed.param_types.clone(),
            has_relative_times: analyzed.constants_evaluated_at_us.is_some(),
        })
    }

    /// Notes a plan that was made from the tree. It shows whether the tree is valid for other roles.
    pub fn record_plan(&self, planned: &PlannedStatement) {
        if let Some(analyzed) = &*self.last_analysis.lock() {
            analyzed.is_role_specific.store(planned.valid_only_for_user.is_some(), Ordering::Relaxed);
        }
    }

    /// Whether the cached analysis is still valid, so that the next plan would use it.
    pub fn is_valid(&self, scope: &StatementScope<'_>) -> bool {
        self.last_analysis.lock().as_ref().is_some_and(|kept| kept.is_valid(scope))
    }

    /// Drops the cached query tree, if analyzing the statement again would rebuild it identically.
    pub fn evict_query_tree(&mut self) {
        let Some(kept) = self.last_analysis.get_mut().as_mut().and_then(Arc::get_mut) else { return };
        if kept.params.is_some() && kept.query.take().is_some() {
            kept.catalog_dependencies.iter_mut().for_each(CatalogDependencies::intern);
        }
    }

    /// Returns the time and settings under which the statement's constants, such as `'now'`, were last evaluated, so
    /// that another instance can reproduce them when the session moves there. Returns `None` if a new analysis under
    /// the `current` formats would give the constants the same values.
    pub fn constant_settings_for_session_move(
        &self,
        current: &FormatSettings,
    ) -> Option<ConstantEvaluationSettings> {
        let CachedAnalysis { last_analysis, pre_move_format_settings: formats_before_move } = self;
        let last = last_analysis.lock().clone();
        let context = match &last {
            Some(kept) => {
                ConstantEvaluationSettings::new(&kept.format_settings, kept.constants_evaluated_at_us)
            }
            None => ConstantEvaluationSettings::new(formats_before_move.as_ref()?, None),
        };
        let serves_all_roles = last.is_some_and(|kept| !kept.is_role_specific.load(Ordering::Relaxed));
        (context != ConstantEvaluationSettings::new(current, None))
            .then_some(ConstantEvaluationSettings { serves_all_roles, ..context })
    }

    /// Whether there is a cached analysis that is no longer valid.
    pub fn is_outdated(&self, scope: &StatementScope<'_>) -> bool {
        self.last_analysis.lock().as_ref().is_some_and(|kept| !kept.is_valid(scope))
    }

    /// Creates the cache for a statement whose session moved here from another instance. The statement is analyzed on
    /// first use, with these format settings.
    pub fn for_moved_statement(formats: Arc<FormatSettings>) -> Self {
        Self { last_analysis: Mutex::default(), pre_move_format_settings: Some(formats) }
    }

    /// Analyzes a prepared statement whose session moved here from another instance. Its constants are evaluated with
    /// the original time and settings, given in `context`.
    ///
    /// # Errors
    /// Returns any error from analysis.
    pub fn analyze_moved_statement(
        &self,
        scope: &StatementScope<'_>,
        statement: &DmlStatement,
        params: &Params,
        context: ConstantEvaluationSettings,
    ) -> PgResult<()> {
        let ConstantEvaluationSettings {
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
        let clock = &scope.tx.session_info.transaction_timestamp_us;
        let now_us = clock.replace(dated_us.unwrap_or(clock.get()));
        let env = StatementEnv { formats: Some(formats.clone()), ..scope.env() };
        let analyzed =
            scope.tx.without_notices(|| self.analyze_in_env(scope, &env, formats, statement, params));
        clock.set(now_us);
        analyzed?.is_role_specific.store(!serves_all_roles, Ordering::Relaxed);
        Ok(())
    }

    fn analyze(
        &self,
        scope: &StatementScope<'_>,
        statement: &DmlStatement,
        params: &Params,
    ) -> PgResult<Arc<AnalyzedStatement>> {
        if let Some(kept) = self.last_analysis.lock().as_ref().filter(|kept| kept.is_valid(scope)) {
            return Ok(kept.clone());
        }
        let formats = self.pre_move_format_settings.clone().filter(|_| self.last_analysis.lock().is_none());
        let used_formats = formats.clone().unwrap_or_else(|| scope.tx.settings.formats());
        let env = StatementEnv { formats, ..scope.locking_env(RelationLocking::All) };
        self.analyze_in_env(scope, &env, used_formats, statement, params)
    }

    /// Analyzes the statement in `env` and caches the result. `formats` must be the format settings of `env`.
    fn analyze_in_env(
        &self,
        scope: &StatementScope<'_>,
        env: &StatementEnv<'_>,
        format_settings: Arc<FormatSettings>,
        statement: &DmlStatement,
        params: &Params,
    ) -> PgResult<Arc<AnalyzedStatement>> {
        let recording = scope.catalog().start_recording();
        let analyze = || env.analyze(statement, params.clone(), &scope.search_path);
        let modes = &scope.tx.state.modes;
        let ((result, has_read_session), reads_past) =
            modes.past_reads.watch(|| modes.session_reads.watch(analyze));
        let AnalyzedQuery { query, param_types, has_relative_times: is_dated } = result?;
        let is_repeatable = !is_dated && !has_read_session;
        let analyzed = AnalyzedStatement {
            catalog_dependencies: recording.finish().map(CatalogDependencies::without_enum_labels),
            search_path: scope.search_path.clone(),
            is_replication_role_replica: is_replication_role_replica(scope),
            role: scope.session_info().user_oid(),
            is_role_specific: AtomicBool::new(true),
            query: Box::new(query).into(),
            param_types,
            params: is_repeatable.then(|| params.clone().with_bound_values(&[])),
            format_settings,
            constants_evaluated_at_us: is_dated.then(|| scope.tx.session_info.transaction_timestamp_us.get()),
        };
        let analyzed = Arc::new(analyzed);
        *self.last_analysis.lock() = (!reads_past).then(|| analyzed.clone());
        Ok(analyzed)
    }
}

impl AnalyzedStatement {
    fn is_valid(&self, scope: &StatementScope<'_>) -> bool {
        self.search_path == scope.search_path
            && self.is_replication_role_replica == is_replication_role_replica(scope)
            && (self.role == scope.session_info().user_oid()
                || !self.is_role_specific.load(Ordering::Relaxed))
            && self
                .catalog_dependencies
                .as_ref()
                .is_some_and(|catalogs| scope.catalog().validate_and_record_dependencies(catalogs))
    }

    /// Returns the query tree, rebuilding it if it was evicted. The analysis must still be valid.
    fn query(&self, scope: &StatementScope<'_>, statement: &DmlStatement) -> PgResult<&Query> {
        if let Some(query) = self.query.get() {
            return Ok(query);
        }
        let params = self.params.clone().expect("only what can be repeated is evicted");
        let env = StatementEnv {
            formats: Some(self.format_settings.clone()),
            catalog: scope.catalog(),
            ..scope.env()
        };
        // USAGE is checked only for lookups that use the scope's own search path object. This is a copy, so the check
        // is skipped.
        let query = scope.tx.without_notices(|| env.analyze(statement, params, &self.search_path))?.query;
        Ok(self.query.get_or_init(|| Box::new(query)))
    }
}

fn is_replication_role_replica(scope: &StatementScope<'_>) -> bool {
    &*scope.tx.settings.text(Parameter::SessionReplicationRole) == "replica"
}
