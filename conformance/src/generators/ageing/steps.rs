//! SQL templates for the random changes (steps) that give a test table the history of a long-lived one.
//!
//! In a template, `{a|b}` is a random alternative and `#` a random number. Each template works on one column, and its
//! placeholder determines which columns qualify (`table.rs` defines the classes): `<any>`, `<written>`, `<new>` and so
//! on. `<type>` is that column's type, and `<short>` and `<long>` are values for it. `<some>` selects a few rows of `x`
//! by their `<key>`.

/// A kind of random change that is applied to test tables, such as DDL or maintenance, with its SQL templates.
pub(in crate::generators) struct StepKind {
    pub name: &'static str,
    /// How often this kind of step is chosen, relative to the other kinds.
    pub weight: usize,
    pub effect: StepEffect,
    pub templates: &'static [&'static str],
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::generators) enum StepEffect {
    /// The step reads or writes rows, either as the table's owner or as a role that is subject to policies. If it fails
    /// in PostgreSQL, it must fail in Redoubt too.
    Rows,
    /// The step adds or drops a column, so the logical replication subscriber has to do the same.
    AddsOrDropsColumn,
    /// The step may change values in a way that is not replicated to a subscriber.
    MayNotReplicate,
    Other,
}

/// The kinds of random table changes that preserve every row, and also the values of the table's original integer
/// columns.
pub(in crate::generators) const ROW_PRESERVING_STEPS: &[StepKind] = &[
    TOASTED_VALUE_STEPS,
    UPDATE_STEPS,
    StepKind {
        name: "added column",
        weight: 7,
        effect: StepEffect::AddsOrDropsColumn,
        templates: &[
            "ALTER TABLE <table> ADD <new> <type>{| DEFAULT <short>| NOT NULL DEFAULT <short>}",
            "ALTER TABLE <table> ADD <new> <type>{| DEFAULT <short>}; CREATE INDEX ON <table> (<new>)",
            "ALTER TABLE <table> ADD <new> <type> DEFAULT {<short>|<long>}; ALTER TABLE <table> ALTER <new> DROP DEFAULT",
        ],
    },
    StepKind {
        name: "dropped column",
        weight: 3,
        effect: StepEffect::AddsOrDropsColumn,
        templates: &["ALTER TABLE <table> DROP <added> CASCADE"],
    },
    // After this step, the generator's statements use a column that some rows do not store.
    StepKind {
        name: "replaced column",
        weight: 2,
        effect: StepEffect::MayNotReplicate,
        templates: &["ALTER TABLE <table> ADD successor <type> DEFAULT <present>; \
            UPDATE <table> SET successor = <last> WHERE ROW(successor)::text COLLATE \"C\" <> ROW(<last>)::text; \
            ALTER TABLE <table> DROP <last>, ALTER successor DROP DEFAULT; ALTER TABLE <table> RENAME successor TO <last>"],
    },
    StepKind {
        name: "retyped column",
        weight: 5,
        effect: StepEffect::MayNotReplicate,
        templates: &["ALTER TABLE <table> ALTER <narrow> TYPE <wider>"],
    },
    StepKind {
        name: "generated column",
        weight: 1,
        effect: StepEffect::MayNotReplicate,
        templates: &["ALTER TABLE <table> ADD aged_# \
            {<type> GENERATED ALWAYS AS (<written>)|text GENERATED ALWAYS AS (md5(<written>::text))} {STORED|STORED|VIRTUAL}"],
    },
    // Whether an index build sees a dead row depends on timing, so no value may be too long for these indexes.
    StepKind {
        name: "index",
        weight: 3,
        effect: StepEffect::Other,
        templates: &["DROP INDEX IF EXISTS <schema>.<index>; CREATE INDEX <index> ON <table> \
             {(<integer> DESC)|USING brin (<integer>)|USING hash (<any>)|USING gin (<added>)|(md5(<any>::text))\
             |(<any>) WHERE length(<any>::text) < 500|((<key>)) WHERE <any> IS NOT NULL}"],
    },
    // These policies are true for every value, but only if the value is actually read.
    StepKind {
        name: "policy",
        weight: 3,
        effect: StepEffect::Other,
        templates: &[
            "<policy> {USING|USING (true) WITH CHECK|USING (true) WITH CHECK} \
             ({<extensible> IS NOT DISTINCT FROM <extensible>|<extensible>::text COLLATE \"C\" IS DISTINCT FROM 'secret'\
             |coalesce(length(<any>::text), 0) < 9999999|(SELECT num_nulls(<any>)) < 2})",
            "<policy> USING (true) WITH CHECK (length(concat(<columns>)) < 9999999)",
        ],
    },
    StepKind {
        name: "trigger",
        weight: 2,
        effect: StepEffect::Other,
        templates: &[
            "CREATE OR REPLACE TRIGGER aged {AFTER INSERT OR UPDATE OR DELETE ON <table> FOR ROW\
             |AFTER UPDATE ON <table> FOR ROW WHEN (OLD.<any>::text = NEW.<any>::text)} EXECUTE FUNCTION ageing.log_row()",
            "CREATE OR REPLACE TRIGGER aged BEFORE INSERT OR UPDATE ON <table> FOR ROW EXECUTE FUNCTION ageing.{pass|rebuild}_row()",
        ],
    },
    // Policies and triggers are dropped again: a policy prevents type changes of its columns, and a trigger causes all
    // columns to be read.
    StepKind {
        name: "dropped policy",
        weight: 1,
        effect: StepEffect::Other,
        templates: &["DROP POLICY aged_{0|1} ON <table>"],
    },
    StepKind {
        name: "dropped trigger",
        weight: 4,
        effect: StepEffect::Other,
        templates: &["DROP TRIGGER aged ON <table>"],
    },
    StepKind {
        name: "storage",
        weight: 2,
        effect: StepEffect::Other,
        templates: &[
            "ALTER TABLE <table> ALTER <extensible> SET {STORAGE EXTERNAL|STORAGE MAIN|STORAGE EXTENDED|COMPRESSION lz4}",
            // With this target, even the short values of a long row are moved out of line, whatever their type.
            "ALTER TABLE <table> SET (toast_tuple_target = 128)",
        ],
    },
    MAINTENANCE_STEPS,
];

