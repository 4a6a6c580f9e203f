//! The statements of one case. No outcome depends on the plan: a target row joins at most one source row, and a
//! statement that may violate a key changes a single row.
//!
//! In the patterns, `#` is a small number, and a word in braces is a random entry of the list with that name.

use crate::rng::SeededRng;

const TARGET_TABLES: &[&str] = &["plain", "shown", "parted", "inherited", "watched"];
const FOREIGN_KEY_TABLE_PAIRS: &[(&str, &str)] = &[
    ("parent", "cascaded"),
    ("parent", "nulled"),
    ("parent", "defaulted"),
    ("parent", "restricted"),
    ("parent", "checked"),
    ("decimal_parent", "converted"),
    ("parted_parent", "parted_child"),
];

const ROW_STATEMENTS: &[&str] = &[
    "UPDATE {table} t SET {set} WHERE t.id = #",
    "UPDATE {table} t SET {set} WHERE {where} RETURNING *",
    "UPDATE {table} t SET {set} WHERE {where} AND {where} RETURNING *",
    "UPDATE {table} t SET n = n + coalesce(s.k, 9) FROM {source} s WHERE s.id = t.{column} RETURNING *",
    "UPDATE {table} t SET n = n + coalesce(s.k, 9) FROM {source} r LEFT JOIN {source} s ON s.id = r.k WHERE r.id = t.id RETURNING *",
    "UPDATE {table} t SET n = t.n + o.n FROM {table} o WHERE o.id = t.team AND {where} RETURNING *",
    "UPDATE {table} t SET id = id + 10 WHERE id = #",
    "DELETE FROM {table} t WHERE {where} AND {where} RETURNING *",
    "DELETE FROM {table} t USING {source} s WHERE s.id = t.{column} AND t.n <= s.k RETURNING *",
    "SELECT * FROM {table} t WHERE {where}",
    "SELECT * FROM {table} t WHERE {where} {lock}",
    "SELECT *, n * 2 FROM {table} t WHERE {where} ORDER BY n, id, team LIMIT 2 {lock_and_wait}",
    "SELECT * FROM {table} t JOIN {source} s ON s.id = t.{column} {lock} OF t",
    "SELECT t, s FROM {table} t LEFT JOIN {source} s ON s.id = t.{column} WHERE t.id < 3 {lock} OF t",
    "SELECT * FROM {table} t JOIN {table} o ON o.id = t.team WHERE t.id = # {lock}",
    "SELECT * FROM {table} t LEFT JOIN LATERAL (SELECT k + t.n AS k FROM rate WHERE id = t.team) s ON true WHERE t.id < 3 {lock} OF t",
    "SELECT * FROM (SELECT id, n + 1 AS m FROM {table} t WHERE {where}) x ORDER BY id, m LIMIT 1 {lock_and_wait}",
    "UPDATE {table} t SET n = n + 3 WHERE id = ({next}) RETURNING *",
    "WITH job AS ({next}) UPDATE {table} t SET n = n + 3 FROM job WHERE t.id = job.id RETURNING *",
    "WITH s AS MATERIALIZED (TABLE rate) UPDATE {table} t SET n = n + (SELECT count(*) FROM s WHERE k > t.n) FROM s WHERE s.id = t.id",
    "WITH u AS (UPDATE {table} t SET {set} WHERE {where} RETURNING *) SELECT count(*), sum(n) FROM u",
    "INSERT INTO {base} AS t VALUES (# + 2, #, #) ON CONFLICT (id) DO UPDATE SET n = t.n + excluded.n WHERE t.n < 4 RETURNING *",
    "INSERT INTO {base} VALUES (# + 2, #, #) ON CONFLICT DO NOTHING",
    "MERGE INTO {base} t USING {source} s ON t.{column} = s.id WHEN MATCHED AND t.n > # THEN DELETE WHEN MATCHED THEN UPDATE SET {set}",
    "MERGE INTO {base} t USING (VALUES (#)) s (id) ON t.id = s.id WHEN MATCHED AND t.n < 3 THEN UPDATE SET {set} WHEN NOT MATCHED THEN INSERT VALUES (s.id, 1, 1)",
];

const FOREIGN_KEY_STATEMENTS: &[&str] = &[
    "DELETE FROM {parent} WHERE id = #",
    "DELETE FROM {parent} WHERE id = 1",
    "UPDATE {parent} SET id = id + 3 WHERE id = #",
    "UPDATE {parent} SET n = n + 1 WHERE id = #",
    "INSERT INTO {parent} VALUES (3, 0)",
    "SELECT * FROM {parent} WHERE id = # {lock}",
    "INSERT INTO {table} VALUES (9, #, 0)",
    "UPDATE {table} SET parent = # WHERE id = #",
    "UPDATE {table} SET n = n + 1 WHERE id = #",
    "DELETE FROM {table} WHERE parent = #",
    "TABLE {table}",
];

const CONDITIONS: &[&str] = &[
    "t.{column} = #",
    "t.{column} <= #",
    "t.n < 3 AND t.id < 9",
    "(t.id = # OR t.team = #)",
    "t.{column} IN (SELECT id FROM member WHERE team = #)",
    "t.{column} IN (SELECT m.id + 1 FROM member m JOIN {source} s ON s.id = m.team)",
    "t.{column} IN (SELECT k FROM {source} s)",
    "EXISTS (SELECT FROM member m WHERE m.team < # AND m.id = t.{column})",
    "EXISTS (SELECT FROM {source} s WHERE s.id = t.id AND s.k >= t.n)",
    "t.id < 9 AND NOT EXISTS (SELECT FROM {source} s WHERE s.k = t.{column})",
    "t.id < 9 AND NOT EXISTS (SELECT FROM {source} s WHERE s.id IS NOT DISTINCT FROM nullif(t.n, 1))",
    "t.id < 9 AND t.{column} NOT IN (SELECT id FROM member WHERE team = #)",
    "t.id < 9 AND t.n <= (SELECT k FROM rate WHERE id = t.team)",
    "t.{column} = (SELECT min(n) FROM {table} WHERE id < 9)",
    "t.id = ANY (ARRAY(SELECT id FROM {table} WHERE n < #))",
];

