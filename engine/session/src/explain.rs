//! EXPLAIN: shows a statement's plan and, with ANALYZE, its run-time statistics.

use crate::session::Session;
use redoubt_analyze::Params;
use redoubt_buffer::Usage;
use redoubt_commands::ddl;
use redoubt_commands::options::option_boolean;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, io, types};
use redoubt_plan::explain::{
    ExplainContext, ExplainFormat, ExplainOptions, ExplainReport, Measurements, PlanningMemory,
    SerializationStats, explain,
};
use redoubt_sql::tree::{
    CreateTableAs, CreateTableAsSource, DefElem, DmlStatement, Explain, StatementKind, UtilityStatement,
};
use redoubt_statement::client::{Client, Format, OutputColumn};
use redoubt_statement::in_use::StatementCallerKind;
use redoubt_statement::pipeline::PlanOptions;
use redoubt_statement::run::{BoundParams, PlannedStatement};
use redoubt_statement::running::ALL_ROWS;
use redoubt_statement::scope::StatementScope;
use redoubt_version::Behavior;

use std::time::Instant;

/// The validated options of EXPLAIN.
struct Options {
    display: ExplainOptions,
    analyze: bool,
    shows_settings: bool,
    is_generic_plan: bool,
    shows_memory: bool,
    serialization: Option<SerializationStats>,
}

impl Session {
    /// Executes EXPLAIN. The row description has already been sent to the client.
    pub(crate) fn explain(
        &self,
        statement: &Explain,
        text: &str,
        bound: BoundParams<'_>,
        client: &mut dyn Client,
    ) -> PgResult<()> {
        let mut options = parse_options(&statement.options)?;
        self.tx().ensure_transaction()?;
        let (started, used) = (Instant::now(), Usage::thread_totals());
        let mut creates = None;
        if let StatementKind::Utility(utility) = &statement.statement.kind
            && let UtilityStatement::CreateTableAs(create) = &**utility
        {
            if options.analyze {
                self.check_utility_read_only(utility)?;
            }
            if ddl::skip_if_exists(self.tx(), create)? {
                return Ok(());
            }
            creates = Some(create);
        }
        let assumed = if options.analyze { None } else { ddl::hypopg::indexes_for_explain(self.tx())? };
        let planning = PlanOptions { hypothetical_indexes: assumed.as_ref(), ..PlanOptions::default() };
        let plan =
            || self.plan_to_explain(&statement.statement.kind, bound, options.is_generic_plan, planning);
        let (mut planned, params) =
            if options.analyze { plan()? } else { self.tx().plan_without_running(plan)? };
        let memory = options.shows_memory.then(|| PlanningMemory::measure(&planned.plan));
        let planning_ms = milliseconds_since(started);
        let planning_usage = redoubt_exec::usage_for_explain(Usage::thread_totals() - used);
        // CREATE TABLE AS audits its own plan when it fills the new relation.
        let is_audited = creates.is_none() || !options.analyze;
        let _audit = is_audited.then(|| self.tx().audit_plan(&planned.plan, None, bound)).transpose()?;
        // Skipped for CREATE TABLE AS, which executes a different plan, and for a generic plan, which has no parameter
        // values. Pruning may run subplans, which hypothetical indexes rule out.
        let mut removed = Vec::new();
        if is_audited && !options.is_generic_plan && (assumed.is_none() || planned.plan.subplans.is_empty()) {
            let scope = StatementScope::current(self.tx())?;
            removed = scope.with_executor(|context| {
                redoubt_exec::initially_pruned_node_flags(&planned.plan, &params, context)
            })?;
        }
        let measured = match creates {
            _ if !options.analyze => None,
            Some(create) => Some(self.measure_create_table_as(
                create,
                bound,
                (&mut planned, params),
                options.display.timing,
            )?),
            None => Some(self.measure_plan(&planned, &params, &mut options)?),
        };
        // A statement can change what a stable function returns, as by `set_config`. A scan that ran is always shown.
        let stats = measured.iter().flat_map(|measured| &measured.nodes);
        if stats.zip(&removed).any(|(stats, is_removed)| *is_removed && stats.loops > 0) {
            removed.clear();
        }
        let settings = if options.shows_settings { self.tx().changed_planner_settings() } else { Vec::new() };
        let scope = StatementScope::current(self.tx())?;
        let env = scope.env();
        let context = ExplainContext { catalog: scope.catalog(), env: &env, search_path: &scope.search_path };
        let report = ExplainReport {
            measurements: measured.as_ref(),
            pruned_nodes: &removed,
            planning_ms: Some(planning_ms),
            planning_usage,
            memory,
            serialization: options.serialization,
            settings: &settings,
            query_text: None,
            query_id: self.explained_query_id(&statement.statement, text).filter(|_| options.display.verbose),
        };
        // Every output format is already rendered as text.
        let columns = [OutputColumn { type_oid: types::TEXT, ..result_columns(statement)[0].clone() }];
        for line in explain(&planned.plan, &options.display, &report, &context)? {
            client.data_row(&columns, &[Datum::text(line)], &env)?;
        }
        Ok(())
    }

