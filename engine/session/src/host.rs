//! The parts of the session's state that lower-level crates borrow, and the session's implementation of those crates'
//! callback traits.

use crate::functions::{self, check_may_signal};
use crate::session::Session;
use crate::statement_statistics::ExecutionKind;
use redoubt_analyze::query::{Call, ColumnType, PastTable, PastTableRequest, Query};
use redoubt_commands::ddl::OtherSessions;
use redoubt_commands::steps::TransactionSteps;
use redoubt_commands::{past, postgres_fdw};
use redoubt_error::{PgError, PgResult};
use redoubt_exec::{ForeignChange, ForeignScanProgress, ForeignScanRequest};
use redoubt_functions::{CallContext, Datum, Oid, ScalarFn, SrfFn};
use redoubt_routines::caller::{Caller, CursorQuery, ResultColumns, RoutineHost, RowSink};
use redoubt_sql::tree::{FetchDirection, UtilityStatement};
use redoubt_statement::client::{Client, OutputColumn};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::host::{ConnectionCallbacks, FunctionCallbacks, StatementHost};
use redoubt_statement::nested_usage::StatementUsage;
use redoubt_statement::run::BoundParams;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_statement::triggers::TriggerData;
use redoubt_txn::Interrupt;
use std::any::Any;
use std::time::Duration;

impl Session {
    /// Returns the transaction context in which statements run.
    pub(crate) fn tx(&self) -> Transaction<'_> {
        let Session { info, settings, catalog, txn, transaction_block, state, .. } = self;
        Transaction {
            session_info: info,
            settings,
            catalog,
            txn,
            block: transaction_block,
            state,
            host: self,
        }
    }

    /// Returns the session that owns a transaction context. Only the dispatch of system functions calls this.
    pub(crate) fn from_tx(tx: Transaction<'_>) -> &Session {
        (tx.host as &dyn Any).downcast_ref().expect("only sessions lend transactions")
    }

    /// Returns the context in which routines run.
    pub(crate) fn routine_caller(&self) -> Caller<'_> {
        Caller { tx: self.tx(), routines: &self.routine_state, host: self }
    }

    /// Returns an interface for running a series of transactions, for a client's command or an internal one.
    pub(crate) fn transaction_steps(&mut self) -> impl TransactionSteps + '_ {
        SessionTransactionSteps { session: self }
    }
}

impl StatementHost for Session {}

impl ConnectionCallbacks for Session {
    fn notice(&self, report: PgError) {
        Session::emit_notice(self, report);
    }

    fn log(&self, report: &PgError) {
        if self.wait_for_passed_commit().is_ok() {
            Session::log(self, report, "");
        }
    }

    fn client_query_text(&self) -> String {
        Session::last_query_text(self)
    }

    fn normalized_statement(&self, text: &str) -> Option<(i64, String)> {
        redoubt_extensions::normalized_statement(text)
    }

    fn tracks_nested_statements(&self) -> bool {
        self.is_tracking_statements(|level| level == "all")
    }

    fn record_nested_statement(&self, text: &str, rows: u64, spent: &StatementUsage) {
        self.count_execution(text, rows, spent, ExecutionKind::Nested);
    }

    fn apply_timeouts(&self) {
        Session::apply_timeouts(self);
    }

    fn update_transaction_timer(&self) -> PgResult<()> {
        Session::update_transaction_timer(self)
    }

    fn wait_for_writer_commits(&self) -> PgResult<()> {
        Session::wait_for_acknowledged_commits(self)
    }

    fn remote_server_connections(&self) -> &dyn Any {
        &self.foreign_connections
    }

    fn before_subscription_change(&self, subscription: Oid, stops_worker: bool) {
        self.instance.before_subscription_change(subscription, stops_worker);
    }

    fn before_role_name_is_freed(&self, name: &str, role: Oid) -> PgResult<()> {
        self.instance.bind_access_keys(name, role)
    }

    fn has_cursors(&self) -> bool {
        !self.cursors.borrow().is_empty()
    }
}

impl FunctionCallbacks for Session {
    fn body_to_inline(
        &self,
        env: &StatementEnv<'_>,
        call: &Call,
        columns: &[ColumnType],
    ) -> PgResult<Option<Query>> {
        redoubt_routines::routine::body_to_inline(env, call, columns)
    }
    fn find_scalar_function(&self, symbol: &str) -> Option<ScalarFn> {
        functions::find_function(symbol)
    }

    fn find_set_function(&self, symbol: &str) -> Option<SrfFn> {
        functions::find_set_function(symbol)
    }

    fn run_query_text(
        &self,
        env: &StatementEnv<'_>,
        context: &CallContext<'_>,
        text: &str,
    ) -> PgResult<(Vec<Oid>, Vec<Vec<Datum>>)> {
        let (mut types, mut rows) = (Vec::new(), Vec::new());
        let note_types = |found: &[OutputColumn]| {
            types.extend(found.iter().map(|column| column.type_oid));
            true
        };
        redoubt_routines::routine::run_read_only_query(env, context, text, note_types, &mut |row| {
            rows.push(row.to_vec());
            Ok(())
        })?;
        Ok((types, rows))
    }

