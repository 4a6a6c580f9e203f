//! Generates a random schema: three tables with the same columns, each with a foreign key to the previous one.

use crate::rng::SeededRng;

pub(super) const TABLE_NAMES: [&str; 3] = ["customer", "invoice", "entry"];
/// The number of rows in each table. Their IDs start at 1.
pub(super) const ROWS_PER_TABLE: i32 = 10;

/// A test column, which the application statements update and the DDL commands create indexes on.
pub(super) struct Column {
    pub name: &'static str,
    /// An expression for a new value of the column.
    pub new_value_sql: &'static str,
    /// A condition that the column's indexes can serve.
    pub indexable_condition: &'static str,
    /// Index definitions for the column: the text after `CREATE INDEX ON table`.
    pub index_definitions: &'static [&'static str],
}

pub(super) const COLUMNS: &[Column] = &[
    Column {
        name: "amount",
        new_value_sql: "amount + 7",
        indexable_condition: "amount > 20",
        index_definitions: &[
            "(amount)",
            "(amount DESC, id)",
            "(amount) WHERE amount > 20",
            "USING brin (amount)",
        ],
    },
    Column {
        name: "code",
        new_value_sql: "code + 1000",
        indexable_condition: "code IN (<row>, <id>, 1000 + <id>)",
        index_definitions: &["(code)", "(code) INCLUDE (id)", "USING hash (code)", "((code + 1))"],
    },
    Column {
        name: "note",
        new_value_sql: "note || 'x'",
        indexable_condition: "note >= 'n3'",
        index_definitions: &["(note)", "(note)", "(lower(note))", "USING spgist (note)"],
    },
    Column {
        name: "state",
        new_value_sql: "enum_last(state)",
        indexable_condition: "state = 'new'",
        index_definitions: &["(state)", "(state, id)"],
    },
    Column {
        name: "tags",
        new_value_sql: "ARRAY[tags[1] + 20, 0]",
        indexable_condition: "tags && ARRAY[<row>, <id>, 0]",
        index_definitions: &["USING gin (tags)", "(tags)"],
    },
    Column {
        name: "span",
        new_value_sql: "int4range(lower(span) + 1000, upper(span) + 1000)",
        indexable_condition: "span && '[3, 1005)'",
        index_definitions: &["USING gist (span)", "USING spgist (span)"],
    },
];

const FOREIGN_KEY_ACTIONS: &[&str] = &[
    "ON DELETE CASCADE ON UPDATE CASCADE",
    "ON DELETE CASCADE ON UPDATE CASCADE",
    "ON DELETE CASCADE ON UPDATE CASCADE",
    "ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED",
    "ON DELETE SET NULL ON UPDATE SET NULL",
    "ON UPDATE RESTRICT",
];

/// Database objects, as a name and the SQL that creates it. Each is created only if a test case mentions its name, and
/// may refer to the objects listed after it.
pub(super) const OPTIONAL_OBJECTS: &[(&str, &str)] = &[
    ("summary_of", "CREATE FUNCTION summary_of(int) RETURNS int8 STABLE LANGUAGE sql AS 'SELECT sum(id) FROM summary WHERE id >= $1'"),
    ("summary", "CREATE MATERIALIZED VIEW summary AS SELECT id, <column> FROM <target>; CREATE UNIQUE INDEX ON summary (id)"),
    ("listing", "CREATE VIEW listing AS SELECT id, <column> FROM <target> WHERE id > 1"),
    ("matches", "CREATE FUNCTION matches(int) RETURNS int8 STABLE LANGUAGE sql AS $$SELECT count(*) + $1 FROM <target> WHERE <condition>$$"),
    (
        "value_of",
        "CREATE FUNCTION value_of(int) RETURNS text {STABLE|VOLATILE} LANGUAGE plpgsql AS $$DECLARE r {<target>%ROWTYPE|record};
         BEGIN SELECT * INTO r FROM <target> WHERE id = $1; RETURN r.<column>; END$$",
    ),
    (
        "touch",
        "CREATE FUNCTION touch(int) RETURNS bool LANGUAGE plpgsql AS
         $$BEGIN UPDATE <target> SET <change> WHERE id = $1; RETURN found; END$$",
    ),
    (
        "audited",
        "CREATE TRIGGER audited AFTER INSERT OR UPDATE OR DELETE ON <target> FOR EACH ROW EXECUTE FUNCTION write_audit()",
    ),
    (
        "write_audit",
        "CREATE FUNCTION write_audit() RETURNS trigger LANGUAGE plpgsql AS
         $$BEGIN INSERT INTO audit (id, what) VALUES (coalesce(new.id, old.id), concat(tg_op, old, new)); RETURN NULL; END$$",
    ),
    ("audit", "CREATE TABLE audit (id int, what text); CREATE INDEX ON audit (id)"),
    ("old_index", "CREATE INDEX old_index ON <leaf> <index>"),
    ("old_check", "ALTER TABLE <target> ADD CONSTRAINT old_check CHECK (code < 1000) NOT VALID"),
    (
        "incoming",
        "CREATE TABLE incoming (LIKE <target> INCLUDING DEFAULTS INCLUDING GENERATED); INSERT INTO incoming (id, parent, amount, code) VALUES (250, <row>, 1, 250)",
    ),
    ("remark", "CREATE TABLE remark (id int, parent int); INSERT INTO remark VALUES (1, <row>), (2, <id>)"),
    ("ticket", "CREATE SEQUENCE ticket"),
    ("place", "CREATE TYPE place AS (x int, y int); ALTER TABLE <target> ADD home place; UPDATE <target> SET home = (id, 2); SET CONSTRAINTS ALL IMMEDIATE"),
    ("quantity", "CREATE DOMAIN quantity AS int; ALTER TABLE <target> ADD pieces quantity DEFAULT 1"),
];

/// Returns the statements that create and fill the tables.
pub(super) fn create_table_statements(rng: &mut SeededRng, is_partitioned: [bool; 3]) -> Vec<String> {
    let mut statements = vec!["CREATE TYPE state AS ENUM ('new', 'open', 'paid')".to_owned()];
    for (at, table) in TABLE_NAMES.into_iter().enumerate() {
        let columns = "id int PRIMARY KEY, spare int, parent int, amount int, code int, shelf int DEFAULT 0,
                       note varchar(40), state state DEFAULT 'new', tags int[], span int4range";
        statements.push(if is_partitioned[at] {
            format!(
                "CREATE TABLE {table} ({columns}) PARTITION BY RANGE (id);
                 CREATE TABLE {table}_low PARTITION OF {table} FOR VALUES FROM (0) TO (9);
                 CREATE TABLE {table}_high PARTITION OF {table} FOR VALUES FROM (9) TO (200)"
            )
        } else {
            format!("CREATE TABLE {table} ({columns}) {{|||WITH (fillfactor = 10)}}")
        });
        statements.push(format!(
            "INSERT INTO {table} SELECT i, -i, (i - 1) % 8 + 1, i * 10, i, 0, 'n' || i, 'new', ARRAY[i], int4range(i, i + 1)
             FROM generate_series(1, {ROWS_PER_TABLE}) i"
        ));
        if let Some(parent) = TABLE_NAMES[..at].last() {
            let actions = rng.pick(FOREIGN_KEY_ACTIONS);
            statements
                .push(format!("ALTER TABLE {table} ADD FOREIGN KEY (parent) REFERENCES {parent} {actions}"));
            statements.extend(rng.chance(30).then(|| format!("CREATE INDEX ON {table} (parent)")));
        }
    }
    statements
}
