//! `pgaudit`: session and object audit logging (`docs/security.md`).
//!
//! Each running statement has a frame on a stack. The whole stack gets a statement ID when it first logs something, and
//! each frame gets a substatement ID. Unless the library is preloaded, every entry point only tests one flag and
//! returns.

mod class;
mod relations;

pub(crate) use class::is_valid_class_list;

use crate::run::BoundParams;
use crate::scope::{PG_CATALOG, StatementScope};
use crate::settings::Parameter;
use crate::transaction::Transaction;
use class::AuditClass;
use redoubt_analyze::query::CommandType;
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{Datum, Oid, io, types};
use redoubt_plan::Plan;
use redoubt_sql::tree::{CopySource, UtilityStatement};
use std::borrow::Cow;
use std::cell::RefMut;
use std::sync::Arc;

/// A session's audit state: the stack of running statements, and the ID counters.
#[derive(Default)]
pub(crate) struct AuditState {
    stack: Vec<AuditFrame>,
    frame_counter: u64,
    statement_id: u64,
    /// The number of substatement IDs assigned to the statements on the current audit stack.
    substatement_count: u64,
}

impl AuditState {
    /// Returns the last audit statement ID, so that numbering continues when the session moves to another instance. The
    /// rest of the audit state does not outlive a statement.
    pub(crate) fn export_for_session_move(&self) -> u64 {
        let AuditState { statement_id, stack: _, frame_counter: _, substatement_count: _ } = self;
        *statement_id
    }

    pub(crate) fn restore_after_session_move(&mut self, statement_id: u64) {
        self.statement_id = statement_id;
    }
}

/// Identifies a running statement on the audit stack.
#[derive(Clone, Copy, PartialEq)]
#[must_use]
pub struct AuditFrameId(u64);

struct AuditFrame {
    id: AuditFrameId,
    text: Arc<str>,
    parameters: Cow<'static, str>,
    substatement_id: Option<u64>,
    /// The audit class of the statement, if it is a utility statement.
    class: Option<AuditClass>,
    /// Whether the statement is a COPY of a table, whose audit entries are produced from its plan.
    is_copy_of_table: bool,
    /// The entries to log when the statement ends.
    pending_entries: Vec<AuditEntry>,
    /// The functions whose calls have been logged.
    logged_functions: Vec<Oid>,
}

#[derive(Clone)]
struct AuditEntry {
    /// Whether this entry comes from pgAudit's object audit logging. Such entries are selected by `pgaudit.role`,
    /// regardless of their statement class.
    is_object_audit: bool,
    class: AuditClass,
    command: String,
    object_type: String,
    object_name: String,
}

impl AuditEntry {
    fn new(class: AuditClass, command: &str) -> AuditEntry {
        AuditEntry {
            is_object_audit: false,
            class,
            command: command.into(),
            object_type: String::new(),
            object_name: String::new(),
        }
    }
}

/// The audit guard of a running plan. If it is dropped before it is finished, pending entries are logged with a row
/// count of 0.
#[derive(Default)]
#[must_use]
pub struct AuditedPlan<'s>(Option<Box<(Transaction<'s>, AuditFrameId)>>);

impl AuditedPlan<'_> {
    /// Logs the pending audit entries, with the number of rows that the plan returned or changed.
    #[inline]
    pub fn finish(&mut self, rows: u64) {
        if let Some(running) = self.0.take() {
            running.0.pop_frame(running.1, Some(rows));
        }
    }

    /// Like [`AuditedPlan::finish`], but takes the row count from the command tag.
    #[inline]
    pub fn finish_with_tag(&mut self, tag: &str) {
        if self.0.is_some() {
            self.finish(tag.rsplit(' ').next().and_then(|rows| rows.parse().ok()).unwrap_or(0));
        }
    }
}

impl Drop for AuditedPlan<'_> {
    #[inline]
    fn drop(&mut self) {
        self.finish(0);
    }
}

impl<'s> Transaction<'s> {
    /// Whether `pgaudit` is preloaded.
    #[inline]
    pub fn is_audited(self) -> bool {
        self.state.libraries.audit.is_some()
    }