/// The FROM items that statements can join with. Each has a unique column `id` and a column `k`.
const JOIN_SOURCES: &[&str] = &[
    "rate",
    "rate_0",
    "doubled",
    "(SELECT team AS id, max(id) AS k FROM member WHERE team < 4 GROUP BY team)",
    "(SELECT * FROM rate ORDER BY id LIMIT 3)",
    "(SELECT * FROM (VALUES (0, 2), (1, NULL), (3, 1)) v (id, k))",
    "(SELECT i AS id, i % 2 AS k FROM generate_series(0, 3) i)",
    "(SELECT id, k FROM rate UNION ALL SELECT 3, 3 OFFSET 0)",
    "(SELECT 1 AS id, 2 AS k)",
];

const ASSIGNMENTS: &[&str] = &[
    "n = n + 1",
    "n = n + 1",
    "n = #",
    "team = #",
    "(n, team) = (SELECT t.team, t.n)",
    "n = n + (SELECT count(*) FROM rate WHERE k > t.n)",
];

/// The tables that both transactions of a case work on.
pub(super) struct CaseTables {
    table: &'static str,
    /// The table that `table` references, if the case tests foreign keys.
    parent: Option<&'static str>,
}

impl CaseTables {
    pub(super) fn choose(rng: &mut SeededRng) -> CaseTables {
        if rng.chance(70) {
            return CaseTables { table: TARGET_TABLES[rng.next_below(TARGET_TABLES.len())], parent: None };
        }
        let (parent, table) = *rng.pick(FOREIGN_KEY_TABLE_PAIRS);
        CaseTables { table, parent: Some(parent) }
    }

    /// Returns the statements that restore the initial rows of a case.
    pub(super) fn reset_sql(&self) -> String {
        let table = self.base_table();
        let Some(parent) = self.parent else {
            let first = if table == "inherited" { "heir" } else { table };
            return format!(
                "DELETE FROM {table} WHERE id < 100; DELETE FROM journal; INSERT INTO {first} (id, team, n) VALUES (0, 1, 0), (1, 0, 1); \
                 INSERT INTO {table} VALUES (2, 2, 2), (3, 1, 0), (4, 3, 3)"
            );
        };
        let emptied: String =
            FOREIGN_KEY_TABLE_PAIRS.iter().map(|(_, child)| format!("DELETE FROM {child}; ")).collect();
        format!(
            "{emptied}DELETE FROM {parent}; INSERT INTO {parent} VALUES (0, 0), (1, 0), (2, 0); \
             INSERT INTO {table} VALUES (0, 0, 0), (1, 1, 0), (2, 1, 0)"
        )
    }

    pub(super) fn table_names(&self) -> Vec<&'static str> {
        self.parent.into_iter().chain([self.base_table()]).collect()
    }

    pub(super) fn contents_query(&self) -> String {
        let other = self.parent.unwrap_or("journal");
        format!(
            "SELECT t::text FROM {} t WHERE id < 100 UNION ALL SELECT o::text FROM {other} o",
            self.base_table()
        )
    }

    pub(super) fn random_statement(&self, rng: &mut SeededRng) -> String {
        let pattern = *rng.pick(if self.parent.is_some() { FOREIGN_KEY_STATEMENTS } else { ROW_STATEMENTS });
        self.expand_pattern(pattern, rng)
    }

    fn base_table(&self) -> &'static str {
        if self.table == "shown" { "plain" } else { self.table }
    }

    fn expand_pattern(&self, pattern: &str, rng: &mut SeededRng) -> String {
        let mut text = String::new();
        for (at, part) in pattern.split(['{', '}']).enumerate() {
            if at % 2 == 1 {
                let word = self.random_list_entry(part, rng);
                text += &self.expand_pattern(word, rng);
            } else {
                text.extend(
                    part.chars().map(|c| if c == '#' { *rng.pick(&['0', '1', '2', '3']) } else { c }),
                );
            }
        }
        text
    }

    fn random_list_entry(&self, list: &str, rng: &mut SeededRng) -> &'static str {
        let words: &[&'static str] = match list {
            "table" => &[self.table],
            "base" => &[self.base_table()],
            "parent" => self.parent.as_slice(),
            "where" => CONDITIONS,
            "source" => JOIN_SOURCES,
            "set" => ASSIGNMENTS,
            "column" => &["id", "id", "team", "n"],
            "lock" => &["FOR UPDATE", "FOR UPDATE", "FOR NO KEY UPDATE", "FOR SHARE", "FOR KEY SHARE"],
            // PostgreSQL's FOR KEY SHARE waits for a row's newer versions in spite of SKIP LOCKED and NOWAIT.
            "lock_and_wait" => &[
                "FOR UPDATE {wait}",
                "FOR UPDATE {wait}",
                "FOR NO KEY UPDATE {wait}",
                "FOR SHARE {wait}",
                "FOR KEY SHARE",
            ],
            "wait" => &["", "", "SKIP LOCKED", "NOWAIT"],
            "next" => &["SELECT id FROM {table} WHERE n < 3 ORDER BY id LIMIT 1 FOR UPDATE {wait}"],
            _ => unreachable!("no list is called {list}"),
        };
        words[rng.next_below(words.len())]
    }
}
