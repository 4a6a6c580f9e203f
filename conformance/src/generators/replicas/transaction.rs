//! The transactions during which replicas are queried. They work on any table, and a pair of them leaves its rows
//! unchanged, except for the effects of its triggers and foreign keys.

use crate::rng::SeededRng;
use crate::side_by_side::{SideBySide, rows};

/// The statements that end a transaction, each with a description of the resulting state.
pub(super) type Ending = &'static [(&'static str, &'static str)];

pub(super) const ASYNCHRONOUS: &str = "after an asynchronous commit";
const PREPARE: (&str, &str) = ("PREPARE TRANSACTION 'replicas'", "beside a prepared transaction");

pub(super) const COMMITS: &[Ending] = &[
    &[("COMMIT", "after a commit")],
    &[("SET LOCAL synchronous_commit = off; COMMIT", ASYNCHRONOUS)],
    &[PREPARE, ("COMMIT PREPARED 'replicas'", "after a commit")],
];
pub(super) const ROLLBACKS: &[Ending] =
    &[&[("ROLLBACK", "after a rollback")], &[PREPARE, ("ROLLBACK PREPARED 'replicas'", "after a rollback")]];

const MAX_ROWS: usize = 8;

/// A table from which a few rows have been copied to the schema `replicas`.
pub(super) struct Table {
    name: String,
    /// A reference to the table that excludes its inheritance children, whose rows would be reinserted into the wrong
    /// table.
    own_rows: String,
    /// The columns that can be written.
    columns: Vec<String>,
    /// The condition that selects the copied rows.
    condition: String,
}

impl Table {
    pub(super) fn copy_some_rows(
        both: &mut SideBySide,
        name: &str,
        dice: &mut SeededRng,
    ) -> Result<Table, String> {
        let mut ask = |query: String| rows(&both.postgres.query(&query));
        let columns = ask(format!(
            "SELECT quote_ident(attname) FROM pg_attribute \
             WHERE attrelid = '{name}'::regclass AND attnum > 0 AND NOT attisdropped AND attgenerated = '' ORDER BY attnum"
        ));
        let is_partitioned =
            ask(format!("SELECT relkind FROM pg_class WHERE oid = '{name}'::regclass")) == ["p"];
        let (own_rows, list) =
            (format!("{}{name}", if is_partitioned { "" } else { "ONLY " }), columns.join(", "));
        let hash = format!("md5(concat(ROW({list}), {})) COLLATE \"C\"", dice.below(1000));
        let last =
            ask(format!("SELECT {hash} FROM {own_rows} ORDER BY 1 LIMIT {}", 1 + dice.below(MAX_ROWS))).pop();
        let condition = format!("{hash} <= '{}'", last.unwrap_or_default());
        both.execute(&format!(
            "CREATE TABLE replicas.{name} AS SELECT {list} FROM {own_rows} WHERE {condition}"
        ))?;
        Ok(Table { name: name.into(), own_rows, columns, condition })
    }

    /// Returns two scans of the table. DataFusion can run the first regardless of the other columns' types. The second
    /// uses an index, if there is one.
    pub(super) fn scans(&self) -> [String; 2] {
        let (name, first) = (&self.name, &self.columns[0]);
        [
            format!("SELECT {first} FROM {name}"),
            format!("SET LOCAL enable_seqscan = off; SELECT {first} FROM {name} ORDER BY 1"),
        ]
    }

    pub(super) fn removal(&self, dice: &mut SeededRng) -> String {
        let Table { own_rows, condition, columns, .. } = self;
        let (delete, column) = (format!("DELETE FROM {own_rows} WHERE {condition}; "), dice.pick(columns));
        let update = format!("UPDATE {own_rows} SET {column} = {column} WHERE {condition}; ");
        match dice.below(5) {
            0 => update + &delete,
            1 => format!("SAVEPOINT s; {delete}RELEASE s; "),
            2 => format!("{delete}SAVEPOINT s; {}ROLLBACK TO s; ", self.insertion()),
            _ => delete,
        }
    }

    pub(super) fn insertion(&self) -> String {
        let (name, list) = (&self.name, self.columns.join(", "));
        format!("INSERT INTO {name} ({list}) OVERRIDING SYSTEM VALUE TABLE replicas.{name}; ")
    }

    pub(super) fn clean_up(&self) -> String {
        format!("DROP TABLE replicas.{}; ", self.name)
    }
}