    /// Starts auditing a plan that is about to run. If `text` is `None`, the plan is part of the running statement.
    #[inline]
    pub fn audit_plan(
        self,
        plan: &Plan,
        text: Option<&str>,
        bound: BoundParams<'_>,
    ) -> PgResult<AuditedPlan<'s>> {
        if self.is_audited() {
            self.push_audit_frame_for_plan(plan, text, bound)
        } else {
            Ok(AuditedPlan(None))
        }
    }

    /// Audits a plan that a foreign key action is about to run. Foreign key checks are not audited, since most of them
    /// need no plan.
    #[inline]
    pub(crate) fn audit_foreign_key_action(self, plan: &Plan, text: &str, types: &[Oid]) -> PgResult<()> {
        if self.is_audited() && plan.command != CommandType::Select {
            self.push_audit_frame_for_plan(plan, Some(text), BoundParams::from_numbered(types, &[]))?
                .finish(0);
        }
        Ok(())
    }

    /// Starts auditing a utility statement. The caller must then call [`Transaction::end_utility_audit`].
    #[inline]
    pub fn begin_utility_audit(
        self,
        utility: &UtilityStatement,
        text: &str,
        bound: BoundParams<'_>,
    ) -> Option<AuditFrameId> {
        (self.is_audited() && self.block.status_byte() != b'E')
            .then(|| self.push_utility_frame(utility, text, bound))
    }

    /// Ends the auditing of a utility statement. Logs the statement if it succeeded, unless an entry was already logged
    /// for each object that it affected.
    #[inline]
    pub fn end_utility_audit<T>(self, frame: Option<AuditFrameId>, result: &PgResult<T>) {
        if let Some(id) = frame {
            self.pop_frame(id, result.is_ok().then_some(0));
        }
    }

    /// Logs an object that the running utility statement created, altered or dropped.
    pub fn audit_object(self, command: &str, object_type: &str, object_name: &str) {
        let Some(state) = &self.state.libraries.audit else { return };
        let running = state.borrow_mut().stack.last_mut().and_then(|frame| {
            let class = frame.class?;
            frame.pending_entries.clear();
            Some((frame.id, class))
        });
        if let Some((id, class)) = running {
            let (object_type, object_name) = (object_type.to_uppercase(), object_name.into());
            self.write_entry(
                id,
                &AuditEntry { object_type, object_name, ..AuditEntry::new(class, command) },
                0,
            );
        }
    }

    /// Audits a function call. Each function is logged once per calling statement.
    #[inline]
    pub fn audit_call(self, function: &PgProc) -> PgResult<()> {
        if self.is_audited() { self.log_call(function) } else { Ok(()) }
    }

    #[cold]
    fn push_audit_frame_for_plan(
        self,
        plan: &Plan,
        text: Option<&str>,
        bound: BoundParams<'_>,
    ) -> PgResult<AuditedPlan<'s>> {
        let may_log = self.logs_class(AuditClass::Read)
            || self.logs_class(AuditClass::Write)
            || !self.settings.text(Parameter::PgauditRole).is_empty();
        let entries = if may_log {
            relations::plan_audit_entries(&StatementScope::with_latest_snapshot(self)?, plan)?
        } else {
            Vec::new()
        };
        let mut frame = self.new_audit_frame(text, bound);
        let id = frame.id;
        frame.pending_entries = entries;
        if text.is_none() && self.audit_state().stack.last().is_some_and(|outer| outer.is_copy_of_table) {
            let whole = frame.pending_entries.iter_mut().filter(|entry| entry.object_name.is_empty());
            whole.for_each(|entry| entry.command = "COPY".into());
        }
        self.audit_state().stack.push(frame);
        if !self.settings.bool(Parameter::PgauditLogRows) {
            self.write_pending_entries(id, 0);
        }
        Ok(AuditedPlan(Some(Box::new((self, id)))))
    }

    #[cold]
    fn push_utility_frame(
        self,
        utility: &UtilityStatement,
        text: &str,
        bound: BoundParams<'_>,
    ) -> AuditFrameId {
        let (class, tag) = (AuditClass::for_utility(utility), utility.command_tag());
        let text = redact_password(&tag, text);
        let mut frame = self.new_audit_frame(Some(&*text).filter(|text| !text.is_empty()), bound);
        let id = frame.id;
        frame.class = Some(class);
        if let UtilityStatement::Copy(copy) = utility {
            frame.is_copy_of_table = matches!(copy.source, CopySource::Relation { .. });
        }
        if !frame.is_copy_of_table {
            frame.pending_entries.push(AuditEntry::new(class, &tag));
        }
        self.audit_state().stack.push(frame);
        if class == AuditClass::Function {
            self.write_pending_entries(id, 0);
        }
        id
    }

    #[cold]
    fn log_call(self, function: &PgProc) -> PgResult<()> {
        let is_trigger = matches!(function.prorettype, types::TRIGGER | types::EVENT_TRIGGER);
        if is_trigger || function.pronamespace == PG_CATALOG || !self.logs_class(AuditClass::Function) {
            return Ok(());
        }
        match self.audit_state().stack.last_mut() {
            Some(caller) if caller.logged_functions.contains(&function.oid) => return Ok(()),
            Some(caller) => caller.logged_functions.push(function.oid),
            None => {}
        }
        let object_name = StatementScope::with_latest_snapshot(self)?
            .catalog()
            .quote_in_schema(Some(function.pronamespace), &function.proname)?;
        let mut frame = self.new_audit_frame(None, BoundParams::default());
        let id = frame.id;
        frame.pending_entries.push(AuditEntry {
            object_type: "FUNCTION".into(),
            object_name,
            ..AuditEntry::new(AuditClass::Function, "EXECUTE")
        });
        self.audit_state().stack.push(frame);
        self.pop_frame(id, Some(0));
        Ok(())
    }

    fn audit_state(self) -> RefMut<'s, AuditState> {
        self.state.libraries.audit.as_ref().expect("the entry points have checked").borrow_mut()
    }

    fn logs_class(self, class: AuditClass) -> bool {
        class.is_included_in(&self.settings.text(Parameter::PgauditLog)) == Some(true)
    }

    fn new_audit_frame(self, text: Option<&str>, bound: BoundParams<'_>) -> AuditFrame {
        let parameters = match bound.values {
            [] if bound.types.is_empty() => "<none>".into(),
            [] => NOT_LOGGED_PLACEHOLDER.into(),
            _ if !self.settings.bool(Parameter::PgauditLogParameter) => NOT_LOGGED_PLACEHOLDER.into(),
            // A parameter that cannot be formatted must not make the statement fail.
            _ => self.format_parameter_list(bound).map_or(NOT_LOGGED_PLACEHOLDER.into(), Cow::from),
        };
        let mut state = self.audit_state();
        let text = text.map(Arc::from).or_else(|| Some(state.stack.last()?.text.clone()));
        state.frame_counter += 1;
        AuditFrame {
            id: AuditFrameId(state.frame_counter),
            text: text.unwrap_or_else(|| self.host.client_query_text().into()),
            parameters,
            substatement_id: None,
            class: None,
            is_copy_of_table: false,
            pending_entries: Vec::new(),
            logged_functions: Vec::new(),
        }
    }

    fn format_parameter_list(self, bound: BoundParams<'_>) -> PgResult<String> {
        self.ensure_transaction()?;
        let (scope, max_bytes) = (
            StatementScope::with_latest_snapshot(self)?,
            self.settings.int(Parameter::PgauditLogParameterMaxSize) as usize,
        );
        let mut fields = Vec::new();
        for (value, type_oid) in bound.values.iter().zip(bound.types) {
            let text = if matches!(value, Datum::Null | Datum::Table(_)) {
                String::new()
            } else {
                io::output_string(value, *type_oid, &scope.env())?
            };
            let is_long = max_bytes > 0 && text.len() > max_bytes;
            fields
                .push(quote_csv_field(if is_long { "<long param suppressed>" } else { &text }).into_owned());
        }
        Ok(fields.join(","))
    }

    /// Removes a statement's frame from the audit stack and logs its pending audit entries with the row count `rows`.
    /// If `rows` is `None`, the entries are discarded instead.
    #[cold]
    fn pop_frame(self, id: AuditFrameId, rows: Option<u64>) {
        rows.into_iter().for_each(|rows| self.write_pending_entries(id, rows));
        let mut state = self.audit_state();
        if let Some(at) = state.stack.iter().rposition(|frame| frame.id == id) {
            state.stack.remove(at);
        }
        if state.stack.is_empty() {
            state.substatement_count = 0;
        }
    }

    fn write_pending_entries(self, id: AuditFrameId, rows: u64) {
        let pending = self
            .audit_state()
            .stack
            .iter_mut()
            .rfind(|frame| frame.id == id)
            .map(|frame| std::mem::take(&mut frame.pending_entries));
        pending.iter().flatten().for_each(|entry| self.write_entry(id, entry, rows));
    }

    fn write_entry(self, id: AuditFrameId, entry: &AuditEntry, rows: u64) {
        if !entry.is_object_audit && !self.logs_class(entry.class) {
            return;
        }
        let is_on = |parameter| self.settings.bool(parameter);
        let AuditState { stack, statement_id, substatement_count, .. } = &mut *self.audit_state();
        let Some(frame) = stack.iter_mut().rfind(|frame| frame.id == id) else { return };
        let [text, parameters] = match frame.substatement_id {
            _ if !is_on(Parameter::PgauditLogStatement) => [NOT_LOGGED_PLACEHOLDER; 2],
            Some(_) if is_on(Parameter::PgauditLogStatementOnce) => ["<previously logged>"; 2],
            _ if is_on(Parameter::PgauditLogParameter) => [&*frame.text, &*frame.parameters],
            _ => [&*frame.text, NOT_LOGGED_PLACEHOLDER],
        };
        *statement_id += u64::from(*substatement_count == 0);
        *substatement_count += u64::from(frame.substatement_id.is_none());
        let substatement_id = frame.substatement_id.get_or_insert(*substatement_count);
        let fields =
            [entry.class.name(), &entry.command, &entry.object_type, &entry.object_name, text, parameters]
                .map(quote_csv_field)
                .join(",");
        let kind = if entry.is_object_audit { "OBJECT" } else { "SESSION" };
        let rows = if is_on(Parameter::PgauditLogRows) { format!(",{rows}") } else { String::new() };
        let message = format!("AUDIT: {kind},{statement_id},{substatement_id},{fields}{rows}");
        let report = PgError::report(Severity::Log, code::SUCCESSFUL_COMPLETION, message).hide_statement();
        if is_on(Parameter::PgauditLogClient) {
            self.host.notice(report.with_severity(self.log_level(Parameter::PgauditLogLevel)));
        } else {
            self.host.log(&report);
        }
    }
}

const NOT_LOGGED_PLACEHOLDER: &str = "<not logged>";

/// Redacts a statement that can set a password or other secret, by cutting off its text after the keyword that
/// introduces the secret.
fn redact_password<'t>(tag: &str, text: &'t str) -> Cow<'t, str> {
    const PASSWORD_KEYWORD: &str = "password";
    let object = tag.strip_prefix("CREATE ").or(tag.strip_prefix("ALTER "));
    let words: &[&str] = match object {
        Some("ROLE" | "SERVER") => &[PASSWORD_KEYWORD],
        Some("SUBSCRIPTION") => &["connection"],
        Some("USER MAPPING") => &[PASSWORD_KEYWORD, "secret_access_key", "session_token"],
        _ => return text.into(),
    };
    let lower = text.to_ascii_lowercase();
    let end = words.iter().filter_map(|word| Some(lower.find(word)? + word.len())).min();
    end.map_or(text.into(), |end| format!("{} <REDACTED>", &text[..end]).into())
}

fn quote_csv_field(field: &str) -> Cow<'_, str> {
    if field.contains([',', '"', '\n', '\r']) {
        format!("\"{}\"", field.replace('"', "\"\"")).into()
    } else {
        field.into()
    }
}
