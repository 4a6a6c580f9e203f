//! Fires triggers before, during and after a statement's changes to a table (PostgreSQL's
//! src/backend/commands/trigger.c). The executor decides when they fire, and the session runs their functions.

mod after;

use crate::context::{ExecContext, SessionInterface};
use crate::exec::Exec;
use crate::transition_table::TransitionTable;
use redoubt_access::{FetchBuf, Tid};
use redoubt_analyze::query::{CommandType, MergeCommand};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, Datum, Oid, RecordValue, TupleDesc};
use redoubt_plan::metadata::{PgTrigger, TableWriteInfo, TriggerEvent, TriggerTiming};
use redoubt_plan::modify::{ConflictUpdate, ModifyTable};
use redoubt_version::Behavior;
use std::borrow::Cow;
use std::cell::RefCell;
use std::sync::Arc;

/// The data for one firing of a trigger, like PostgreSQL's `TriggerData`.
pub struct TriggerFiring<'a> {
    /// The trigger that fires.
    pub trigger: &'a Arc<PgTrigger>,
    /// The event that it fires for.
    pub event: TriggerEvent,
    /// For a BEFORE UPDATE row trigger, the columns that the statement assigns.
    pub assigned_columns: &'a [i16],
    /// The old row, with one value per attribute.
    pub old: Option<&'a [Datum]>,
    /// The new row, before or after it is stored.
    pub new: Option<&'a [Datum]>,
    /// The rows that the statement has changed, for triggers with transition tables.
    pub transition_tables: Option<&'a TransitionTables>,
    /// The TIDs of the old and new rows.
    pub old_and_new_tids: RowTids,
    /// For a BEFORE INSERT row trigger, the statement's earlier rows that have not been stored yet.
    pub pending_rows: Option<PendingRows<'a>>,
}

/// Stores the rows that an INSERT has batched. A trigger function must call this before it runs a query or user code,
/// starts a subtransaction, changes the role or a setting, or sends a message. It must not catch an error from it.
pub type PendingRows<'a> = &'a dyn Fn() -> PgResult<()>;

/// The executor's side of [`PendingRows`].
pub(crate) type StoreRowsFn<'f, 'a> = &'f mut dyn FnMut(&mut Exec<'a>) -> PgResult<()>;

/// The TIDs of a changed row's versions. [`Tid::INVALID`] means that the version is not stored.
#[derive(Clone, Copy)]
pub struct RowTids {
    /// The TID of the old version.
    pub old: Tid,
    /// The TID of the new version.
    pub new: Tid,
}

impl RowTids {
    pub(crate) const NONE: RowTids = RowTids { old: Tid::INVALID, new: Tid::INVALID };
}

/// Returns the system columns of a row version. A version that is not stored gets zeros, and PostgreSQL's invalid
/// `ctid`.
///
/// # Errors
/// Fails if the row's page cannot be read.
pub fn system_columns_at(relations: &dyn SessionInterface, relid: Oid, tid: Tid) -> PgResult<[Datum; 6]> {
    let mut row = FetchBuf::default();
    let is_stored =
        tid != Tid::INVALID && relations.open(relid)?.heap.fetch_ignoring_visibility(tid, &mut row)?;
    Ok(redoubt_analyze::SYSTEM_COLUMNS.map(|(name, attno, _)| match name {
        _ if is_stored => crate::table::system_column(attno, relid, tid, row.tuple().into()),
        "ctid" => Datum::Tid(redoubt_functions::TidValue { block: u32::MAX, slot: 0 }),
        _ => Datum::Oid(0),
    }))
}

impl<'a> TriggerFiring<'a> {
    /// Creates a firing without rows, as for a statement trigger.
    pub fn new(trigger: &'a Arc<PgTrigger>, event: TriggerEvent) -> Self {
        TriggerFiring {
            trigger,
            event,
            assigned_columns: &[],
            old: None,
            new: None,
            transition_tables: None,
            old_and_new_tids: RowTids::NONE,
            pending_rows: None,
        }
    }

