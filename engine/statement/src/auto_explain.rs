//! `auto_explain`: logs the plans of slow statements.

use crate::scope::StatementScope;
use crate::settings::Parameter;
use crate::transaction::Transaction;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::Execution;
use redoubt_plan::explain::{
    ExplainContext, ExplainFormat, ExplainOptions, ExplainReport, NodeUsage, explain,
};
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

impl Transaction<'_> {
    /// Starts timing a new execution, if its plan may need to be logged.
    #[inline]
    pub(crate) fn begin_auto_explain(self, execution: &mut Execution) {
        if self.settings.int(Parameter::AutoExplainLogMinDuration) >= 0 {
            self.start_timing_if_sampled(execution);
        }
    }

    #[cold]
    fn start_timing_if_sampled(self, execution: &mut Execution) {
        let settings = self.settings.borrow();
        // Do not use the session's random generator, whose sequence after `setseed` must not be disturbed.
        let chance = f64::from(RandomState::new().hash_one(0) as u32) / (f64::from(u32::MAX) + 1.0);
        if (self.state.libraries.has_loaded_auto_explain.get() || settings.preloads_library("auto_explain"))
            && (self.state.modes.call_depth.get() == 0
                || settings.bool(Parameter::AutoExplainLogNestedStatements))
            && chance < settings.real(Parameter::AutoExplainSampleRate)
        {
            execution.start_clock();
            if settings.bool(Parameter::AutoExplainLogAnalyze) {
                execution.enable_instrumentation(settings.bool(Parameter::AutoExplainLogTiming));
            }
        }
    }
}

impl StatementScope<'_> {
    /// Logs the plan of a finished execution, if it was timed and slow. If `text` is `None`, the client's statement
    /// text is used.
    #[inline]
    pub(crate) fn end_auto_explain(&self, execution: &mut Execution, text: Option<&str>) {
        if let Some(spent) = execution.stop_clock() {
            self.log_plan(execution, spent, text);
        }
    }

    #[cold]
    fn log_plan(&self, execution: &mut Execution, spent: Duration, text: Option<&str>) {
        let (tx, spent_ms) = (self.tx, spent.as_secs_f64() * 1000.0);
        if !(0.0..=spent_ms).contains(&(tx.settings.int(Parameter::AutoExplainLogMinDuration) as f64)) {
            return;
        }
        let severity = tx.log_level(Parameter::AutoExplainLogLevel);
        let text = text.map_or_else(|| tx.host.client_query_text(), String::from);
        // A failure to explain the plan must not make the statement fail.
        let plan =
            self.plan_text(execution, &text).unwrap_or_else(|error| format!("{text}\n{}", error.message()));
        let message = format!("duration: {spent_ms:.3} ms  plan:\n{plan}");
        tx.notice(PgError::report(severity, code::SUCCESSFUL_COMPLETION, message).hide_statement());
    }

    fn plan_text(&self, execution: &mut Execution, text: &str) -> PgResult<String> {
        let is_on = |parameter| self.tx.settings.bool(parameter);
        let measured = Some(execution.measurements()).filter(|measured| !measured.nodes.is_empty());
        let options = ExplainOptions {
            verbose: is_on(Parameter::AutoExplainLogVerbose),
            buffers: measured.is_some() && is_on(Parameter::AutoExplainLogBuffers),
            wal: measured.is_some() && is_on(Parameter::AutoExplainLogWal),
            timing: is_on(Parameter::AutoExplainLogTiming),
            format: match &*self.tx.settings.text(Parameter::AutoExplainLogFormat) {
                "json" => ExplainFormat::Json,
                "xml" => ExplainFormat::Xml,
                "yaml" => ExplainFormat::Yaml,
                _ => ExplainFormat::Text,
            },
            ..ExplainOptions::default()
        };
        let settings = if is_on(Parameter::AutoExplainLogSettings) {
            self.tx.changed_planner_settings()
        } else {
            Vec::new()
        };
        let report = ExplainReport {
            measurements: measured.as_ref(),
            pruned_nodes: &[],
            planning_ms: None,
            planning_usage: NodeUsage::default(),
            memory: None,
            serialization: None,
            settings: &settings,
            query_id: None,
            query_text: Some(text),
        };
        let context =
            ExplainContext { catalog: self.catalog(), env: &self.env(), search_path: &self.search_path };
        Ok(explain(execution.plan(), &options, &report, &context)?.join("\n"))
    }
}
