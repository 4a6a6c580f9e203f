//! `pg_hint_plan`: finds a statement's hints, applies `Set` hints, and reports on their use
//! (`engine/plan/src/hints/README.md`).

mod table;

pub(crate) use table::ClientQueryText;

use crate::pipeline::{PlanOptions, StatementOrigin};
use crate::run::PlannedStatement;
use crate::scope::StatementScope;
use crate::settings::{Context, Flag, Parameter, SavedSetting};
use crate::transaction::Transaction;
use redoubt_catalog::Relation;
use redoubt_catalog::rows::PgExtension;
use redoubt_error::{PgError, PgResult, Severity, SqlState, code};
use redoubt_plan::hints::{HintOutcome, Hints};
use redoubt_sql::HintComment;
use redoubt_version::Behavior;
use std::sync::Arc;

const EXTENSION_NAME: &str = "pg_hint_plan";

/// The hints that are in effect while a statement is being planned.
struct AppliedHints {
    hints: Arc<Hints>,
    /// The values that settings had before the statement's `Set(...)` planner hints changed them.
    saved_settings: Vec<SavedSetting>,
}

impl Transaction<'_> {
    /// Implements `LOAD 'pg_hint_plan'`. Invalidates existing plans, because hints were ignored when they were built.
    pub fn load_hint_plan(self) {
        if !self.state.libraries.has_loaded_hint_plan.replace(true) {
            self.settings.invalidate_plans();
        }
    }

    /// Plans a statement with its hints, if it has any.
    #[inline]
    pub(crate) fn with_hints(
        self,
        scope: &StatementScope<'_>,
        comment: Option<Arc<HintComment>>,
        options: &PlanOptions<'_>,
        plan: impl FnOnce(Option<&Arc<Hints>>) -> PgResult<PlannedStatement>,
    ) -> PgResult<PlannedStatement> {
        let may_have_hints = (comment.is_some() || self.uses_hint_table()) && !options.is_from_server();
        let applied =
            if may_have_hints { self.apply_hints(scope, comment.as_deref(), options.origin)? } else { None };
        let planned = plan(applied.as_ref().map(|applied| &applied.hints));
        match applied {
            Some(applied) => self.finish_hints(applied, planned),
            None => planned,
        }
    }

    #[cold]
    fn apply_hints(
        self,
        scope: &StatementScope<'_>,
        comment: Option<&HintComment>,
        origin: StatementOrigin<'_>,
    ) -> PgResult<Option<AppliedHints>> {
        if !self.settings.bool(Parameter::HintPlanEnableHint) {
            return Ok(None);
        }
        let table = hint_table(scope)?;
        let is_loaded = self.state.libraries.has_loaded_hint_plan.get()
            || self.settings.borrow().preloads_library(EXTENSION_NAME);
        if table.is_none() && !is_loaded {
            return Ok(None);
        }
        let stored = match table {
            Some(table) if self.uses_hint_table() => self.stored_hints(&table, origin)?,
            _ => None,
        };
        let anywhere =
            Behavior::HintsAnywhere.is_enabled() || self.settings.bool(Parameter::HintPlanHintsAnywhere);
        let written =
            comment.filter(|comment| comment.is_leading || anywhere).map(|comment| comment.text.as_str());
        let Some(hints) = stored.as_deref().or(written).map(Hints::parse) else { return Ok(None) };
        let mut saved_settings = Vec::new();
        for (hint, name, value) in hints.parameter_hints() {
            match Parameter::by_name(name) {
                Some(parameter) if affects_only_planning(parameter) => {
                    match self.settings.set_for_function_call(name, value, false) {
                        Ok(before) => {
                            saved_settings.push(before);
                            // An executor hint is marked as used later, once the plan shows whether it was followed.
                            if parameter != Parameter::RedoubtExecutor {
                                hint.mark_used();
                            }
                        }
                        Err(error) => hint.record_error(error.message().into()),
                    }
                }
                None if !name.contains('.') => {
                    hint.record_error(format!("unrecognized configuration parameter \"{name}\""));
                }
                _ => {}
            }
        }
        Ok(Some(AppliedHints { hints: Arc::new(hints), saved_settings }))
    }

    #[cold]
    fn finish_hints(
        self,
        applied: AppliedHints,
        planned: PgResult<PlannedStatement>,
    ) -> PgResult<PlannedStatement> {
        let AppliedHints { hints, saved_settings } = applied;
        let reported = planned.and_then(|planned| self.report_hints(&hints, &planned).map(|()| planned));
        saved_settings.into_iter().rev().for_each(|before| self.settings.restore_after_function_call(before));
        reported
    }

    fn report_hints(self, hints: &Hints, planned: &PlannedStatement) -> PgResult<()> {
        hints.mark_parallel_hints_used(&planned.plan);
        let has_executor = !self.requires_datafusion() || planned.plan.offloaded_subtrees().next().is_some();
        for (hint, name, _) in hints.parameter_hints() {
            if has_executor && Parameter::by_name(name) == Some(Parameter::RedoubtExecutor) {
                hint.mark_used();
            }
        }
        for hint in hints.all() {
            if let Some(detail) = hint.error() {
                let message = format!("{EXTENSION_NAME}: hint syntax error at or near \"{}\"", hint.text);
                self.report_at_level(
                    Parameter::HintPlanParseMessages,
                    code::SYNTAX_ERROR,
                    message,
                    Some(detail),
                )?;
            }
        }
        if &*self.settings.text(Parameter::HintPlanDebugPrint) == "off" {
            return Ok(());
        }
        let mut message = format!("{EXTENSION_NAME}:\n");
        for (heading, outcome) in [
            ("used hint:\n", HintOutcome::Used),
            ("not used hint:\n", HintOutcome::NotUsed),
            ("duplication hint:\n", HintOutcome::Duplicate),
            ("error hint:\n", HintOutcome::Error),
        ] {
            let listed = hints.all().filter(|hint| hint.outcome() == outcome);
            message.push_str(heading);
            message.extend(listed.flat_map(|hint| [hint.text.as_str(), "\n"]));
        }
        self.report_at_level(Parameter::HintPlanMessageLevel, code::INTERNAL_ERROR, message, None)
    }

    /// Sends a message at the severity that the setting `level` names. If that severity is `error`, the statement fails
    /// with `error_code`.
    fn report_at_level(
        self,
        level: Parameter,
        error_code: SqlState,
        message: String,
        detail: Option<&str>,
    ) -> PgResult<()> {
        let is_error = matches!(&*self.settings.text(level), "error" | "fatal" | "panic");
        let mut report = match (is_error, self.log_level(level)) {
            (true, _) => PgError::new(error_code, message),
            (false, Severity::Warning) => PgError::report(Severity::Warning, code::WARNING, message),
            (false, severity) => PgError::report(severity, code::SUCCESSFUL_COMPLETION, message),
        };
        if let Some(detail) = detail {
            report = report.detail(detail);
        }
        if is_error {
            return Err(report);
        }
        self.notice(report.hide_statement());
        Ok(())
    }
}

