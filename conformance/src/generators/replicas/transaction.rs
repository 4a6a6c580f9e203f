//! The transactions during which replicas are queried. They work on any table and come in pairs: one deletes rows and
//! the next reinserts them. A pair leaves the table's rows unchanged, except for the effects of triggers and foreign
//! keys.

use crate::rng::SeededRng;
use crate::side_by_side::{SessionPair, rows_as_text};

/// One way to end a transaction: a sequence of statements, each with a description of the transaction's state after it.
pub(super) type TransactionEnding = &'static [(&'static str, &'static str)];

pub(super) const ASYNC_COMMIT_STATE: &str = "after an asynchronous commit";
const PREPARE_STEP: (&str, &str) = ("PREPARE TRANSACTION 'replicas'", "beside a prepared transaction");

pub(super) const COMMIT_ENDINGS: &[TransactionEnding] = &[
    &[("COMMIT", "after a commit")],
    &[("SET LOCAL synchronous_commit = off; COMMIT", ASYNC_COMMIT_STATE)],
    &[PREPARE_STEP, ("COMMIT PREPARED 'replicas'", "after a commit")],
];
pub(super) const ROLLBACK_ENDINGS: &[TransactionEnding] = &[
    &[("ROLLBACK", "after a rollback")],
    &[PREPARE_STEP, ("ROLLBACK PREPARED 'replicas'", "after a rollback")],
];

const MAX_COPIED_ROWS: usize = 8;

/// A table from which a few rows have been copied to the schema `replicas`.
pub(super) struct Table {
    name: String,
    /// The table's name in a form that excludes its inheritance children. Otherwise the children's rows would be
    /// reinserted into the parent.
    name_without_children: String,
    /// The columns that can be written.
    columns: Vec<String>,
    /// The condition that selects the copied rows.
    copied_rows_condition: String,
}

impl Table {
    pub(super) fn copy_some_rows(
        both: &mut SessionPair,
        name: &str,
        rng: &mut SeededRng,
    ) -> Result<Table, String> {
        let mut ask = |query: String| rows_as_text(&both.postgres.query(&query));
        let columns = ask(format!(
            "SELECT quote_ident(attname) FROM pg_attribute \
             WHERE attrelid = '{name}'::regclass AND attnum > 0 AND NOT attisdropped AND attgenerated = '' ORDER BY attnum"
        ));
        let is_partitioned =
            ask(format!("SELECT relkind FROM pg_class WHERE oid = '{name}'::regclass")) == ["p"];
        let (name_without_children, list) =
            (format!("{}{name}", if is_partitioned { "" } else { "ONLY " }), columns.join(", "));
        let hash = format!("md5(concat(ROW({list}), {})) COLLATE \"C\"", rng.next_below(1000));
        let last = ask(format!(
            "SELECT {hash} FROM {name_without_children} ORDER BY 1 LIMIT {}",
            1 + rng.next_below(MAX_COPIED_ROWS)
        ))
        .pop();
        let copied_rows_condition = format!("{hash} <= '{}'", last.unwrap_or_default());
        both.execute(&format!(
            "CREATE TABLE replicas.{name} AS SELECT {list} FROM {name_without_children} WHERE {copied_rows_condition}"
        ))?;
        Ok(Table { name: name.into(), name_without_children, columns, copied_rows_condition })
    }

    /// Returns two queries that scan the table. The first reads only the first column, so DataFusion can run it
    /// regardless of the other columns' types. The second uses an index, if there is one.
    pub(super) fn scan_queries(&self) -> [String; 2] {
        let (name, first) = (&self.name, &self.columns[0]);
        [
            format!("SELECT {first} FROM {name}"),
            format!("SET LOCAL enable_seqscan = off; SELECT {first} FROM {name} ORDER BY 1"),
        ]
    }

    pub(super) fn delete_rows_sql(&self, rng: &mut SeededRng) -> String {
        let Table { name_without_children, copied_rows_condition, columns, .. } = self;
        let (delete, column) = (
            format!("DELETE FROM {name_without_children} WHERE {copied_rows_condition}; "),
            rng.pick(columns),
        );
        let update =
            format!("UPDATE {name_without_children} SET {column} = {column} WHERE {copied_rows_condition}; ");
        match rng.next_below(5) {
            0 => update + &delete,
            1 => format!("SAVEPOINT s; {delete}RELEASE s; "),
            2 => format!("{delete}SAVEPOINT s; {}ROLLBACK TO s; ", self.reinsert_rows_sql()),
            _ => delete,
        }
    }

    pub(super) fn reinsert_rows_sql(&self) -> String {
        let (name, list) = (&self.name, self.columns.join(", "));
        format!("INSERT INTO {name} ({list}) OVERRIDING SYSTEM VALUE TABLE replicas.{name}; ")
    }

    pub(super) fn drop_copy_sql(&self) -> String {
        format!("DROP TABLE replicas.{}; ", self.name)
    }
}