    /// Runs an AFTER trigger for a change made by `user`.
    fn fire_after_trigger(&self, relations: &dyn SessionInterface, user: Oid) -> PgResult<()> {
        let user = Behavior::TriggersKeepRole.select_if_enabled(user, relations.current_user());
        relations.run_as_user(user, &mut || relations.fire_trigger(self, None).map(drop))
    }

    /// Whether the trigger is enabled and its WHEN condition is true.
    ///
    /// # Errors
    /// Returns any error from evaluating the condition.
    pub fn should_fire(&self, relations: &dyn SessionInterface) -> PgResult<bool> {
        Ok(relations.is_trigger_enabled(self.trigger) && relations.trigger_condition_passes(self)?)
    }
}

/// The old and new transition tables of a statement for one table.
#[derive(Debug, Default)]
pub struct TransitionTables {
    /// The deleted rows, and the old versions of updated rows.
    pub old: TransitionTable,
    /// The inserted rows, and the new versions of updated rows.
    pub new: TransitionTable,
}

impl TransitionTables {
    fn append(&mut self, ctx: &ExecContext<'_>, other: &mut TransitionTables) -> PgResult<()> {
        self.old.append(ctx, &mut other.old)?;
        self.new.append(ctx, &mut other.new)
    }
}

/// The state that a statement keeps for one table, for the triggers that fire at its end.
pub(crate) struct TableTriggerState {
    write_info: Arc<TableWriteInfo>,
    /// Whether the statement names this table, so that statement triggers fire as well as row triggers.
    is_named_in_statement: bool,
    /// The events that the statement performs on the table. An INSERT with ON CONFLICT DO UPDATE has two.
    statement_events: Vec<StatementEventState>,
    /// The end position of the event queue when this part of the statement (its main query, a WITH query or a foreign
    /// key action) ended. Its AFTER STATEMENT triggers fire when processing reaches that position.
    event_queue_end_position: u64,
    /// Whether the table's AFTER STATEMENT triggers have fired. The entry is kept afterwards, so that a later foreign
    /// key action does not fire the BEFORE STATEMENT triggers again.
    has_fired_after_statement: bool,
    /// The user who makes the changes.
    user: Oid,
}

/// The trigger state for one kind of event (such as INSERT or UPDATE) that a statement performs on a table.
struct StatementEventState {
    event: TriggerEvent,
    /// The columns that the statement assigns.
    assigned_columns: Arc<[i16]>,
    transition_tables: TransitionTables,
    /// For each AFTER STATEMENT trigger, whether it is to fire. The decision is made whenever a part of the statement
    /// finishes performing this event. A part is the main query, a WITH query or a foreign key action.
    should_fire_by_trigger: Vec<(Oid, bool)>,
    /// Whether a row trigger has already seen the transition tables. If so, further changes are treated as belonging to
    /// a new statement.
    are_transition_tables_closed: bool,
}

/// Returns the ON CONFLICT DO UPDATE clause and the table that it belongs to. Each partition has its own copy, with the
/// same assignments.
fn on_conflict_update_and_table(node: &ModifyTable) -> Option<(&ConflictUpdate, &ModifyTable)> {
    let leaf = node.routing.as_ref().and_then(|routing| routing.leaves.first());
    let place = leaf.map_or(node, |leaf| &leaf.node);
    Some((place.on_conflict.as_ref()?.update.as_ref()?, place))
}