/// Whether a `Set` hint may change this parameter, because it only affects planning. Others, such as `TimeZone` or
/// `role`, could change the result.
fn affects_only_planning(parameter: Parameter) -> bool {
    use Parameter as P;
    match parameter {
        P::HintPlanDebugPrint | P::HintPlanMessageLevel | P::HintPlanParseMessages => true,
        P::SearchPath | P::PlanCacheMode => false,
        // These are read at execution time.
        P::StoragePushdown | P::MaxReadersPerQuery | P::MinParallelTableScanSize => false,
        _ => parameter.has_flag(Flag::Explain) && parameter.definition().context == Context::User,
    }
}

/// Returns the table `hint_plan.hints` if the `pg_hint_plan` extension is installed. Finding a table of that name is
/// not enough, since any role that may create schemas could create one.
fn hint_table(scope: &StatementScope<'_>) -> PgResult<Option<Arc<Relation>>> {
    let catalog = scope.catalog();
    let Some(schema) = catalog.namespace_by_name("hint_plan")? else { return Ok(None) };
    let Some(table) = catalog.relation_by_name(schema.oid, "hints")? else { return Ok(None) };
    let is_ours = |row: &PgExtension| &*row.extname == EXTENSION_NAME && row.extnamespace == schema.oid;
    let is_installed = catalog.scan::<PgExtension>()?.iter().any(is_ours);
    Ok(is_installed.then_some(table))
}