pub(in crate::generators) const TOASTED_VALUE_STEPS: StepKind = StepKind {
    name: "long values",
    weight: 9,
    effect: StepEffect::Rows,
    templates: &["UPDATE <table> x SET <extensible> = <long> WHERE <some>"],
};

pub(in crate::generators) const UPDATE_STEPS: StepKind = StepKind {
    name: "update",
    weight: 3,
    effect: StepEffect::Rows,
    templates: &[
        "UPDATE <table> x SET <written> = <written> WHERE <some>{|| RETURNING *}",
        "UPDATE <table> x SET <added> = {<short>|<short>|DEFAULT} WHERE <some>",
        "UPDATE <table> x SET <written> = x.<written> FROM (<keys>) s WHERE <key> = s.wanted",
        "MERGE INTO <table> x USING (<keys>) s ON <key> = s.wanted WHEN MATCHED THEN UPDATE SET <written> = x.<written>",
        "SET LOCAL enable_seqscan = off; UPDATE <table> x SET <added> = <short> WHERE <added> = <short> AND <some>",
    ],
};

pub(in crate::generators) const MAINTENANCE_STEPS: StepKind = StepKind {
    name: "upkeep",
    weight: 1,
    effect: StepEffect::Other,
    templates: &["VACUUM <table>", "ANALYZE <table>", "VACUUM {FULL|ANALYZE} <table>"],
};

/// A step that widens an integer column, which rewrites the table. It is for generators whose statements accept any
/// integer type.
pub(in crate::generators) const INTEGER_WIDENING_STEPS: StepKind = StepKind {
    name: "wider integer",
    weight: 1,
    effect: StepEffect::Other,
    templates: &["ALTER TABLE <table> ALTER <integer> TYPE int8"],
};

/// Policies that reject some rows. For generators whose statements may fail at any row.
pub(in crate::generators) const STRICT_POLICY_STEPS: StepKind = StepKind {
    name: "strict policy",
    weight: 1,
    effect: StepEffect::Other,
    templates: &[
        "<policy> {USING|USING (true) WITH CHECK} ({md5(concat(<any>, #)) < 'f'|length(concat(<extensible>)) < 2000})",
    ],
};

/// Steps that lock, insert, change and delete rows. They are for tables whose contents no generator depends on.
pub(in crate::generators) const OTHER_WRITE_STEPS: StepKind = StepKind {
    name: "other write",
    weight: 8,
    effect: StepEffect::Rows,
    templates: &[
        "SELECT * FROM <table> x WHERE <some> FOR {UPDATE|KEY SHARE}",
        "INSERT INTO <table> (<columns>) OVERRIDING SYSTEM VALUE SELECT <fresh> FROM <table> x WHERE <some> RETURNING *",
        "INSERT INTO <table> (<columns>) OVERRIDING SYSTEM VALUE SELECT <columns> FROM <table> x WHERE <some> \
         ON CONFLICT DO NOTHING",
        "INSERT INTO <table> (<columns>) OVERRIDING SYSTEM VALUE SELECT <columns> FROM <table> x WHERE <some> \
         ON CONFLICT ON CONSTRAINT <constraint> DO UPDATE SET <written> = excluded.<written>",
        "RESET ROLE; COPY <table> (<columns>) FROM STDIN;\n<data>",
        "UPDATE <table> x SET (<columns>) = ROW(<fresh>) WHERE <some>",
        "UPDATE <table> x SET <written> = <present> WHERE <some>",
        "WITH gone AS (DELETE FROM <table> x WHERE <some> RETURNING <columns>) \
         INSERT INTO <table> (<columns>) OVERRIDING SYSTEM VALUE TABLE gone",
        "DELETE FROM <table> x WHERE <some> RETURNING *; ROLLBACK",
        "TRUNCATE <table> CASCADE; ROLLBACK",
        "DELETE FROM <table> x WHERE <some> AND <key> > (SELECT min(<key>) FROM <table>)",
    ],
};

/// Steps that rebuild a table or its indexes, so that none of the old pages remain.
pub(in crate::generators) const REBUILD_STEPS: StepKind = StepKind {
    name: "rebuild",
    weight: 1,
    effect: StepEffect::Other,
    templates: &[
        "REINDEX TABLE {|CONCURRENTLY} <table>",
        "{CLUSTER <table> USING <constraint>|VACUUM FULL <table>}",
    ],
};