    /// Returns the plan of the explained statement, and the values of its parameters.
    fn plan_to_explain(
        &self,
        statement: &StatementKind,
        bound: BoundParams<'_>,
        generic: bool,
        options: PlanOptions<'_>,
    ) -> PgResult<(PlannedStatement, Vec<Datum>)> {
        let params = if generic {
            Params::with_inferred_types(bound.types.to_vec())
        } else {
            bound.to_analyzer_params()
        };
        let dml: DmlStatement = match statement {
            StatementKind::Utility(utility) => match &**utility {
                UtilityStatement::Execute(execute) => {
                    return self
                        .plan_execute_statement(execute, options)
                        .map(|(_, planned, params)| (planned, params));
                }
                UtilityStatement::DeclareCursor(declare) => {
                    return Ok((self.plan_cursor(declare, &params, options)?, bound.values.to_vec()));
                }
                UtilityStatement::CreateTableAs(CreateTableAs {
                    source: CreateTableAsSource::Query(query),
                    ..
                }) => DmlStatement::Select(query.clone()),
                UtilityStatement::CreateTableAs(CreateTableAs {
                    source: CreateTableAsSource::Execute(execute),
                    ..
                }) => return self.bind_query(execute, options),
                other => return Err(PgError::unsupported(format!("EXPLAIN {}", other.command_tag()))),
            },
            planned => planned
                .as_dml()
                .ok_or_else(|| PgError::internal("a statement is either planned or a utility"))?,
        };
        if generic || bound.values.is_empty() {
            return Ok((self.tx().plan_with(&dml, &params, &options)?, Vec::new()));
        }
        Ok((self.plan_with_values(&dml, bound, options)?, bound.values.to_vec()))
    }

    /// Executes and measures CREATE TABLE AS. `planned` is replaced by the plan that filled the relation.
    fn measure_create_table_as(
        &self,
        create: &CreateTableAs,
        bound: BoundParams<'_>,
        (planned, params): (&mut PlannedStatement, Vec<Datum>),
        measures_timing: bool,
    ) -> PgResult<Measurements> {
        let (started, mut explained) =
            (Instant::now(), ddl::ExplainCapture { measures_timing, plan_and_measurements: None });
        ddl::create_table_as(self.tx(), create, bound, Some(&mut explained), |_| {
            Ok((planned.clone(), params.clone()))
        })?;
        self.tx().txn().advance_command()?;
        let (plan, measured) = explained.plan_and_measurements.unwrap_or_else(|| {
            // With WITH NO DATA, no plan was executed.
            let mut unused = self.tx().start_for_explain_analyze(
                &planned.plan,
                &params,
                StatementCallerKind::Nested,
                measures_timing,
            );
            let measured = unused.measurements();
            unused.abort();
            (planned.plan.clone(), measured)
        });
        planned.plan = plan;
        Ok(Measurements { execution_ms: milliseconds_since(started), ..measured })
    }

    /// Executes and measures the plan, discarding its rows.
    fn measure_plan(
        &self,
        planned: &PlannedStatement,
        params: &[Datum],
        options: &mut Options,
    ) -> PgResult<Measurements> {
        let scope = StatementScope::current(self.tx())?;
        let mut statement = self.tx().start_for_explain_analyze(
            &planned.plan,
            params,
            StatementCallerKind::Client,
            options.display.timing,
        );
        let started = Instant::now();
        if let Some(output) = &mut options.serialization {
            let (env, mut bytes, mut used) = (scope.env(), Vec::new(), Usage::default());
            let write = if output.is_binary { io::send } else { io::output };
            while statement.next_row(&scope)? {
                let (started, before) = (options.display.timing.then(Instant::now), Usage::thread_totals());
                bytes.clear();
                for (value, column) in statement
                    .current_row()
                    .iter()
                    .zip(&*planned.columns)
                    .filter(|(value, _)| !value.is_null())
                {
                    write(value, column.type_oid, &env, &mut bytes)?;
                }
                // A DataRow message also contains the number of values and the length of each.
                output.bytes += (2 + 4 * planned.columns.len() + bytes.len()) as u64;
                output.elapsed_ms += started.map_or(0.0, milliseconds_since);
                used += Usage::thread_totals() - before;
            }
            output.buffer_usage = redoubt_exec::usage_for_explain(used);
        } else {
            statement.expect_fetch_of_all_rows();
            statement.fetch(&scope, ALL_ROWS, &mut |_| Ok(()))?;
        }
        let mut measured = statement.measurements();
        measured.execution_ms = milliseconds_since(started);
        statement.finish(&scope).map(|_| measured)
    }
}

