//! ALTER TABLE CONCURRENTLY: what it accepts.

use super::{is_noting_work, rewrite_online};
use crate::ddl::tables::alter_actions::subcommand_name_and_relkinds;
use crate::ddl::tables::alter_table::alter_table;
use crate::steps::TransactionSteps;
use crate::vacuum::RewriteCommand;
use redoubt_analyze::query::Expr as Analyzed;
use redoubt_analyze::{ParseExprKind, analyze_expression, expr_references, properties};
use redoubt_catalog::Relation;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Oid;
use redoubt_sql::tree::{AlterTable, AlterTableCommand, ColumnConstraintKind, Expr, TableConstraintKind};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{expression_table_info, with_analyze_context};

const STATEMENT_NAME: &str = "ALTER TABLE CONCURRENTLY";
/// The OIDs of the casts from an integer type to a wider one, or to `numeric`.
const WIDENING_CASTS: [Oid; 6] = [313, 754, 481, 1782, 1740, 1781];

/// Implements ALTER TABLE CONCURRENTLY.
pub fn alter_table_concurrently(steps: &mut dyn TransactionSteps, alter: &AlterTable) -> PgResult<()> {
    steps.tx().check_outside_block(STATEMENT_NAME)?;
    if let Some(name) = alter.commands.iter().find_map(unsupported_subcommand) {
        return Err(refuse(&format!("... {name}")));
    }
    rewrite_online(steps, RewriteCommand::AlterTable, |tx| alter_table(tx, alter))
}

fn refuse(what: &str) -> PgError {
    PgError::unsupported(format!("{STATEMENT_NAME} {what}"))
}

fn unsupported_subcommand(command: &AlterTableCommand) -> Option<&'static str> {
    match command {
        AlterTableCommand::AlterType { .. } | AlterTableCommand::SetNotNull { .. } => None,
        AlterTableCommand::AddColumn { column, .. } => {
            let mut kinds = column.constraints.iter().map(|constraint| &constraint.kind);
            kinds
                .any(|kind| matches!(kind, ColumnConstraintKind::References(_)))
                .then_some("ADD COLUMN ... REFERENCES")
        }
        AlterTableCommand::AddConstraint(constraint) => match constraint.kind {
            TableConstraintKind::Check { .. } | TableConstraintKind::NotNull { .. } => None,
            TableConstraintKind::Unique { .. } => Some("ADD UNIQUE"),
            TableConstraintKind::PrimaryKey { .. } => Some("ADD PRIMARY KEY"),
            TableConstraintKind::Exclude { .. } => Some("ADD EXCLUDE"),
            TableConstraintKind::ForeignKey { .. } => Some("ADD FOREIGN KEY"),
        },
        other => Some(subcommand_name_and_relkinds(other).0),
    }
}

/// Checks a USING expression of an online rewrite. Rows are converted at different times, and after the table's row
/// type has changed.
pub(crate) fn check_using(
    scope: &StatementScope<'_>,
    table: &Relation,
    using: Option<&Expr>,
) -> PgResult<()> {
    let Some(raw) = using.filter(|_| is_noting_work(scope.tx)) else { return Ok(()) };
    let shape = expression_table_info(table);
    let expr = with_analyze_context(scope, |context| {
        analyze_expression(raw, ParseExprKind::AlterTransform, Some(&shape), context)
    })?;
    if !properties::is_immutable(&expr) {
        return Err(refuse("with a USING expression that is not immutable"));
    }
    match expr_references(&expr).columns.contains(&0) {
        true => Err(refuse("with a whole-row reference in USING")),
        false => Ok(()),
    }
}

/// Checks that an online rewrite only widens a column of a foreign key, since it does not validate the key again.
pub(crate) fn check_keeps_key_values(
    scope: &StatementScope<'_>,
    (attnum, conversion): (i16, Option<&Analyzed>),
    foreign_key: &str,
) -> PgResult<()> {
    let widens = matches!(conversion, Some(Analyzed::Call(call))
        if WIDENING_CASTS.contains(&call.proc_oid) && matches!(&call.args[..], [Analyzed::Var(var)] if var.attno == attnum));
    if widens || !is_noting_work(scope.tx) {
        return Ok(());
    }
    Err(refuse(&format!("that may change the values of foreign key \"{foreign_key}\""))
        .hint("The columns of a foreign key can only be widened, as from integer to bigint."))
}
