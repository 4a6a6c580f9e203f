//! The registry of a session's running statements, and of the relations that they use. Locks protect those relations
//! from other sessions' DDL, but not from the session's own.

use crate::settings::Parameter;
use crate::transaction::Transaction;
use parking_lot::Mutex;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Oid;
use redoubt_plan::range::RangeKind;
use redoubt_plan::{NodeId, NodeKind, Plan, PlanNode, children};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The kind of caller that started a statement. This determines which DDL is rejected on tables that the statement only
/// reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatementCallerKind {
    /// The client, a portal or a cursor started the statement. While it runs, all DDL on the tables that it reads is
    /// rejected, but not on partitions that were pruned.
    Client,
    /// A routine or a utility command started the statement. DDL is rejected on the tables that its plan scans, but
    /// not on partitions that were pruned.
    Nested,
}

/// The registry of a session's running statements. Each statement holds its own handle to the registry, so that the
/// statement can be kept between protocol messages.
pub(crate) type StatementRegistry = Arc<Mutex<RunningStatements>>;

#[derive(Default)]
pub(crate) struct RunningStatements {
    /// The running statements, sorted by number.
    entries: Vec<StatementEntry>,
    started_count: u64,
    /// A statement is abandoned if it is dropped without being finished or aborted. This is the outermost
    /// subtransaction level at which a statement that wrote nothing was abandoned.
    abandoned_query_nesting_level: Option<usize>,
    /// The lowest subtransaction nesting level at which a statement that may have written was abandoned. A statement is
    /// abandoned if it is dropped without being finished or aborted.
    abandoned_write_nesting_level: Option<usize>,
    /// Whether a partition was added, shrinking the range of a default partition, while any statement of this
    /// transaction was running.
    has_narrowed_default_partition: bool,
    /// The tables whose rows a command is passing to expressions, each with the command's call depth.
    tables_under_command: Vec<(Oid, u32)>,
}

struct StatementEntry {
    sequence_number: u64,
    plan: Arc<Plan>,
    owner: StatementCallerKind,
    /// The subtransaction nesting level of the statement.
    subtransaction_level: usize,
    changes_rows: bool,
    /// The table that CREATE TABLE AS fills with the statement's rows.
    target_table: Option<Oid>,
    /// The default partitions whose range shrank because a partition was added while the statement was running.
    narrowed_default_partitions: Vec<Oid>,
    /// The Append nodes that have pruned by values that no row changes, each with the children that it has kept.
    unpruned_children: BTreeMap<usize, BTreeSet<usize>>,
}

impl StatementEntry {
    fn plans(&self) -> impl Iterator<Item = &Plan> {
        plan_and_rule_plans(&self.plan)
    }

    fn reads_table(&self, table: Oid) -> bool {
        self.plans().flat_map(range_table_relations).any(|named| named == table)
    }

    /// Returns the nodes that the statement may still run. A partition's scan is left out only once it has been pruned.
    fn unpruned_nodes(&self) -> impl Iterator<Item = &PlanNode> {
        let mut pruned = Vec::new();
        for (node, kept) in &self.unpruned_children {
            let all = children(&self.plan.nodes[*node].kind).into_iter().enumerate();
            pruned.extend(all.filter(|(at, _)| !kept.contains(at)).map(|(_, child)| child));
        }
        let own = self.plan.nodes.iter().zip(self.plan.subtree_node_mask(pruned));
        let of_rules = self.plan.rule_plans().iter().flat_map(|plan| &plan.nodes);
        own.filter_map(|(node, is_pruned)| (!is_pruned).then_some(node)).chain(of_rules)
    }

    /// Whether the plan scans a table only in parts that have been pruned.
    fn has_pruned_table(&self, table: Oid) -> bool {
        let uses = |node: &PlanNode| relations_of_node(node).contains(&table);
        self.plan.nodes.iter().any(uses) && !self.unpruned_nodes().any(uses)
    }

    fn writes_table(&self, table: Oid) -> bool {
        self.target_table == Some(table)
            || self.plans().flat_map(written_tables).any(|written| written == table)
    }
}