/// Whether EXPLAIN executes the statement (ANALYZE).
pub(crate) fn is_analyze(statement: &Explain) -> bool {
    parse_options(&statement.options).is_ok_and(|options| options.analyze)
}

/// Whether GENERIC_PLAN is set. If so, parameters such as `$1` belong to the explained statement rather than to
/// EXPLAIN, and take no values.
pub(crate) fn is_generic_plan(statement: &Explain) -> bool {
    parse_options(&statement.options).is_ok_and(|options| options.is_generic_plan)
}

fn milliseconds_since(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1000.0
}

/// Returns the single result column of EXPLAIN.
pub(crate) fn result_columns(statement: &Explain) -> [OutputColumn; 1] {
    let type_oid = match parse_options(&statement.options).map(|options| options.display.format) {
        Ok(ExplainFormat::Json) => types::JSON,
        Ok(ExplainFormat::Xml) => types::XML,
        _ => types::TEXT,
    };
    [OutputColumn {
        name: "QUERY PLAN".into(),
        table_oid: 0,
        attribute_number: 0,
        type_oid,
        type_length: -1,
        typmod: -1,
        format: Format::Text,
    }]
}

fn parse_options(elements: &[DefElem]) -> PgResult<Options> {
    let mut display = ExplainOptions::default();
    let (mut analyze, mut shows_settings, mut wal) = (false, false, false);
    let (mut timing, mut summary, mut buffers) = (None, None, None);
    let (mut is_generic_plan, mut shows_memory, mut serialization) = (false, false, None);
    for element in elements {
        match element.name.as_str() {
            "analyze" => analyze = option_boolean(element)?,
            "verbose" => display.verbose = option_boolean(element)?,
            "costs" => display.costs = option_boolean(element)?,
            "buffers" => buffers = Some(option_boolean(element)?),
            "generic_plan" if Behavior::ExplainGenericPlan.is_enabled() => {
                is_generic_plan = option_boolean(element)?
            }
            "memory" if Behavior::ExplainMemory.is_enabled() => shows_memory = option_boolean(element)?,
            "serialize" if Behavior::ExplainSerialize.is_enabled() => {
                serialization = match element.value_text().as_deref() {
                    Some("off" | "none") => None,
                    None | Some("text") => Some(SerializationStats::default()),
                    Some("binary") => {
                        Some(SerializationStats { is_binary: true, ..SerializationStats::default() })
                    }
                    Some(other) => return Err(unrecognized_value(element, other)),
                }
            }
            "wal" => wal = option_boolean(element)?,
            "settings" => shows_settings = option_boolean(element)?,
            "timing" => timing = Some(option_boolean(element)?),
            "summary" => summary = Some(option_boolean(element)?),
            "format" => display.format = parse_format(element)?,
            other => {
                let message = format!("unrecognized EXPLAIN option \"{other}\"");
                return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(element.pos)));
            }
        }
    }
    let needs_analyze = |option: &str| {
        let message = format!("EXPLAIN option {option} requires ANALYZE");
        Err(PgError::new(code::INVALID_PARAMETER_VALUE, message))
    };
    if wal && !analyze {
        return needs_analyze("WAL");
    }
    if timing == Some(true) && !analyze {
        return needs_analyze("TIMING");
    }
    if serialization.is_some() && !analyze {
        return needs_analyze("SERIALIZE");
    }
    if is_generic_plan && analyze {
        let message = "EXPLAIN options ANALYZE and GENERIC_PLAN cannot be used together";
        return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
    }
    (display.wal, display.buffers) =
        (wal, buffers.unwrap_or(analyze && Behavior::RevisedExplain.is_enabled()));
    display.timing = timing.unwrap_or(analyze);
    display.summary = summary.unwrap_or(analyze);
    Ok(Options { display, analyze, shows_settings, is_generic_plan, shows_memory, serialization })
}

fn parse_format(element: &DefElem) -> PgResult<ExplainFormat> {
    let text = element.value_text().ok_or_else(|| {
        PgError::new(code::SYNTAX_ERROR, format!("{} requires a parameter", element.name.as_str()))
    })?;
    match text.as_str() {
        "text" => Ok(ExplainFormat::Text),
        "json" => Ok(ExplainFormat::Json),
        "xml" => Ok(ExplainFormat::Xml),
        "yaml" => Ok(ExplainFormat::Yaml),
        _ => Err(unrecognized_value(element, &text)),
    }
}

fn unrecognized_value(element: &DefElem, text: &str) -> PgError {
    let message = format!("unrecognized value for EXPLAIN option \"{}\": \"{text}\"", element.name.as_str());
    PgError::new(code::INVALID_PARAMETER_VALUE, message).at(Some(element.pos))
}