/// Returns the columns that a node assigns.
fn assigned_columns(node: &ModifyTable, event: TriggerEvent) -> Arc<[i16]> {
    if event != TriggerEvent::Update {
        return Arc::from([]);
    }
    let own = node.assigned_columns.iter().map(|(attno, _)| *attno);
    let of_conflict = on_conflict_update_and_table(node).into_iter().flat_map(|(update, place)| {
        let name = |attno: i16| &place.write_info.desc.attrs[attno as usize - 1].name;
        let attno = move |attno| node.write_info.desc.position(name(attno)).map(|at| at as i16 + 1);
        update.assigned_columns.iter().filter_map(move |(column, _)| attno(*column))
    });
    let mut all: Vec<i16> = own.chain(of_conflict).collect();
    // A generated column is updated whenever its inputs are, and a trigger may change those too.
    let has_trigger = node.write_info.triggers.iter().any(|trigger| trigger.is_before_row(event));
    for (attno, expr) in &node.write_info.generated_columns {
        if has_trigger
            || redoubt_analyze::expr_references(expr).columns.iter().any(|column| all.contains(column))
        {
            all.push(*attno);
        }
    }
    all.into()
}

/// Whether a trigger matches an event, timing and level (row or statement). An UPDATE OF trigger must also name one of
/// the assigned columns.
fn trigger_matches(
    trigger: &PgTrigger,
    event: TriggerEvent,
    timing: TriggerTiming,
    is_row: bool,
    assigned: &[i16],
) -> bool {
    trigger.fires_on(event)
        && trigger.timing() == timing
        && trigger.is_row_level() == is_row
        && (event != TriggerEvent::Update
            || trigger.tgattr.is_empty()
            || trigger.tgattr.iter().any(|attno| assigned.contains(attno)))
}

/// Returns the kinds of change that a node may make to rows.
fn possible_trigger_events(node: &ModifyTable) -> Vec<TriggerEvent> {
    let does = |operation, command| {
        node.operation == operation || node.merge_clauses.iter().any(|when| when.command == command)
    };
    // The node for a partition or child table does not have the clauses of its MERGE.
    let updates = does(CommandType::Update, MergeCommand::Update)
        || !node.assigned_columns.is_empty()
        || on_conflict_update_and_table(node).is_some();
    let events = [
        does(CommandType::Insert, MergeCommand::Insert).then_some(TriggerEvent::Insert),
        updates.then_some(TriggerEvent::Update),
        does(CommandType::Delete, MergeCommand::Delete).then_some(TriggerEvent::Delete),
    ];
    events.into_iter().flatten().collect()
}

/// Converts a row to the column layout of another table in the same inheritance tree.
pub(crate) fn convert_row_layout(row: &[Datum], from: &TupleDesc, to: &TupleDesc) -> Vec<Datum> {
    let place = |(at, column): (usize, &Attribute)| {
        // Most tables in a tree have the same layout.
        let is_same = from.attrs.get(at).is_some_and(|own| own.name == column.name && !own.dropped);
        if is_same { Some(at) } else { from.position(&column.name) }
    };
    let value = |column: (usize, &Attribute)| match column.1.dropped {
        true => Datum::Null,
        false => place(column).map_or(Datum::Null, |at| row[at].clone()),
    };
    to.attrs.iter().enumerate().map(value).collect()
}

type OldAndNewRows<'f> = (Option<Cow<'f, [Datum]>>, Option<Cow<'f, [Datum]>>);

impl<'a> Exec<'a> {
    /// Returns the columns that the statement assigns in a table with triggers, or `None` unless the event is an
    /// update.
    #[inline]
    fn assigned_columns_for_triggers(&self, node: &ModifyTable, event: TriggerEvent) -> Option<&Arc<[i16]>> {
        if event != TriggerEvent::Update {
            return None;
        }
        let tables = self
            .trigger_tables
            .iter()
            .rev()
            .filter(|touched| Arc::ptr_eq(&touched.write_info, &node.write_info));
        let done = tables.flat_map(|touched| &touched.statement_events).find(|done| done.event == event);
        done.map(|done| &done.assigned_columns)
    }

    /// Whether a BEFORE ROW trigger fires for an event, in which case an existing row must be locked first.
    pub(crate) fn has_before_row_trigger(&self, node: &ModifyTable, event: TriggerEvent) -> bool {
        let triggers = &node.write_info.triggers;
        if triggers.is_empty() {
            return false;
        }
        let assigned = self.assigned_columns_for_triggers(node, event).map_or(&[][..], |columns| columns);
        triggers.iter().any(|trigger| trigger_matches(trigger, event, TriggerTiming::Before, true, assigned))
    }

