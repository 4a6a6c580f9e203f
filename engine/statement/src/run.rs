//! Runs planned statements.

use crate::client::{Client, Format, OutputColumn};
use crate::in_use::StatementCallerKind;
use crate::running::ALL_ROWS;
use crate::scope::StatementScope;
use crate::transaction::Transaction;
use redoubt_analyze::Params;
use redoubt_analyze::query::CommandType;
use redoubt_error::PgResult;
use redoubt_exec::RuleSelectOutput;
use redoubt_functions::{Datum, Oid};
use redoubt_plan::node::Plan;
use std::sync::Arc;

/// An analyzed and planned statement, with the conditions that limit its reuse.
#[derive(Clone)]
pub struct PlannedStatement {
    /// The plan that the executor runs.
    pub plan: Arc<Plan>,
    /// The types of `$1` and so on.
    pub param_types: Arc<[Oid]>,
    /// The result columns, as described to clients.
    pub columns: Arc<[OutputColumn]>,
    /// The functions that the statement calls and that not every role may execute.
    pub functions_needing_acl_check: Arc<[Oid]>,
    /// The only user for whom the plan is valid. It is set if the plan involves a table with row security.
    pub valid_only_for_user: Option<Oid>,
    /// The start time of the transaction that built the plan, if the statement has a relative constant such as `date
    /// 'today'`.
    pub constants_evaluated_at_us: Option<i64>,
}

impl Transaction<'_> {
    /// Runs a statement that has no RETURNING and that rules have rewritten. Each SELECT among the rule actions sends
    /// its own result set, which only the simple query protocol supports.
    pub fn run_rule_actions(
        self,
        scope: &StatementScope<'_>,
        plan: &Arc<Plan>,
        params: &[Datum],
        client: &mut dyn Client,
    ) -> PgResult<String> {
        let (mut statement, mut columns) =
            (scope.start_plan(plan, params, StatementCallerKind::Client), Vec::new());
        statement.run_executor(scope, |execution, context| {
            execution.run_rule_plans(context, &mut |selected| match selected {
                RuleSelectOutput::Start(action) => {
                    columns = output_columns(scope, action)?;
                    client.row_description(&columns)
                }
                RuleSelectOutput::Row(row) => client.data_row(&columns, row, context.env),
            })
        })?;
        Ok(command_tag(plan, statement.finish(scope)?))
    }

    /// Runs a plan to completion, sends its rows, and returns the command tag.
    pub fn run_plan(
        self,
        scope: &StatementScope<'_>,
        planned: &PlannedStatement,
        params: &[Datum],
        columns: &[OutputColumn],
        client: &mut dyn Client,
    ) -> PgResult<String> {
        let mut statement = scope.start_plan(&planned.plan, params, StatementCallerKind::Client);
        statement.begin_auto_explain(self);
        statement.send_rows(scope, columns, ALL_ROWS, client)?;
        Ok(command_tag(&planned.plan, statement.finish(scope)?))
    }
}

/// The command tag of a planned statement that has returned or changed `count` rows.
pub fn command_tag(plan: &Plan, count: u64) -> String {
    let words = match plan.command {
        CommandType::Select => "SELECT ",
        CommandType::Insert => "INSERT 0 ",
        CommandType::Update => "UPDATE ",
        CommandType::Delete => "DELETE ",
        CommandType::Merge => "MERGE ",
    };
    let mut tag = String::with_capacity(16);
    tag.push_str(words);
    push_decimal_number(&mut tag, count);
    tag
}

fn push_decimal_number(text: &mut String, number: u64) {
    if number >= 10 {
        push_decimal_number(text, number / 10);
    }
    text.push(char::from(b'0' + (number % 10) as u8));
}

/// A statement's bound parameters: their types and values.
#[derive(Clone, Copy, Default)]
pub struct BoundParams<'a> {
    /// The types of `$1` and so on.
    pub types: &'a [Oid],
    /// One value for each type.
    pub values: &'a [Datum],
    /// For a statement in a routine: the bound parameters, with the names of the variables that they stand for.
    named_params: Option<&'a Params>,
}

impl<'a> BoundParams<'a> {
    /// Binds parameters that are referenced only by number.
    pub fn from_numbered(types: &'a [Oid], values: &'a [Datum]) -> Self {
        BoundParams { types, values, named_params: None }
    }

    /// Binds a routine's variables as named parameters.
    pub fn from_named(params: &'a Params, values: &'a [Datum]) -> Self {
        BoundParams { types: params.types(), values, named_params: Some(params) }
    }

    /// Returns the parameters in the form that the analyzer takes.
    pub fn to_analyzer_params(self) -> Params {
        let params =
            self.named_params.cloned().unwrap_or_else(|| Params::with_fixed_types(self.types.to_vec()));
        params.with_bound_values(self.values)
    }
}

/// Returns a plan's result columns as described to clients. Domains are replaced by their base types.
pub(crate) fn output_columns(scope: &StatementScope<'_>, plan: &Plan) -> PgResult<Vec<OutputColumn>> {
    let mut columns = Vec::with_capacity(plan.columns.len());
    for column in &plan.columns {
        let (type_oid, typmod) = scope.catalog().base_type(column.ty.type_oid, column.ty.typmod)?;
        columns.push(OutputColumn {
            name: column.name.clone(),
            table_oid: column.source_column.0,
            attribute_number: column.source_column.1,
            type_oid,
            type_length: scope.catalog().require_type_info(type_oid)?.len,
            typmod,
            format: Format::Text,
        });
    }
    Ok(columns)
}
