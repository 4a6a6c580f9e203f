//! What happens to a table in its life.
//!
//! In templates `{a|b}` is one of its alternatives and `#` a random number. A template is about one column, and its
//! hole says which may be drawn (`table.rs` has the classes): `<any>`, `<written>`, `<new>` and so on. `<type>`, `<short>`
//! and `<long>` are that column's type and values. `<some>` chooses a few rows of `x` by their `<key>`.

/// Steps of one kind.
pub(in crate::generators) struct Kind {
    pub name: &'static str,
    /// How often it is drawn, relative to the others.
    pub weight: usize,
    pub effect: Effect,
    pub templates: &'static [&'static str],
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::generators) enum Effect {
    /// Reads or writes rows, as either role. If PostgreSQL refuses, Redoubt has to.
    Rows,
    /// Adds or drops a column, which a subscriber has to do too.
    Columns,
    /// May change values in a way that no subscriber can follow.
    Unpublished,
    Other,
}

/// These keep every row, and of its own columns the integers.
pub(in crate::generators) const HARMLESS: &[Kind] = &[
    LONG_VALUES,
    UPDATES,
    Kind {
        name: "added column",
        weight: 7,
        effect: Effect::Columns,
        templates: &[
            "ALTER TABLE <table> ADD <new> <type>{| DEFAULT <short>| NOT NULL DEFAULT <short>}",
            "ALTER TABLE <table> ADD <new> <type>{| DEFAULT <short>}; CREATE INDEX ON <table> (<new>)",
            "ALTER TABLE <table> ADD <new> <type> DEFAULT {<short>|<long>}; ALTER TABLE <table> ALTER <new> DROP DEFAULT",
        ],
    },
    Kind {
        name: "dropped column",
        weight: 3,
        effect: Effect::Columns,
        templates: &["ALTER TABLE <table> DROP <added> CASCADE"],
    },
    // Afterwards the generator's statements name a column that some rows do not store.
    Kind {
        name: "replaced column",
        weight: 2,
        effect: Effect::Unpublished,
        templates: &["ALTER TABLE <table> ADD successor <type> DEFAULT <present>; \
            UPDATE <table> SET successor = <last> WHERE ROW(successor)::text COLLATE \"C\" <> ROW(<last>)::text; \
            ALTER TABLE <table> DROP <last>, ALTER successor DROP DEFAULT; ALTER TABLE <table> RENAME successor TO <last>"],
    },
    Kind {
        name: "retyped column",
        weight: 5,
        effect: Effect::Unpublished,
        templates: &["ALTER TABLE <table> ALTER <narrow> TYPE <wider>"],
    },
    Kind {
        name: "generated column",
        weight: 1,
        effect: Effect::Unpublished,
        templates: &["ALTER TABLE <table> ADD aged_# \
            {<type> GENERATED ALWAYS AS (<written>)|text GENERATED ALWAYS AS (md5(<written>::text))} {STORED|STORED|VIRTUAL}"],
    },
    // Whether a build meets a dead row is a matter of timing, so no value may be too long for these.
    Kind {
        name: "index",
        weight: 3,
        effect: Effect::Other,
        templates: &["DROP INDEX IF EXISTS <schema>.<index>; CREATE INDEX <index> ON <table> \
             {(<integer> DESC)|USING brin (<integer>)|USING hash (<any>)|USING gin (<added>)|(md5(<any>::text))\
             |(<any>) WHERE length(<any>::text) < 500|((<key>)) WHERE <any> IS NOT NULL}"],
    },
    // They hold for every value, but only if it is read.
    Kind {
        name: "policy",
        weight: 3,
        effect: Effect::Other,
        templates: &[
            "<policy> {USING|USING (true) WITH CHECK|USING (true) WITH CHECK} \
             ({<extensible> IS NOT DISTINCT FROM <extensible>|<extensible>::text COLLATE \"C\" IS DISTINCT FROM 'secret'\
             |coalesce(length(<any>::text), 0) < 9999999|(SELECT num_nulls(<any>)) < 2})",
            "<policy> USING (true) WITH CHECK (length(concat(<columns>)) < 9999999)",
        ],
    },
    Kind {
        name: "trigger",
        weight: 2,
        effect: Effect::Other,
        templates: &[
            "CREATE OR REPLACE TRIGGER aged {AFTER INSERT OR UPDATE OR DELETE ON <table> FOR ROW\
             |AFTER UPDATE ON <table> FOR ROW WHEN (OLD.<any>::text = NEW.<any>::text)} EXECUTE FUNCTION ageing.log_row()",
            "CREATE OR REPLACE TRIGGER aged BEFORE INSERT OR UPDATE ON <table> FOR ROW EXECUTE FUNCTION ageing.{pass|rebuild}_row()",
        ],
    },
    // A policy keeps its columns from being retyped, and a trigger has all of them read.
    Kind {
        name: "dropped policy",
        weight: 1,
        effect: Effect::Other,
        templates: &["DROP POLICY aged_{0|1} ON <table>"],
    },
    Kind {
        name: "dropped trigger",
        weight: 4,
        effect: Effect::Other,
        templates: &["DROP TRIGGER aged ON <table>"],
    },
    Kind {
        name: "storage",
        weight: 2,
        effect: Effect::Other,
        templates: &[
            "ALTER TABLE <table> ALTER <extensible> SET {STORAGE EXTERNAL|STORAGE MAIN|STORAGE EXTENDED|COMPRESSION lz4}",
            // A long row then gives up its short values too, whatever their type.
            "ALTER TABLE <table> SET (toast_tuple_target = 128)",
        ],
    },
    UPKEEP,
];