    /// Returns the old and new rows of an event, where they exist, with all values detoasted.
    pub(crate) fn event_rows(&self, node: &ModifyTable, event: TriggerEvent) -> PgResult<OldAndNewRows<'_>> {
        self.partly_detoasted_event_rows(node, event, &|_| true)
    }

    /// Like `event_rows`, but detoasts only the attributes that `is_wanted` selects.
    pub(crate) fn partly_detoasted_event_rows(
        &self,
        node: &ModifyTable,
        event: TriggerEvent,
        is_wanted: &dyn Fn(i16) -> bool,
    ) -> PgResult<OldAndNewRows<'_>> {
        let row = |slots| self.partly_detoasted_row(node, slots, is_wanted);
        let old = node.old_row.filter(|_| event != TriggerEvent::Insert);
        Ok((
            old.map(row).transpose()?,
            (event != TriggerEvent::Delete).then(|| row(node.new_row)).transpose()?,
        ))
    }

    /// Fires the BEFORE STATEMENT triggers of the table that the statement names. An INSERT that may update fires them
    /// for both events. WITH queries and foreign key actions are parts of one statement, and only the first part with a
    /// given event on a table fires them.
    pub(crate) fn fire_before_statement(&mut self, node: &ModifyTable) -> PgResult<()> {
        if node.write_info.triggers.is_empty() {
            return Ok(());
        }
        let touched = TableTriggerState::new(node, true, self.ctx.storage.session_interface.current_user());
        for StatementEventState { event, assigned_columns, .. } in &touched.statement_events {
            let mut earlier = self
                .trigger_tables
                .iter()
                .filter(|part| part.is_named_in_statement && part.write_info.relid == node.write_info.relid);
            if earlier.any(|part| {
                part.statement_events
                    .iter()
                    .any(|done| done.event == *event && !done.are_transition_tables_closed)
            }) {
                continue;
            }
            for trigger in &node.write_info.triggers {
                if trigger_matches(trigger, *event, TriggerTiming::Before, false, assigned_columns) {
                    let firing = TriggerFiring::new(trigger, *event);
                    if firing.should_fire(self.ctx.storage.session_interface)? {
                        self.ctx.storage.session_interface.fire_trigger(&firing, None)?;
                    }
                }
            }
        }
        self.trigger_tables.push(touched);
        Ok(())
    }

    /// Registers a partition or child table before its first row is changed.
    pub(crate) fn register_trigger_table(&mut self, node: &ModifyTable) {
        if !node.write_info.triggers.is_empty() {
            self.trigger_tables.push(TableTriggerState::new(
                node,
                false,
                self.ctx.storage.session_interface.current_user(),
            ));
        }
    }

    /// Fires the BEFORE ROW triggers, and replaces the new row with their result. Returns false if the change must be
    /// skipped.
    #[inline]
    pub(crate) fn fire_before_row(
        &mut self,
        node: &'a ModifyTable,
        event: TriggerEvent,
        old_tid: Tid,
    ) -> PgResult<bool> {
        if !self.has_before_row_trigger(node, event) {
            return Ok(true);
        }
        self.run_before_row_triggers(node, event, old_tid, None)
    }

    /// Like `fire_before_row`, where such triggers are known to exist. `store_rows` stores the statement's pending
    /// rows, if it has any.
    pub(crate) fn run_before_row_triggers(
        &mut self,
        node: &'a ModifyTable,
        event: TriggerEvent,
        old_tid: Tid,
        mut store_rows: Option<StoreRowsFn<'_, 'a>>,
    ) -> PgResult<bool> {
        let (relations, columns) =
            (self.ctx.storage.session_interface, self.assigned_columns_for_triggers(node, event).cloned());
        let assigned_columns = columns.as_deref().unwrap_or_default();
        let (old, new) = self.event_rows(node, event)?;
        let (old, mut new) = (old.map(Cow::into_owned), new.map(Cow::into_owned));
        if let Some(new) = &mut new {
            // Generated columns are computed later, from the row that the triggers return.
            for (attno, _) in &node.write_info.generated_columns {
                new[*attno as usize - 1] = Datum::Null;
            }
        }
        let mut has_fired = false;
        for trigger in &node.write_info.triggers {
            if !trigger_matches(trigger, event, TriggerTiming::Before, true, assigned_columns)
                || node.on_conflict.is_some() && node.write_info.relation.replaces_built_in_rows_by(trigger)
            {
                continue;
            }
            let tids = RowTids { old: old_tid, ..RowTids::NONE };
            let firing = TriggerFiring {
                old: old.as_deref(),
                assigned_columns,
                old_and_new_tids: tids,
                ..TriggerFiring::new(trigger, event)
            };
            if !(TriggerFiring { new: new.as_deref(), ..firing }).should_fire(relations)? {
                continue;
            }
            let returned = match &mut store_rows {
                None => relations.fire_trigger(&firing, new.take())?,
                Some(store_rows) => {
                    let state = RefCell::new((store_rows, &mut *self));
                    let store = || {
                        let (store_rows, x) = &mut *state.borrow_mut();
                        store_rows(x)
                    };
                    relations
                        .fire_trigger(&TriggerFiring { pending_rows: Some(&store), ..firing }, new.take())?
                }
            };
            let Some(mut row) = returned else { return Ok(false) };
            if event == TriggerEvent::Delete {
                continue;
            }
            for (value, column) in row.iter_mut().zip(node.write_info.desc.attrs.iter()) {
                if column.is_virtual() || column.generated != 0 && event == TriggerEvent::Update {
                    *value = Datum::Null;
                }
            }
            if event == TriggerEvent::Insert && trigger.tgparentid != 0 {
                self.set_row(node.new_row, &row);
                self.check_still_in_partition(node, trigger)?;
            }
            (new, has_fired) = (Some(row), true);
        }
        if has_fired && let Some(row) = &mut new {
            self.frame[node.new_row.column_slot(0).index()..][..row.len()].swap_with_slice(row);
        }
        Ok(true)
    }

    /// Fails if a trigger has moved the row out of its partition. A partitioned table's triggers fire in the partition
    /// that the row was routed to.
    fn check_still_in_partition(&mut self, node: &'a ModifyTable, trigger: &PgTrigger) -> PgResult<()> {
        if self.belongs_to_partition(node)? {
            return Ok(());
        }
        let table = self.ctx.storage.session_interface.open(node.relid)?;
        let message = "moving row to another partition during a BEFORE FOR EACH ROW trigger is not supported";
        Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).detail(format!(
            "Before executing trigger \"{}\", the row was to be in partition \"{}.{}\".",
            trigger.tgname, table.schema, table.name
        )))
    }

    /// Evaluates the conditions of a table's AFTER STATEMENT triggers. Called when a part of the statement (its main
    /// query, a WITH query or a foreign key action) has changed its last row.
    pub(crate) fn evaluate_after_statement_conditions(&mut self, node: &ModifyTable) -> PgResult<()> {
        let is_it = |part: &TableTriggerState| {
            part.is_named_in_statement
                && part.event_queue_end_position == u64::MAX
                && Arc::ptr_eq(&part.write_info, &node.write_info)
        };
        if let Some(at) = self.trigger_tables.iter().rposition(is_it) {
            let mut part = TableTriggerState {
                event_queue_end_position: self.after_statement_events.end_position(),
                ..self.trigger_tables.remove(at)
            };
            for StatementEventState {
                event,
                assigned_columns,
                should_fire_by_trigger: trigger_decisions,
                ..
            } in &mut part.statement_events
            {
                let triggers = node.write_info.triggers.iter();
                for trigger in triggers.filter(|trigger| {
                    trigger_matches(trigger, *event, TriggerTiming::After, false, assigned_columns)
                }) {
                    trigger_decisions.push((
                        trigger.oid,
                        TriggerFiring::new(trigger, *event)
                            .should_fire(self.ctx.storage.session_interface)?,
                    ));
                }
            }
            let behind = self
                .trigger_tables
                .iter()
                .rposition(|other| other.event_queue_end_position != u64::MAX)
                .map_or(0, |at| at + 1);
            self.trigger_tables.insert(behind, part);
        }
        Ok(())
    }

    /// Whether a user trigger must fire after the change of the current row.
    pub(crate) fn should_queue_after_row(
        &self,
        node: &ModifyTable,
        trigger: &Arc<PgTrigger>,
        event: TriggerEvent,
        tids: RowTids,
    ) -> PgResult<bool> {
        let assigned = self.assigned_columns_for_triggers(node, event).map_or(&[][..], |columns| columns);
        if !trigger_matches(trigger, event, TriggerTiming::After, true, assigned) {
            return Ok(false);
        }
        let (old, new) = self.event_rows(node, event)?;
        let (old, new) = (old.as_deref(), new.as_deref());
        self.ctx.storage.session_interface.trigger_condition_passes(&TriggerFiring {
            old,
            new,
            old_and_new_tids: tids,
            ..TriggerFiring::new(trigger, event)
        })
    }

    /// Adds a changed row to the transition tables, if a trigger on the table named in the statement uses them.
    pub(crate) fn capture_transition_row(&mut self, node: &ModifyTable, event: TriggerEvent) -> PgResult<()> {
        let named = node.root_write_info.as_ref().unwrap_or(&node.write_info);
        let is_it = |touched: &TableTriggerState| {
            touched.is_named_in_statement && Arc::ptr_eq(&touched.write_info, named)
        };
        let Some(table) = self.trigger_tables.iter().rposition(is_it) else { return Ok(()) };
        let done = &self.trigger_tables[table].statement_events;
        // A row moved between partitions is a delete and an insert there, but an update for the statement.
        let at = done.iter().position(|done| done.event == event).unwrap_or(0);
        let (mut wants_old, mut wants_new) = (false, false);
        for trigger in named.triggers.iter().filter(|trigger| trigger.fires_on(done[at].event)) {
            wants_old |= trigger.tgoldtable.is_some();
            wants_new |= trigger.tgnewtable.is_some();
        }
        if !wants_old && !wants_new {
            return Ok(());
        }
        let shown = |row: Cow<'_, [Datum]>| {
            let (type_oid, desc) = (named.relation.class.reltype, named.relation.desc.clone());
            let fields = convert_row_layout(&row, &node.write_info.desc, &named.desc).into();
            Datum::Record(Arc::new(RecordValue { type_oid, desc, fields }))
        };
        let (old, new) = self.event_rows(node, event)?;
        let (old, new) = (old.filter(|_| wants_old).map(shown), new.filter(|_| wants_new).map(shown));
        let (changed, work) = (
            &mut self.trigger_tables[table].statement_events[at].transition_tables,
            &self.ctx.storage.work_limits,
        );
        old.map_or(Ok(()), |row| changed.old.push(work, row))?;
        new.map_or(Ok(()), |row| changed.new.push(work, row))
    }
}

impl TableTriggerState {
    fn new(node: &ModifyTable, is_named_in_statement: bool, user: Oid) -> TableTriggerState {
        let done = |event| StatementEventState {
            event,
            assigned_columns: assigned_columns(node, event),
            transition_tables: TransitionTables::default(),
            should_fire_by_trigger: Vec::new(),
            are_transition_tables_closed: false,
        };
        TableTriggerState {
            write_info: node.write_info.clone(),
            is_named_in_statement,
            event_queue_end_position: u64::MAX,
            has_fired_after_statement: false,
            user,
            statement_events: possible_trigger_events(node).into_iter().map(done).collect(),
        }
    }
}
