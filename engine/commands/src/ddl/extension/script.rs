//! Runs an extension's installation or update script.

use redoubt_analyze::{Params, without_position};
use redoubt_catalog::ddl::{Ddl, ExtensionScript, PG_CATALOG};
use redoubt_catalog::names::quote_identifier;
use redoubt_catalog::rows::{PgExtension, PgNamespace};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{Statement, StatementKind, UtilityStatement};
use redoubt_statement::in_use::StatementCallerKind;
use redoubt_statement::running::ALL_ROWS;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::Transaction;
use redoubt_version::Behavior;

/// A callback that runs a utility statement. It also receives the text that the statement was parsed from.
pub type RunUtilityFn<'a> = &'a dyn Fn(&UtilityStatement, &str) -> PgResult<()>;

/// Characters not allowed in substituted names, because no quoting of them is correct both inside and outside string
/// literals.
const UNQUOTABLE_CHARS: &str = "\"$'\\";

/// A script with its placeholders filled in.
pub(super) struct Script {
    file_name: String,
    text: String,
    extension: Oid,
    search_path: String,
}

impl Script {
    pub(super) fn new(
        scope: &StatementScope<'_>,
        (file_name, mut text): (String, String),
        extension: &PgExtension,
        required: &[PgExtension],
    ) -> PgResult<Script> {
        let schema_of = |row: &PgExtension| scope.catalog().row_by_oid::<PgNamespace>(row.extnamespace);
        let schema = schema_of(extension)?.nspname;
        text = substitute_placeholder(&text, "@extowner@", &scope.session_info().current_user(), "owner")?;
        if !extension.extrelocatable {
            text = substitute_placeholder(
                &text,
                "@extschema@",
                &schema,
                &format!("\"{}\" schema", extension.extname),
            )?;
        }
        for other in required.iter().filter(|_| Behavior::RequiredExtensionSchemas.is_enabled()) {
            let (name, schema) = (&other.extname, schema_of(other)?.nspname);
            text = substitute_placeholder(
                &text,
                &format!("@extschema:{name}@"),
                &schema,
                &format!("\"{name}\" schema"),
            )?;
        }
        let mut path = vec![quote_identifier(&schema)];
        // Leave `pg_catalog` out, so that it is implicitly searched first.
        for other in required.iter().filter(|other| other.extnamespace != PG_CATALOG) {
            path.push(quote_identifier(&schema_of(other)?.nspname));
        }
        Ok(Script { file_name, text, extension: extension.oid, search_path: path.join(", ") + ", pg_temp" })
    }

    pub(super) fn run(&self, tx: Transaction<'_>, run_utility: RunUtilityFn<'_>) -> PgResult<()> {
        let quietest =
            if &*tx.settings.text(Parameter::ClientMinMessages) == "error" { "error" } else { "warning" };
        let settings = [
            ("search_path", &*self.search_path),
            ("client_min_messages", quietest),
            ("check_function_bodies", "off"),
            ("standard_conforming_strings", "on"),
        ];
        let statements = redoubt_sql::parse(&self.text).map_err(|error| self.add_script_context(error, 0))?;
        let run_one = |statement: &Statement| {
            *tx.catalog.extension_script().lock() = Some(ExtensionScript::new(self.extension));
            let result = self.run_statement(tx, statement, run_utility);
            *tx.catalog.extension_script().lock() = None;
            result.map_err(|error| self.add_script_context(error, statement.text_range.start))
        };
        tx.settings.with_temporary_values(&settings, || {
            redoubt_routines::routine::with_stack_check(tx, || statements.iter().try_for_each(run_one))
        })
    }

    fn run_statement(
        &self,
        tx: Transaction<'_>,
        statement: &Statement,
        run_utility: RunUtilityFn<'_>,
    ) -> PgResult<()> {
        tx.session_info.backend.check_for_interrupts()?;
        if let StatementKind::Utility(utility) = &statement.kind {
            let refuse = |what| {
                Err(PgError::new(
                    code::FEATURE_NOT_SUPPORTED,
                    format!("{what} not allowed within an extension script"),
                ))
            };
            match &**utility {
                UtilityStatement::Transaction(_) => refuse("transaction control statements are"),
                UtilityStatement::Copy(copy) if copy.filename.is_none() => {
                    refuse("COPY to or from the client is")
                }
                other => run_utility(other, &self.text),
            }?;
        } else if let Some(dml) = statement.kind.as_dml() {
            let plan = tx.plan(&dml, &Params::with_fixed_types(Vec::new()))?.plan;
            StatementScope::current(tx)?.run_plan_with_callback(
                &plan,
                &[],
                StatementCallerKind::Client,
                ALL_ROWS,
                &mut |_| Ok(()),
            )?;
        }
        tx.txn().advance_command()?;
        let scope = StatementScope::current(tx)?;
        Ddl::new(scope.store(), &scope.search_path).record_new_extension_members()
    }

    /// Replaces an error's position with a script line number, because the client does not have the script's text.
    fn add_script_context(&self, error: PgError, statement_at: usize) -> PgError {
        let before = self.text.bytes().take(error.fields().position.unwrap_or(statement_at));
        let line = 1 + before.filter(|byte| *byte == b'\n').count();
        let error = if error.fields().position.is_some() { without_position(error) } else { error };
        error.context(format!("extension script file \"{}\", near line {line}", self.file_name))
    }
}

fn substitute_placeholder(text: &str, placeholder: &str, name: &str, what: &str) -> PgResult<String> {
    if text.contains(placeholder) && name.contains(|letter: char| UNQUOTABLE_CHARS.contains(letter)) {
        let message =
            format!("invalid character in extension {what}: must not contain any of \"{UNQUOTABLE_CHARS}\"");
        return Err(PgError::new(code::INVALID_TEXT_REPRESENTATION, message));
    }
    Ok(text.replace(placeholder, &quote_identifier(name)))
}
