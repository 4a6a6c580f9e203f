//! Runs triggers for the executor: evaluates their WHEN conditions and calls their functions.

mod deferred;

use crate::env::StatementEnv;
use crate::plan_cache::PlanConditions;
use crate::scope::StatementScope;
use crate::transaction::Transaction;
use redoubt_analyze::query::{ColumnType, Expr};
use redoubt_analyze::{
    AnalyzeContext, DeparseContext, Params, ParseExprKind, RecordFields, VariableName, VariableNames,
    VirtualColumns, analyze_expression, deparse_with_row_params, visit,
};
use redoubt_catalog::rows::PgTrigger;
use redoubt_catalog::{Relation, TriggerEvent, TriggerTiming};
use redoubt_error::{PgError, PgResult};
use redoubt_exec::{DeferredEvents, PendingRows, RowEvaluator, RowTids, SessionInterface, TriggerFiring};
use redoubt_functions::types::RECORD;
use redoubt_functions::{Attribute, Datum, Oid, RecordValue, TupleDesc};
use redoubt_page::Lsn;
use redoubt_sql::tree as ast;
use rustc_hash::FxHashMap;
use std::cell::{Cell, RefCell};
use std::sync::Arc;

/// A session's trigger state.
#[derive(Default)]
pub struct TriggerState {
    /// The cache of compiled WHEN conditions, keyed by trigger and by the role that was authorized to evaluate them.
    when_conditions: RefCell<FxHashMap<(Oid, Oid), (PlanConditions, WhenCondition)>>,
    /// The cached constraints and triggers of tables that have had deferred events.
    cached_write_info: RefCell<Option<deferred::CachedWriteInfo>>,
    /// The table of the last trigger that fired, and the catalog version under which its definition was read.
    pub(crate) last_table: RefCell<Option<(Lsn, Arc<Relation>)>>,
    /// The nesting depth of running trigger functions.
    pub trigger_depth: Cell<i32>,
    /// Whether a subscription is applying a changed row. That fires no rules or statement triggers.
    pub is_applying_replicated_row: Cell<bool>,
    /// The events that are deferred until the end of the transaction.
    pub deferred_events: RefCell<DeferredEvents>,
    /// The last statement of a simple query, while its implicit transaction commits. As in PostgreSQL, a deferred
    /// trigger function that is not VOLATILE does not see its changes, unless it has run other commands.
    pub unfinished_command: Cell<Option<redoubt_txn::CommandId>>,
    /// The event for which event triggers are running, and the rows that a function such as
    /// `pg_event_trigger_ddl_commands` returns for it.
    pub current_ddl_event: RefCell<Option<EventTriggerInfo>>,
}

type EventTriggerInfo = (&'static str, Vec<Vec<Datum>>);

impl TriggerState {
    /// Fails if deferred trigger events are pending, which prevents the session from moving to another instance. The
    /// other trigger state is either a cache or ends with the transaction.
    pub(crate) fn check_session_may_move(&self) -> Result<(), &'static str> {
        let TriggerState {
            deferred_events,
            when_conditions: _,
            cached_write_info: _,
            last_table: _,
            trigger_depth: _,
            is_applying_replicated_row: _,
            current_ddl_event: _,
            unfinished_command: _,
        } = self;
        if deferred_events.borrow().is_empty() { Ok(()) } else { Err("deferred triggers") }
    }
}

/// The data that a trigger function receives when its trigger fires (PostgreSQL's `TriggerData`).
pub struct TriggerData<'a> {
    /// The statement scope for the trigger call. It sees the current catalogs, but its snapshot and search path may be
    /// older.
    pub scope: &'a StatementScope<'a>,
    /// The snapshot of the statement that fires the trigger, which a function that is not VOLATILE reads with.
    pub snapshot: &'a redoubt_txn::Snapshot,
    /// The `pg_trigger` row of the trigger that fired.
    pub trigger: &'a PgTrigger,
    /// The table that the trigger is on.
    pub table: &'a Relation,
    /// The event that fired the trigger (`TG_OP`).
    pub event: TriggerEvent,
    /// For a BEFORE UPDATE row trigger, the columns that the statement assigns.
    pub assigned_columns: &'a [i16],
    /// The `OLD` row, or NULL.
    pub old: Datum,
    /// The `NEW` row, or NULL.
    pub new: Datum,
    /// The physical locations of the `OLD` and `NEW` rows.
    pub row_tids: RowTids,
    /// The transition tables that the trigger declares: the name, type and contents of each. The contents are an array
    /// of the table's rows.
    pub transition_tables: Vec<(Arc<str>, ColumnType, Datum)>,
    /// The rows that the triggering INSERT has already produced but not yet stored in the table.
    pub pending_rows: Option<PendingRows<'a>>,
}

