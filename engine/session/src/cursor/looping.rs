//! The cursor of a FOR loop outlives the transactions that the loop's body ends.

use crate::session::Session;
use redoubt_error::PgResult;

impl Session {
    /// Reads what is left of a cursor, which is one WITH HOLD from then on.
    pub(crate) fn hold_cursor(&self, name: &str) -> PgResult<()> {
        // It is taken out while it runs: its query may use other cursors.
        let Some(mut cursor) = self.cursors.borrow_mut().remove(name) else { return Ok(()) };
        if cursor.snapshot.is_some() {
            cursor.keep_all(self)?;
        }
        cursor.hold = true;
        self.cursors.borrow_mut().insert(name.to_string(), cursor);
        Ok(())
    }
}