pub(in crate::generators) const LONG_VALUES: Kind = Kind {
    name: "long values",
    weight: 9,
    effect: Effect::Rows,
    templates: &["UPDATE <table> x SET <extensible> = <long> WHERE <some>"],
};

pub(in crate::generators) const UPDATES: Kind = Kind {
    name: "update",
    weight: 3,
    effect: Effect::Rows,
    templates: &[
        "UPDATE <table> x SET <written> = <written> WHERE <some>{|| RETURNING *}",
        "UPDATE <table> x SET <added> = {<short>|<short>|DEFAULT} WHERE <some>",
        "UPDATE <table> x SET <written> = x.<written> FROM (<keys>) s WHERE <key> = s.wanted",
        "MERGE INTO <table> x USING (<keys>) s ON <key> = s.wanted WHEN MATCHED THEN UPDATE SET <written> = x.<written>",
        "SET LOCAL enable_seqscan = off; UPDATE <table> x SET <added> = <short> WHERE <added> = <short> AND <some>",
    ],
};

pub(in crate::generators) const UPKEEP: Kind = Kind {
    name: "upkeep",
    weight: 1,
    effect: Effect::Other,
    templates: &["VACUUM <table>", "ANALYZE <table>", "VACUUM {FULL|ANALYZE} <table>"],
};

/// For statements that take any integer. It rewrites the table.
pub(in crate::generators) const WIDER_INTEGERS: Kind = Kind {
    name: "wider integer",
    weight: 1,
    effect: Effect::Other,
    templates: &["ALTER TABLE <table> ALTER <integer> TYPE int8"],
};

/// For statements that may fail at any row.
pub(in crate::generators) const STRICT_POLICIES: Kind = Kind {
    name: "strict policy",
    weight: 1,
    effect: Effect::Other,
    templates: &[
        "<policy> {USING|USING (true) WITH CHECK} ({md5(concat(<any>, #)) < 'f'|length(concat(<extensible>)) < 2000})",
    ],
};

/// For tables whose rows no generator counts on.
pub(in crate::generators) const OTHER_WRITES: Kind = Kind {
    name: "other write",
    weight: 8,
    effect: Effect::Rows,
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

/// After these nothing is left of the old pages.
pub(in crate::generators) const REBUILDS: Kind = Kind {
    name: "rebuild",
    weight: 1,
    effect: Effect::Other,
    templates: &[
        "REINDEX TABLE {|CONCURRENTLY} <table>",
        "{CLUSTER <table> USING <constraint>|VACUUM FULL <table>}",
    ],
};