impl TriggerData<'_> {
    /// Stores the pending rows, if there are any.
    ///
    /// # Errors
    /// Returns any error from inserting them.
    pub fn store_pending_rows(&self) -> PgResult<()> {
        self.pending_rows.map_or(Ok(()), |store| store())
    }

    /// Returns the name of the table's schema (`TG_TABLE_SCHEMA`).
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn table_schema_name(&self) -> PgResult<Arc<str>> {
        let schema = self.scope.catalog().namespace_by_oid(self.table.namespace)?;
        Ok(schema.map_or_else(|| "".into(), |schema| schema.nspname.clone()))
    }
}

impl Transaction<'_> {
    /// Whether the current statement applies a row that a subscription has received. The statements of its row triggers
    /// do not.
    pub(crate) fn applies_replicated_row(self) -> bool {
        self.state.triggers.is_applying_replicated_row.get() && self.state.modes.call_depth.get() == 0
    }

    /// Fires a statement-level trigger.
    ///
    /// # Errors
    /// Returns any error from the trigger function.
    pub fn fire_trigger(self, fired: &TriggerFiring<'_>) -> PgResult<()> {
        let scope = StatementScope::current(self)?;
        self.fire_trigger_in_scope(&scope, &scope.snapshot, fired, None).map(drop)
    }

    /// Implements [`SessionInterface::fire_trigger`] in a scope that sees the current catalogs.
    pub(crate) fn fire_trigger_in_scope(
        self,
        scope: &StatementScope<'_>,
        snapshot: &redoubt_txn::Snapshot,
        fired: &TriggerFiring<'_>,
        new: Option<Vec<Datum>>,
    ) -> PgResult<Option<Vec<Datum>>> {
        let trigger = fired.trigger;
        let table = self.trigger_table(scope, trigger.tgrelid)?;
        // An earlier trigger of the statement may have dropped this one together with its function.
        if !table.triggers.iter().any(|current| current.oid == trigger.oid)
            && trigger.timing() == TriggerTiming::After
            && scope.catalog().proc_by_oid(trigger.tgfoid)?.is_none()
        {
            return Ok(None);
        }
        let old = row_datum(&table, fired.old.map(Box::from));
        let new = row_datum(&table, new.map(Vec::into_boxed_slice).or_else(|| fired.new.map(Box::from)));
        let mut transition_tables = Vec::new();
        if let Some(changed) = fired.transition_tables {
            for (name, rows) in [(&trigger.tgoldtable, &changed.old), (&trigger.tgnewtable, &changed.new)] {
                let Some(name) = name else { continue };
                let array = scope.catalog().array_type(table.class.reltype)?;
                let type_oid = array.ok_or_else(|| PgError::internal("a table's rows have an array type"))?;
                transition_tables.push((
                    name.clone(),
                    ColumnType { type_oid, typmod: -1, collation: 0 },
                    rows.to_datum(),
                ));
            }
        }
        let unfinished =
            self.state.triggers.unfinished_command.get().filter(|_| self.state.modes.call_depth.get() == 0);
        let earlier = unfinished.map(|command| snapshot.with_command(command));
        let occasion = TriggerData {
            scope,
            snapshot: earlier.as_ref().unwrap_or(snapshot),
            trigger,
            table: &table,
            event: fired.event,
            assigned_columns: fired.assigned_columns,
            row_tids: fired.old_and_new_tids,
            old,
            new,
            transition_tables,
            pending_rows: fired.pending_rows,
        };
        let depth = self.state.triggers.trigger_depth.replace(self.state.triggers.trigger_depth.get() + 1);
        let result = self.host.call_trigger(occasion);
        self.state.triggers.trigger_depth.set(depth);
        match result? {
            Datum::Record(record) => Ok(Some(Arc::unwrap_or_clone(record).fields.into_vec())),
            _ => Ok(None),
        }
    }

    /// Returns the definition of a trigger's table, without a catalog lookup if the previous trigger had the same
    /// table.
    fn trigger_table(self, scope: &StatementScope<'_>, oid: Oid) -> PgResult<Arc<Relation>> {
        let (last_table, version) = (&self.state.triggers.last_table, scope.catalog().version());
        if let Some((read_under, table)) = &*last_table.borrow()
            && (Some(*read_under), table.oid) == (version, oid)
        {
            return Ok(table.clone());
        }
        let table = scope.relation(oid)?;
        last_table.replace(version.map(|version| (version, table.clone())));
        Ok(table)
    }

    /// Evaluates a trigger's WHEN condition.
    pub(crate) fn evaluate_when_condition(self, fired: &TriggerFiring<'_>) -> PgResult<bool> {
        let (scope, trigger) = (&StatementScope::current(self)?, fired.trigger);
        let table = &*self.trigger_table(scope, trigger.tgrelid)?;
        let (conditions, key) =
            (&self.state.triggers.when_conditions, (trigger.oid, self.session_info.user_oid()));
        let known = conditions.borrow_mut().remove(&key);
        let WhenCondition { mut evaluator, reads_system_columns } =
            match known.filter(|(made_under, _)| made_under.are_unchanged(scope)) {
                Some((_, condition)) => condition,
                None => self.compile_when_condition(scope, trigger, table)?,
            };
        let mut rows =
            [fired.old, fired.new, None, None].map(|values| row_datum(table, values.map(Box::from)));
        if reads_system_columns {
            let system =
                system_column_records(scope, table.oid, [&rows[0], &rows[1]], fired.old_and_new_tids)?;
            rows[2..].clone_from_slice(&system);
        }
        let computed = scope.with_executor(|context| evaluator.evaluate(context, &rows));
        let holds = matches!(evaluator.output_value(0), Datum::Bool(true));
        if let Some(made_under) = PlanConditions::current(scope) {
            conditions
                .borrow_mut()
                .insert(key, (made_under, WhenCondition { evaluator, reads_system_columns }));
        }
        computed.map(|()| holds)
    }

    fn compile_when_condition(
        self,
        scope: &StatementScope<'_>,
        trigger: &PgTrigger,
        table: &Relation,
    ) -> PgResult<WhenCondition> {
        let mut expr = read_condition(&scope.env(), table, trigger.tgqual.as_deref().unwrap_or("true"))?;
        expand_virtual_columns(scope, &mut expr, table, trigger.timing())?;
        let reads_system_columns =
            visit::any_node(&expr, &mut |node, _| matches!(node, Expr::Param { number: 3.., .. }));
        visit::params_to_columns(&mut expr);
        let columns = ROW_PARAMETER_NAMES
            .iter()
            .zip(when_condition_param_types(table))
            .map(|(name, type_oid)| Attribute::new(*name, type_oid));
        let evaluator = scope.compile(&expr, &TupleDesc::new(Vec::from_iter(columns)))?;
        Ok(WhenCondition { evaluator, reads_system_columns })
    }
}

