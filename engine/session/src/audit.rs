//! The session's part of `pgaudit`: the text of client statements, and the extension's two event triggers.

use crate::functions::{FunctionTable, session_functions};
use crate::session::Session;
use redoubt_commands::ddl::event_trigger::{EVENT_COMMAND_END, EVENT_SQL_DROP};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use redoubt_sql::tree::UtilityStatement;
use redoubt_statement::client::Client;
use redoubt_statement::run::BoundParams;
use redoubt_statement::transaction::Transaction;
use redoubt_version::Behavior;

/// The C symbol shared by the two event trigger functions of `pgaudit`.
pub(crate) const EVENT_TRIGGER_SYMBOL: &str = "pgaudit:log_objects";

pub(crate) const BUILTINS: FunctionTable = session_functions! {
    "pgaudit:log_objects": |_, _, _| Err(PgError::new(code::E_R_I_E_EVENT_TRIGGER_PROTOCOL_VIOLATED, "not fired by event trigger manager"));
};

impl Session {
    /// Returns the text of a client's statement as it appears in audit entries.
    #[inline]
    pub(crate) fn audited_text<'t>(&self, text: &'t str) -> &'t str {
        if self.tx().is_audited() && Behavior::RevisedAuditEntries.is_enabled() {
            text.trim().trim_end_matches(';').trim_end()
        } else {
            text
        }
    }

    /// Runs one subcommand of CREATE SCHEMA. A GRANT is audited separately, since it belongs to a different audit
    /// class.
    pub(crate) fn run_schema_element(
        &self,
        element: &UtilityStatement,
        client: &mut dyn Client,
    ) -> PgResult<()> {
        let is_grant = matches!(element, UtilityStatement::Grant(_));
        let frame =
            is_grant.then(|| self.tx().begin_utility_audit(element, "", BoundParams::default())).flatten();
        let result = self.run_utility(element, "", client).map(drop);
        self.tx().end_utility_audit(frame, &result);
        result
    }
}

/// Writes audit entries for the rows of `pg_event_trigger_ddl_commands` or `pg_event_trigger_dropped_objects`.
pub(crate) fn audit_ddl_objects(tx: Transaction<'_>, tag: &str) {
    fn text_or_empty(value: &Datum) -> &str {
        value.as_str().unwrap_or_default()
    }
    let Some((event, rows)) = &*tx.state.triggers.current_ddl_event.borrow() else { return };
    for row in rows {
        match (*event, &row[..]) {
            (EVENT_COMMAND_END, [_, _, _, tag, kind, _, identity, ..]) => {
                tx.audit_object(text_or_empty(tag), text_or_empty(kind), text_or_empty(identity))
            }
            (EVENT_SQL_DROP, [.., kind, schema, _, identity, _, _])
                if text_or_empty(kind) != "type" && !matches!(text_or_empty(schema), "" | "pg_toast") =>
            {
                tx.audit_object(tag, text_or_empty(kind), text_or_empty(identity));
            }
            _ => {}
        }
    }
}
