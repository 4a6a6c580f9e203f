//! Implements `standard_conforming_strings` and `backslash_quote`. The parser ignores both settings, so the SQL text is
//! rewritten before parsing.

use crate::settings::Parameter;
use crate::transaction::Transaction;
use redoubt_error::PgResult;
use redoubt_sql::lexer::BackslashSettings;
use std::borrow::Cow;

impl Transaction<'_> {
    /// Returns the current rules for backslashes in string constants.
    pub fn backslash_settings(self) -> BackslashSettings {
        BackslashSettings {
            escapes_in_plain_strings: !self.settings.bool(Parameter::StandardConformingStrings),
            allows_backslash_quote: match &*self.settings.text(Parameter::BackslashQuote) {
                "safe_encoding" => !self.client_encoding().embeds_ascii(),
                other => other == "on",
            },
        }
    }

    /// Rewrites SQL that a routine contains or generates, so that its string constants are standard-conforming.
    pub fn to_standard_conforming_sql(
        self,
        text: &str,
        escapes_in_plain_strings: bool,
    ) -> PgResult<Cow<'_, str>> {
        BackslashSettings { escapes_in_plain_strings, allows_backslash_quote: true }
            .rewrite_to_standard_strings(text, |warning, _| {
                if self.settings.bool(Parameter::EscapeStringWarning) {
                    self.notice(warning.in_internal_query(text));
                }
            })
    }
}