/// Replaces the virtual generated columns in a trigger's WHEN condition with their expressions. The condition can then
/// read them, and any stored generated columns that it names, even if the trigger function gets no values for them.
fn expand_virtual_columns(
    scope: &StatementScope<'_>,
    condition: &mut Expr,
    table: &Relation,
    timing: TriggerTiming,
) -> PgResult<()> {
    let columns = crate::stored_text::virtual_columns(scope, table)?;
    let of_new = crate::stored_text::with_analyze_context(scope, |context| {
        VirtualColumns::load_for_new_row(table, context)
    })?;
    visit::rewrite(condition, 0, &mut |node, _| {
        let (row, attno) = match &*node {
            Expr::FieldSelect { arg, field, .. } => (&**arg, *field),
            whole => (whole, 0),
        };
        let columns = match row {
            Expr::Param { number: 2, .. } if timing == TriggerTiming::Before && attno != 0 => &of_new,
            Expr::Param { number: ..=2, .. } => &columns,
            _ => return true,
        };
        let stored = |field, ty| match field {
            1.. => Expr::FieldSelect { name: Default::default(), arg: Box::new(row.clone()), field, ty },
            _ => Expr::Const { value: Datum::Oid(table.oid), ty },
        };
        if let Some(value) = columns.column_expr(attno, node.ty(), &stored) {
            *node = value;
        }
        false
    });
    Ok(())
}