impl RunningStatements {
    #[inline]
    fn index_of_statement(&self, number: u64) -> Option<usize> {
        match self.entries.last() {
            Some(last) if last.sequence_number == number => Some(self.entries.len() - 1),
            _ => self.entries.binary_search_by_key(&number, |entry| entry.sequence_number).ok(),
        }
    }

    #[inline]
    fn remove(&mut self, number: u64) -> Option<StatementEntry> {
        let at = self.index_of_statement(number)?;
        Some(self.entries.remove(at))
    }
}

/// A running statement's handle to its entry in the session's registry of running statements.
pub(crate) struct StatementRegistration {
    state: RegistrationState,
    /// The statement's sequence number. Later statements have higher numbers.
    pub(crate) sequence_number: u64,
    pub(crate) may_have_written: bool,
}

enum RegistrationState {
    /// The statement has an entry in the session's registry of running statements, unless a rollback has removed it.
    Running(StatementRegistry),
    Complete,
    Aborted,
}

impl StatementRegistration {
    #[inline]
    pub(crate) fn is_aborted(&self) -> bool {
        match &self.state {
            RegistrationState::Running(register) => {
                register.lock().index_of_statement(self.sequence_number).is_none()
            }
            RegistrationState::Complete => false,
            RegistrationState::Aborted => true,
        }
    }

    /// Releases the statement's relations once all its work is done. Returns false if the statement had been aborted.
    #[inline]
    pub(crate) fn mark_complete(&mut self) -> bool {
        if let RegistrationState::Running(register) = &self.state {
            let was_running = register.lock().remove(self.sequence_number).is_some();
            self.state = if was_running { RegistrationState::Complete } else { RegistrationState::Aborted };
        }
        matches!(self.state, RegistrationState::Complete)
    }

    pub(crate) fn abort(&mut self) {
        self.mark_complete();
        self.state = RegistrationState::Aborted;
    }

    pub(crate) fn set_target_table(&self, table: Oid) {
        self.update_entry(|entry| entry.target_table = Some(table));
    }

    pub(crate) fn set_subtransaction_level(&self, level: usize) {
        self.update_entry(|entry| entry.subtransaction_level = level);
    }

    fn update_entry(&self, change: impl FnOnce(&mut StatementEntry)) {
        let RegistrationState::Running(register) = &self.state else { return };
        let mut statements = register.lock();
        if let Some(at) = statements.index_of_statement(self.sequence_number) {
            change(&mut statements.entries[at]);
        }
    }

    /// Records that the statement's handle was dropped before the statement had finished. Only a rollback clears this
    /// record.
    #[cold]
    fn record_abandoned(&self, register: &StatementRegistry) {
        let statements = &mut *register.lock();
        let Some(entry) = statements.remove(self.sequence_number) else { return };
        let mark = if self.may_have_written {
            &mut statements.abandoned_write_nesting_level
        } else {
            &mut statements.abandoned_query_nesting_level
        };
        *mark = Some(mark.map_or(entry.subtransaction_level, |level| level.min(entry.subtransaction_level)));
    }
}

impl Drop for StatementRegistration {
    #[inline]
    fn drop(&mut self) {
        if let RegistrationState::Running(register) = &self.state {
            self.record_abandoned(register);
        }
    }
}

