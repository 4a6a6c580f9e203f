//! Templates of application statements. `case.rs` explains the syntax.

/// How an application statement accesses the table that the concurrent DDL or maintenance command works on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TableAccessKind {
    Query,
    /// The statement updates the test column in many rows.
    Update,
    OtherChange,
    /// Changes a referenced table, and foreign keys cascade the change.
    Cascade,
    /// The statement calls a function that accesses the table, so the table is locked only when the function runs.
    Function,
}

impl TableAccessKind {
    pub(super) const ALL: &[TableAccessKind] = &[
        TableAccessKind::Query,
        TableAccessKind::Update,
        TableAccessKind::OtherChange,
        TableAccessKind::OtherChange,
        TableAccessKind::Cascade,
        TableAccessKind::Function,
    ];

    pub(super) fn statements(self) -> &'static [&'static str] {
        match self {
            TableAccessKind::Query => QUERIES,
            TableAccessKind::Update => UPDATES,
            TableAccessKind::OtherChange => OTHER_CHANGES,
            TableAccessKind::Cascade => CASCADING_STATEMENTS,
            TableAccessKind::Function => FUNCTION_CALLS,
        }
    }
}

/// Queries that read the table back, through each column that may have an index.
pub(super) const READ_BACK_QUERIES: &str =
    "SET LOCAL enable_seqscan = off; SET LOCAL {enable_indexscan|enable_bitmapscan} = on;
    SELECT * FROM <target> WHERE id > 0; SELECT id FROM <target> WHERE shelf >= 0;
    SELECT <column> FROM <target> WHERE <condition>";

/// The query templates. They have an ORDER BY, so that a cursor's first rows are deterministic.
const QUERIES: &[&str] = &[
    "SELECT * FROM <table> WHERE <rows> <stop> ORDER BY id",
    "SELECT id, <column> FROM <target> WHERE <condition> <stop> ORDER BY id",
    "SELECT count(*), sum(amount), max(state) FROM <target> WHERE <condition> <stop>",
    "SELECT id, {to_jsonb(t)|t::text} FROM <table> t WHERE <rows> <stop> ORDER BY id",
    "SELECT id, (SELECT sum(amount) FROM <target> o WHERE o.parent = t.id) FROM <table> t WHERE <rows> <stop> ORDER BY id",
    "SELECT * FROM {listing|summary} WHERE <rows> <stop> ORDER BY id",
];

const FUNCTION_CALLS: &[&str] = &[
    "SELECT id, <function>(id) FROM <table> WHERE <rows> <stop> ORDER BY id",
    "SELECT id, <function>(id) FROM generate_series(1, 10) id WHERE id >= <row> <stop>",
    "SELECT id, {touch|<function>}(id) FROM generate_series(1, 10) id WHERE id >= <row> <stop>",
];

const UPDATES: &[&str] = &[
    "UPDATE <table> SET <change> WHERE true <stop> {|RETURNING *}",
    "UPDATE {<table>|<table>|listing} SET <change> WHERE id >= <row> <stop>",
];

const CASCADING_STATEMENTS: &[&str] = &[
    "DELETE FROM <table> WHERE <rows> <stop> {|RETURNING *}",
    "{DELETE FROM <table>|UPDATE <table> SET id = id + 100} WHERE <rows> <stop>",
];

const OTHER_CHANGES: &[&str] = &[
    "UPDATE <table> SET {<change>|id = id + 100|id = id + 200|parent = <id>|shelf = shelf + 1} WHERE <rows> <stop>",
    "DELETE FROM <table> WHERE <rows> <stop>",
    "INSERT INTO <table> (id, parent, amount, code, note, tags) SELECT id + {20|40|60|200}, id, id, id + {0|20}, 'n', ARRAY[id]
     FROM generate_series(1, 8) id WHERE <rows> <stop> {|RETURNING *}",
    "INSERT INTO <table> AS t (id, parent, code) SELECT id, 1, id FROM generate_series(1, 12) id WHERE id >= <row> <stop>
     ON CONFLICT {DO NOTHING|(id) DO UPDATE SET <column> = (SELECT <changed> FROM (SELECT t.<column>) o)}",
    "MERGE INTO <table> USING (SELECT id AS wanted FROM generate_series(1, 12) id WHERE id >= <row> <stop>) s ON id = wanted
     WHEN MATCHED THEN {UPDATE SET <change>|DELETE} WHEN NOT MATCHED THEN INSERT (id, parent) VALUES (wanted, 1)",
    "WITH gone AS (DELETE FROM <table> WHERE <rows> <stop> RETURNING id, amount) INSERT INTO audit (id, what) TABLE gone",
    "SELECT * FROM <table> WHERE <rows> <stop> ORDER BY id FOR {UPDATE|NO KEY UPDATE|SHARE|KEY SHARE}",
    "DO $$DECLARE r record; BEGIN FOR r IN SELECT id FROM <table> WHERE <rows> <stop> ORDER BY id
     LOOP UPDATE <target> SET <change> WHERE id = r.id; END LOOP; END$$",
];

/// An update of many rows, after which an older snapshot sees row versions that no newer snapshot does.
pub(super) const MANY_ROW_UPDATE: &str =
    "UPDATE <target> SET {shelf = shelf + 1|shelf = shelf + 1, <change>|<change>} WHERE id >= <late id>";

/// Statements that change only a few rows, and so are usually not blocked by another session's paused statement.
pub(super) const SMALL_DML_STATEMENTS: &[&str] = &[
    "UPDATE <target> SET <change> WHERE id = <late id>",
    "UPDATE <target> SET shelf = shelf + 1 WHERE id = <late id>",
    "UPDATE <target> SET shelf = shelf + 1 WHERE id >= <late id>",
    "UPDATE <target> SET shelf = shelf + 1, {<change>|parent = <id>|amount = NULL} WHERE id = <late id>",
    "UPDATE <target> SET {id = id + 100|<change>} WHERE id = <id>",
    "DELETE FROM {<target>|<any table>} WHERE id = <late id>",
    "INSERT INTO {<target>|<any table>} (id, parent, amount, code) VALUES ({80|90|220} + <id>, {<row>|<id>}, 50, {80 + |}<id>)",
];

/// Pairs of an object's name and a statement that uses that object. A statement is chosen for cases whose DDL commands
/// mention its object.
pub(super) const STATEMENTS_BY_OBJECT: &[(&str, &str)] = &[
    ("summary", "SELECT id, summary_of(id) FROM generate_series(1, 10) id WHERE id >= <row> <stop>"),
    ("summary", "SELECT * FROM summary WHERE <rows> <stop> ORDER BY id"),
    ("listing", "SELECT * FROM listing WHERE <rows> <stop> ORDER BY id"),
    ("ticket", "SELECT id, nextval('ticket') FROM generate_series(1, 10) id WHERE id >= <row> <stop>"),
    ("matches", "SELECT matches(<id>)"),
];
