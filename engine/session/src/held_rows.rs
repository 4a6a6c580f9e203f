//! Handles Execute with a row limit for a utility statement. The statement runs to completion immediately, and its
//! portal buffers the rows.

use crate::session::Session;
use redoubt_error::PgResult;
use redoubt_exec::TupleStore;
use redoubt_statement::captured_output::CapturedOutput;
use redoubt_statement::client::{Client, OutputColumn};
use redoubt_statement::scope::StatementScope;

pub(crate) struct BufferedResultRows {
    columns: Vec<OutputColumn>,
    pub(crate) rows: TupleStore,
    /// The number of rows already sent.
    pub(crate) sent_row_count: usize,
    command_tag: String,
}

impl BufferedResultRows {
    pub(crate) fn new(mut captured: CapturedOutput, tag: String) -> Self {
        Self { rows: captured.take_rows(), columns: captured.columns, sent_row_count: 0, command_tag: tag }
    }

    /// Sends up to `limit` rows. The row count in the command tag covers only the rows sent by this call.
    pub(crate) fn send(
        &mut self,
        session: &mut Session,
        limit: u64,
        client: &mut dyn Client,
    ) -> PgResult<()> {
        session.transaction_block.check_not_failed()?;
        session.transaction_block.begin_pipeline();
        session.tx().ensure_transaction()?;
        let scope = StatementScope::with_latest_snapshot(session.tx())?;
        let (env, count) = (scope.env(), limit.min((self.rows.len() - self.sent_row_count) as u64));
        for _ in 0..count {
            session.check_for_interrupts()?;
            client.data_row(&self.columns, self.rows.row(self.sent_row_count)?, &env)?;
            self.sent_row_count += 1;
        }
        match self.command_tag.rsplit_once(' ') {
            _ if count == limit => client.portal_suspended(),
            Some((words, _)) => session.complete_command(&format!("{words} {count}"), client),
            None => session.complete_command(&self.command_tag, client),
        }
        Ok(())
    }
}