/// Converts a table's row to a record datum, or to NULL if there is no row.
fn row_datum(table: &Relation, fields: Option<Box<[Datum]>>) -> Datum {
    let Some(fields) = fields else { return Datum::Null };
    let (type_oid, desc) = (table.class.reltype, table.desc.clone());
    Datum::Record(Arc::new(RecordValue { type_oid, desc, fields }))
}

/// The names of a WHEN condition's row parameters. The last two parameters hold the system columns of the rows `old`
/// and `new`.
pub const ROW_PARAMETER_NAMES: &[&str] = &["old", "new", "old", "new"];

fn when_condition_param_types(table: &Relation) -> Vec<Oid> {
    vec![table.class.reltype, table.class.reltype, RECORD, RECORD]
}

/// A compiled WHEN condition.
struct WhenCondition {
    evaluator: RowEvaluator,
    reads_system_columns: bool,
}

/// The system columns of OLD and NEW, as two records.
pub fn system_column_records(
    scope: &StatementScope<'_>,
    table: Oid,
    rows: [&Datum; 2],
    places: RowTids,
) -> PgResult<Vec<Datum>> {
    let columns = redoubt_analyze::SYSTEM_COLUMNS.map(|(name, _, type_oid)| Attribute::new(name, type_oid));
    let desc = TupleDesc::new(columns.to_vec());
    let system_row = |(row, place): (&Datum, _)| {
        if row.is_null() {
            return Ok(Datum::Null);
        }
        let fields = redoubt_exec::system_columns_at(scope, table, place)?.into();
        Ok(Datum::Record(Arc::new(RecordValue { type_oid: RECORD, desc: desc.clone(), fields })))
    };
    rows.into_iter().zip([places.old, places.new]).map(system_row).collect()
}

/// Analyzes a trigger's WHEN condition. Its parameters `old` and `new` are rows of the table.
///
/// # Errors
/// Returns any error from analyzing the expression.
pub fn analyze_when_condition(
    raw: &ast::Expr,
    table: &Relation,
    env: &StatementEnv<'_>,
    search_path: &[Oid],
) -> PgResult<Expr> {
    let name = |name: &&str| VariableName {
        name: (*name).into(),
        fields: RecordFields::TableRow,
        ..VariableName::default()
    };
    let system_rows = ROW_PARAMETER_NAMES[2..].iter().map(|row| VariableName::system_columns_record(row));
    let names = VariableNames {
        names: ROW_PARAMETER_NAMES[..2].iter().map(name).chain(system_rows).collect(),
        ..VariableNames::default()
    };
    let params = Params::with_types_and_names(when_condition_param_types(table), Arc::new(names));
    let context = AnalyzeContext { catalog: env.catalog, env, search_path, params };
    analyze_expression(raw, ParseExprKind::TriggerWhen, None, context)
}

/// Reads a WHEN condition from its stored form.
pub fn read_condition(env: &StatementEnv<'_>, table: &Relation, text: &str) -> PgResult<Expr> {
    analyze_when_condition(&redoubt_sql::parse_expression(text)?, table, env, &[crate::scope::PG_CATALOG])
}

/// Deparses a WHEN condition, as `pg_get_triggerdef` shows it.
pub fn deparse_condition(
    env: &StatementEnv<'_>,
    table: &Relation,
    text: &str,
    pretty: bool,
) -> PgResult<String> {
    let expr = read_condition(env, table, text)?;
    deparse_with_row_params(
        &expr,
        ROW_PARAMETER_NAMES,
        DeparseContext { catalog: env.catalog, env, search_path: env.search_path, pretty },
    )
}