impl Transaction<'_> {
    #[inline]
    pub(crate) fn register_statement(
        self,
        plan: &Arc<Plan>,
        owner: StatementCallerKind,
        changes_rows: bool,
    ) -> StatementRegistration {
        let (register, plan, subtransaction_level) =
            (self.state.running_statements.clone(), plan.clone(), self.subtransaction_depth());
        let mut statements = register.lock();
        statements.started_count += 1;
        let sequence_number = statements.started_count;
        statements.entries.push(StatementEntry {
            sequence_number,
            plan,
            owner,
            subtransaction_level,
            changes_rows,
            target_table: None,
            narrowed_default_partitions: Vec::new(),
            unpruned_children: BTreeMap::new(),
        });
        drop(statements);
        StatementRegistration {
            state: RegistrationState::Running(register),
            sequence_number,
            may_have_written: false,
        }
    }

    /// Aborts the statements of the subtransactions at `level` and deeper, which are being rolled back. Level 0 is the
    /// whole transaction.
    pub fn abort_statements(self, level: usize) {
        let mut statements = self.state.running_statements.lock();
        statements.entries.retain(|entry| entry.subtransaction_level < level);
        statements.abandoned_query_nesting_level.take_if(|dropped| *dropped >= level);
        statements.abandoned_write_nesting_level.take_if(|dropped| *dropped >= level);
    }

    /// Transfers the statements of the committing subtransaction at `level` to its parent.
    pub fn move_statements_to_parent(self, level: usize) {
        let RunningStatements {
            entries: running,
            abandoned_query_nesting_level: abandoned_query_level,
            abandoned_write_nesting_level: abandoned_write_level,
            ..
        } = &mut *self.state.running_statements.lock();
        let levels = running
            .iter_mut()
            .map(|entry| &mut entry.subtransaction_level)
            .chain(abandoned_query_level)
            .chain(abandoned_write_level);
        levels.for_each(|own| *own = (*own).min(level - 1));
    }

    /// Marks as aborted the statements that a failing routine left unfinished, if they wrote nothing. Normally the
    /// rollback after the error does this. But the planner ignores some errors during constant folding, and then there
    /// is no rollback.
    pub fn abort_abandoned_queries(self) {
        self.state.running_statements.lock().abandoned_query_nesting_level = None;
    }

    /// Checks, before a commit, that every statement has been finished or aborted.
    ///
    /// # Errors
    /// `XX000` if an unfinished statement has started to change rows, because its changes may be incomplete or
    /// unchecked. Other unfinished statements are harmless, and are reported only with `redoubt.verify_plans`.
    #[inline]
    pub fn check_statements_ended(self) -> PgResult<()> {
        let mut statements = self.state.running_statements.lock();
        statements.has_narrowed_default_partition = false;
        let has_change = statements.abandoned_write_nesting_level.is_some()
            || statements.entries.iter().any(|entry| entry.changes_rows);
        let has_query =
            statements.abandoned_query_nesting_level.take().is_some() || !statements.entries.is_empty();
        if has_change || has_query && self.settings.bool(Parameter::VerifyPlans) {
            return Err(PgError::internal(
                "a statement of this transaction was neither finished nor aborted",
            ));
        }
        Ok(())
    }

    /// Whether all DDL on a table must be rejected, because the table is being written, or is being read by a statement
    /// that the client started.
    pub fn is_table_in_use(self, table: Oid) -> bool {
        let is_read = |entry: &StatementEntry| {
            entry.owner == StatementCallerKind::Client
                && entry.reads_table(table)
                && !entry.has_pruned_table(table)
        };
        self.is_writing_table(table) || self.state.running_statements.lock().entries.iter().any(is_read)
    }

    /// Whether any running statement reads a table.
    pub fn is_reading_table(self, table: Oid) -> bool {
        self.state.running_statements.lock().entries.iter().any(|entry| entry.reads_table(table))
    }

    /// Whether a table is being written by a running statement, or by a command that called the current function.
    pub fn is_writing_table(self, table: Oid) -> bool {
        self.tables_of_calling_commands().contains(&table)
            || self.state.running_statements.lock().entries.iter().any(|entry| entry.writes_table(table))
    }

    /// Returns the tables that are in use by the commands that have called the current function.
    fn tables_of_calling_commands(self) -> BTreeSet<Oid> {
        let depth = self.state.modes.call_depth.get();
        let maintained = self.state.modes.tables_in_maintenance.borrow();
        let statements = self.state.running_statements.lock();
        let all = maintained.iter().chain(&statements.tables_under_command);
        all.filter(|(_, outer)| *outer < depth).map(|(table, _)| *table).collect()
    }

    /// Calls `scan`, which passes a table's rows to expressions. The functions in those cannot run DDL on the table.
    pub fn with_table_in_use<T>(self, table: Oid, scan: impl FnOnce() -> T) -> T {
        self.state
            .running_statements
            .lock()
            .tables_under_command
            .push((table, self.state.modes.call_depth.get()));
        let result = scan();
        self.state.running_statements.lock().tables_under_command.pop();
        result
    }

    /// Records which children an Append of a running plan has kept, after pruning by values that no row changes.
    pub(crate) fn record_unpruned_children(self, plan: &Plan, node: NodeId, kept: &[usize]) {
        let mut statements = self.state.running_statements.lock();
        if let Some(entry) = statements.entries.iter_mut().rfind(|entry| std::ptr::eq(&*entry.plan, plan)) {
            entry.unpruned_children.entry(node.index()).or_default().extend(kept);
        }
    }

    /// Returns the tables and indexes that running statements scan, and the tables that they change.
    pub fn relations_in_use(self) -> BTreeSet<Oid> {
        let mut used = self.tables_of_calling_commands();
        let statements = self.state.running_statements.lock();
        used.extend(statements.entries.iter().filter_map(|entry| entry.target_table));
        let nodes = statements.entries.iter().flat_map(StatementEntry::unpruned_nodes);
        used.extend(nodes.flat_map(relations_of_node));
        used
    }

    /// Whether a statement that runs this plan would survive a rollback of the current subtransaction.
    pub fn may_outlive_subtransaction(self, plan: &Plan) -> bool {
        let depth = self.subtransaction_depth();
        let statements = self.state.running_statements.lock();
        let outer = statements.entries.iter().filter(|entry| entry.subtransaction_level < depth);
        outer.flat_map(StatementEntry::plans).any(|running| std::ptr::eq(running, plan))
    }

    /// Records, in each running statement, that a new partition has shrunk the range of values of these default
    /// partitions.
    pub fn record_shrunk_default_partitions(self, partitions: &[Oid]) {
        let mut statements = self.state.running_statements.lock();
        statements.has_narrowed_default_partition = true;
        for entry in statements.entries.iter_mut().filter(|entry| entry.changes_rows) {
            entry.narrowed_default_partitions.extend_from_slice(partitions);
        }
    }

    /// Whether a running statement's plan is out of date for this default partition, because a partition added since
    /// then has taken over some of its values.
    pub(crate) fn has_default_partition_shrunk(self, partition: Oid) -> bool {
        let statements = self.state.running_statements.lock();
        statements.has_narrowed_default_partition
            && statements.entries.iter().any(|entry| entry.narrowed_default_partitions.contains(&partition))
    }
}

