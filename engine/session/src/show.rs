//! SHOW.

use crate::session::Session;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, types};
use redoubt_statement::client::{Client, Format, OutputColumn};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;

impl Session {
    /// Checks that SHOW will succeed. This check is separate because SHOW's row description is sent before its rows are
    /// produced, and must not be sent if SHOW will fail.
    pub(crate) fn check_show_will_succeed(&self, name: Option<&str>) -> PgResult<()> {
        let Some(name) = name else { return Ok(()) };
        self.settings.show(name)?;
        self.tx().ensure_transaction()?;
        StatementScope::with_latest_snapshot(self.tx())?.check_may_read_parameter(name)
    }

    /// Executes SHOW name, or SHOW ALL. The row description has already been sent to the client.
    pub(crate) fn show(&self, name: Option<&str>, client: &mut dyn Client) -> PgResult<()> {
        self.check_show_will_succeed(name)?;
        self.tx().ensure_transaction()?;
        let scope = StatementScope::with_latest_snapshot(self.tx())?;
        let env = scope.env();
        if let Some(name) = name {
            let value = self.settings.show(name)?;
            return client.data_row(&result_columns(Some(name)), &[Datum::text(value)], &env);
        }
        let columns = result_columns(None);
        let listed = self.settings.borrow().listed_parameters();
        for parameter in listed {
            if scope.may_read_parameter(parameter)? {
                let definition = parameter.definition();
                let value = self.settings.borrow().show_parameter(parameter);
                let row =
                    [Datum::text(definition.name), Datum::text(value), Datum::text(definition.description)];
                client.data_row(&columns, &row, &env)?;
            }
        }
        Ok(())
    }
}

/// Returns SHOW's result columns: one named after the parameter, or the three of SHOW ALL.
pub(crate) fn result_columns(name: Option<&str>) -> Vec<OutputColumn> {
    let Some(name) = name else { return ["name", "setting", "description"].map(text_column).to_vec() };
    vec![text_column(Parameter::by_name(name).map_or(name, |parameter| parameter.definition().name))]
}

pub(crate) fn text_column(name: &str) -> OutputColumn {
    OutputColumn {
        name: name.into(),
        table_oid: 0,
        attribute_number: 0,
        type_oid: types::TEXT,
        type_length: -1,
        typmod: -1,
        format: Format::Text,
    }
}
