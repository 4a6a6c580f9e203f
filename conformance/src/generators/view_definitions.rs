//! Creates a view from a generated query and runs the view's deparsed definition, as restoring a dump would.

use super::Servers;
use crate::raw_client::{Message, RawClient};
use crate::side_by_side::{
    Comparison, RowExtractor, SESSION_SETTINGS_SQL, compare_named_responses, first_error,
};

/// The SQLSTATE that CREATE VIEW raises for a column of a pseudo-type, such as `record`.
const INVALID_TABLE_DEFINITION: &str = "42P16";

/// A Redoubt session that checks view definitions. It is separate from the generator's session, so that the generator's
/// session keeps its cached plans.
pub(super) struct ViewChecker {
    client: RawClient,
    /// Whether the definition is pretty-printed. This alternates between checks.
    is_pretty_printed: bool,
    /// Whether the view definition checks are disabled, because the temporary views that they create would prevent
    /// every switchover.
    is_disabled: bool,
}

impl ViewChecker {
    pub(super) fn new(servers: &Servers) -> ViewChecker {
        let mut client = RawClient::open_session(servers.redoubt_port);
        client.query(SESSION_SETTINGS_SQL);
        ViewChecker { client, is_pretty_printed: false, is_disabled: servers.has_switchovers }
    }

    /// Checks that the view's definition returns PostgreSQL's rows, `expected`, with the column types of the view.
    ///
    /// `text` is a query, optionally preceded by SET commands. Any other text counts as `Same`.
    pub(super) fn check(
        &mut self,
        text: &str,
        expected: &[Message],
        rows: RowExtractor,
    ) -> Result<Comparison, String> {
        let Some((settings, query)) = split_settings_and_query(text).filter(|_| !self.is_disabled) else {
            return Ok(Comparison::Same);
        };
        self.is_pretty_printed = !self.is_pretty_printed;
        let answers = self.run_definition(settings, query, expected, rows);
        self.run_query("ROLLBACK")?;
        answers
    }

    fn run_definition(
        &mut self,
        settings: &str,
        query: &str,
        expected: &[Message],
        rows: RowExtractor,
    ) -> Result<Comparison, String> {
        let names = Vec::from_iter((1..=column_types(expected).len()).map(|number| format!("c{number}")));
        let names = if names.is_empty() { String::new() } else { format!("({})", names.join(", ")) };
        // The settings may force DataFusion, which cannot print a definition.
        let shown = self.run_query(&format!(
            "BEGIN; {settings} SET LOCAL redoubt.executor = row; CREATE TEMP VIEW generated_view {names} AS {query}; \
             SELECT pg_get_viewdef('generated_view', {})",
            self.is_pretty_printed
        ))?;
        match first_error(&shown) {
            Some(error) if error.starts_with(INVALID_TABLE_DEFINITION) => return Ok(Comparison::Same),
            Some(error) => return Ok(Comparison::Different(format!("as a view: {error}"))),
            None => {}
        }
        let definition = crate::side_by_side::rows_as_text(&shown).concat();
        let view = self.run_query("SELECT * FROM generated_view LIMIT 0")?;
        let found = self.run_query(&definition)?;
        let what =
            match compare_named_responses(["PostgreSQL", "the view's definition"], expected, &found, rows) {
                Comparison::Same if column_types(&view) != column_types(&found) => {
                    "the view's definition has other column types than the view".into()
                }
                Comparison::Different(what) | Comparison::Unsupported(what) => what,
                answers => return Ok(answers),
            };
        Ok(Comparison::Different(format!("{what}\n  definition: {definition}")))
    }

    /// Runs SQL in the checker's own session.
    pub(super) fn run_query(&mut self, text: &str) -> Result<Vec<Message>, String> {
        let answer = self.client.query(text);
        match answer.last() {
            Some(last) if last.kind == b'Z' => Ok(answer),
            _ => Err(format!("Redoubt closed the connection on: {text}")),
        }
    }
}

/// Splits a text into its leading SET commands and the single query after them. Returns `None` if it contains anything
/// else.
fn split_settings_and_query(text: &str) -> Option<(&str, &str)> {
    let mut query = text.trim_start();
    while query.starts_with("SET ") {
        query = query.split_once(';')?.1.trim_start();
    }
    let is_query = ["SELECT", "WITH", "VALUES", "TABLE", "("].iter().any(|start| query.starts_with(start))
        && ![";", "INSERT ", "UPDATE ", "DELETE "].iter().any(|word| query.contains(word));
    is_query.then(|| (&text[..text.len() - query.len()], query))
}

/// Returns the type, length and type modifier of each result column, as bytes of the RowDescription.
fn column_types(answer: &[Message]) -> Vec<&[u8]> {
    const FIELD_DESCRIPTION_BYTES: usize = 18;
    let Some(description) = answer.iter().find(|message| message.kind == b'T') else { return Vec::new() };
    let (mut rest, mut types) = (&description.body[2..], Vec::new());
    while let Some(name_end) = rest.iter().position(|byte| *byte == 0) {
        let (field, after) = rest[name_end + 1..].split_at(FIELD_DESCRIPTION_BYTES);
        types.push(&field[6..16]);
        rest = after;
    }
    types
}