/// Returns the tables and indexes that a node scans or changes.
fn relations_of_node(node: &PlanNode) -> Vec<Oid> {
    match &node.kind {
        NodeKind::SeqScan(node) => vec![node.scan.relid],
        NodeKind::ForeignScan(node) => node.relids.to_vec(),
        NodeKind::TidScan(node) => vec![node.scan.relid],
        NodeKind::IndexScan(node) => vec![node.scan.relid, node.index.oid],
        NodeKind::BitmapIndexScan(node) => vec![node.relid, node.index.oid],
        NodeKind::ModifyTable(node) => vec![node.relid],
        _ => Vec::new(),
    }
}

/// Returns a statement's plan and the additional plans produced by rewrite rules.
pub(crate) fn plan_and_rule_plans(plan: &Plan) -> impl Iterator<Item = &Plan> {
    plan.rule_plans().iter().map(|other| &**other).chain([plan])
}

/// The relations in a plan's range table.
pub(crate) fn range_table_relations(plan: &Plan) -> impl Iterator<Item = Oid> {
    plan.ranges.iter().filter_map(|range| match range.kind {
        RangeKind::Relation { relid, .. } => Some(relid),
        _ => None,
    })
}

/// The tables whose rows a plan may change.
pub(crate) fn written_tables(plan: &Plan) -> impl Iterator<Item = Oid> {
    let changes = plan.nodes.iter().filter_map(|node| match &node.kind {
        NodeKind::ModifyTable(modify) => Some(modify),
        _ => None,
    });
    changes.flat_map(|modify| modify.with_member_tables().map(|table| table.relid))
}