    fn call_event_trigger(&self, function: Oid, event: &str, tag: &str) -> PgResult<()> {
        let row = StatementScope::current(self.tx())?.catalog().proc_by_oid(function)?;
        if row.is_some_and(|row| *row.prosrc == *crate::audit::EVENT_TRIGGER_SYMBOL) {
            crate::audit::audit_ddl_objects(self.tx(), tag);
            return Ok(());
        }
        redoubt_routines::plpgsql::call_event_trigger(self.routine_caller(), function, event, tag)
    }

    fn describe_past_table(
        &self,
        scope: &StatementScope<'_>,
        moment_us: i64,
        request: &PastTableRequest,
    ) -> PgResult<PastTable> {
        past::describe_table(scope, moment_us, request)
    }

    fn read_foreign_table(
        &self,
        scope: &StatementScope<'_>,
        read: &ForeignScanRequest<'_>,
        cursor: &mut Option<redoubt_exec::RemoteCursor>,
        take: &mut dyn FnMut(&[Datum]) -> PgResult<()>,
    ) -> PgResult<ForeignScanProgress> {
        if let Some(scan) = &read.past {
            return past::fetch_rows(scope, scan, read.statement.as_ref(), cursor, take);
        }
        if scope.catalog().is_postgres_fdw_server(scope.catalog().foreign_table(read.relid)?.ftserver)? {
            return postgres_fdw::fetch_rows(scope, read, cursor, take);
        }
        if let Some(operation) = read.modifying_command {
            scope
                .catalog()
                .check_foreign_table_writable(&*scope.relation(read.relid)?, operation.error_verb())?;
        }
        redoubt_commands::copy::read_foreign_table(scope, read.relid, take)
            .map(|()| ForeignScanProgress::Done)
    }

    fn modify_foreign_table(
        &self,
        scope: &StatementScope<'_>,
        change: &ForeignChange<'_>,
    ) -> PgResult<Option<Vec<Datum>>> {
        postgres_fdw::modify_row(scope, change)
    }

    fn call_trigger(&self, occasion: TriggerData<'_>) -> PgResult<Datum> {
        redoubt_routines::plpgsql::call_trigger(self.routine_caller(), occasion)
    }
}

impl RoutineHost for Session {
    fn run_utility(
        &self,
        utility: &UtilityStatement,
        text: &str,
        bound: BoundParams<'_>,
        client: &mut dyn Client,
    ) -> PgResult<String> {
        let frame = self.tx().begin_utility_audit(utility, text, bound);
        let result = self.run_bound_utility(utility, text, bound, client);
        self.tx().end_utility_audit(frame, &result);
        result
    }

    fn describe_utility(
        &self,
        utility: &UtilityStatement,
        params: &redoubt_analyze::Params,
    ) -> PgResult<Option<ResultColumns>> {
        Session::describe_utility(self, utility, params)
    }

    fn open_cursor(
        &self,
        name: &str,
        query: CursorQuery,
        params: Vec<Datum>,
        scroll: Option<bool>,
        text: &str,
    ) -> PgResult<()> {
        Session::open_cursor(self, name, query, params, scroll, text)
    }

    fn advance_cursor(
        &self,
        name: &str,
        direction: FetchDirection,
        sink: RowSink<'_>,
    ) -> PgResult<(ResultColumns, u64)> {
        Session::advance_cursor(self, name, direction, sink)
    }

    fn hold_cursor(&self, name: &str) -> PgResult<()> {
        Session::hold_cursor(self, name)
    }

    fn close_cursor(&self, name: &str) -> PgResult<()> {
        Session::close_cursor(self, Some(name))
    }
}

impl OtherSessions for Session {
    fn wait_for_disconnect(&self, database: Oid, patience: Duration) -> PgResult<usize> {
        let mut check = || self.info.backend.check_for_interrupts();
        self.instance.wait_for_other_sessions(database, self.process_id(), patience, &mut check)
    }

    fn terminate(&self, database: Oid) -> PgResult<()> {
        let scope = StatementScope::current(self.tx())?;
        let mut others = self.instance.activities();
        others.retain(|(pid, activity)| activity.database == database && *pid != self.process_id());
        // Background workers need no privilege check, because they are terminated even without FORCE.
        for (_, activity) in others.iter().filter(|(_, activity)| !activity.is_background) {
            check_may_signal(&scope.env(), activity.user, Interrupt::Terminate)?;
        }
        for (pid, _) in others {
            self.instance.interrupt(pid, Interrupt::Terminate, None);
        }
        Ok(())
    }
}

struct SessionTransactionSteps<'a> {
    session: &'a mut Session,
}

impl TransactionSteps for SessionTransactionSteps<'_> {
    fn tx(&self) -> Transaction<'_> {
        self.session.tx()
    }

    fn commit(&mut self) -> PgResult<()> {
        self.session.commit().map(drop)
    }

    fn abort(&mut self) {
        self.session.abort();
    }
}
