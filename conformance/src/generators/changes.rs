//! Generates random INSERT, UPDATE, DELETE, MERGE and ON CONFLICT statements through views, partitions, triggers, rules
//! and keys. It compares the returned rows, the row counts and then all tables. No statement's effect depends on row
//! order: a target row joins at most one source row, and keys only change to unused values.

use super::ageing::steps::{INTEGER_WIDENING_STEPS, STRICT_POLICY_STEPS};
use super::ageing::{DISCARD_PLANS_SQL, DRAIN_TRIGGER_LOG_SQL, are_both_violation_errors};
use super::{Generator, PlannerSwitches, ReplicaChecker, Servers, TableAger};
use crate::SeededRng;
use crate::raw_client::Message;
use crate::side_by_side::{
    Comparison, ComparisonTally, SessionPair, compare_responses, query_rows, sorted_rows,
};

pub const GENERATOR: Generator = Generator { name: "changes", default_cases: 1000, ages_tables: true, run };

/// The number of statements after which the tables are refilled.
const STATEMENTS_PER_TABLE_REFILL: usize = 10;
const STATEMENTS_PER_SCHEMA_CHANGE: usize = 5;
/// The target tables. Referenced tables come first.
const TABLES: &[&str] = &[
    "plain",
    "parted",
    "listed",
    "base",
    "derived",
    "triggered",
    "cascading",
    "nulling",
    "grandchild",
    "ruled",
    "spelled",
];
const VIEWS: &[&str] = &["filtered", "checked", "barrier", "instead"];
/// The targets in which `k` is unique.
const TARGETS_WITH_UNIQUE_KEY: &[&str] =
    &["plain", "parted", "triggered", "spelled", "filtered", "checked", "barrier"];
const MERGE_TARGETS: &[&str] =
    &["plain", "parted", "listed", "base", "ONLY base", "triggered", "spelled", "cascading"];
/// Deletes the audit entries that cannot be compared: PostgreSQL 15 omits or repeats rows in UPDATE's transition tables
/// when MERGE moves them to another partition.
const DELETE_MOVED_ROW_AUDITS_SQL: &str =
    "DELETE FROM audit WHERE what ~ '^(updated|replaced) (parted|listed) '";
/// A query for the generated columns of the inheritance parent table `base`. PostgreSQL 15 leaves them NULL when MERGE
/// inserts into a parent that has statement triggers for UPDATE.
const PARENT_GENERATED_COLUMNS_SQL: &str =
    "SELECT attname FROM pg_attribute WHERE attrelid = 'base'::regclass AND attgenerated <> ''";
const PLANNER_METHOD_NAMES: &[&str] = &["seqscan", "hashjoin", "nestloop", "hashagg", "indexscan"];

fn run(servers: &Servers, seed: u64, cases: usize, tally: &mut ComparisonTally) -> Result<(), String> {
    let mut both = SessionPair::new(servers, include_str!("changes/tables.sql"))?;
    let mut ageing = TableAger::new(servers, seed, &[&STRICT_POLICY_STEPS, &INTEGER_WIDENING_STEPS])?;
    let mut changes = ChangeGenerator { rng: SeededRng::new(seed), unused_key_offset: 0, aged_table: "" };
    let read = |table| format!("SELECT tableoid::regclass, ageing.brief(x::text) FROM {table} x; ");
    let contents = TABLES.iter().map(read).collect::<String>()
        + "DELETE FROM audit RETURNING *; "
        + DRAIN_TRIGGER_LOG_SQL;
    ageing.age_each_table(&["source"], tally)?;
    let mut switches = PlannerSwitches::new(servers, seed);
    let mut replicas = ReplicaChecker::new(servers, seed)?;
    while tally.total_comparisons() < cases {
        let mut history = switches.random_settings() + &changes.refill_sql();
        both.execute(&switches.reset_sql())?;
        both.execute(&history)?;
        changes.aged_table = *changes.rng.pick(TABLES);
        for step in 0..STATEMENTS_PER_TABLE_REFILL {
            if step % STATEMENTS_PER_SCHEMA_CHANGE == 0 {
                let known = tally.schema_change_history.len();
                ageing.age_each_table(&[changes.aged_table], tally)?;
                history
                    .extend(tally.schema_change_history[known..].iter().map(|step| format!(";\n  {step}")));
                both.postgres.query(DISCARD_PLANS_SQL);
            }
            changes.unused_key_offset = 100 << step;
            let mut statement =
                format!("SET LOCAL ROLE {}; {}", ageing.random_role(), changes.random_transaction());
            if servers.suite.major_version == 15
                && statement.contains("THEN INSERT")
                && !query_rows(&mut both.postgres, PARENT_GENERATED_COLUMNS_SQL)?.is_empty()
            {
                statement = statement.replace("MERGE INTO base ", "MERGE INTO ONLY base ");
            }
            history += &format!(";\n  {statement}");
            let answers = run_and_compare(&mut both, &statement)?;
            if statement.contains("MERGE") {
                both.execute(DELETE_MOVED_ROW_AUDITS_SQL)?;
            }
            let answers = match (answers, both.compare_query(&contents, sorted_rows)?) {
                (Comparison::Same | Comparison::BothFailed, Comparison::Different(what)) => {
                    Comparison::Different(format!("the tables afterwards: {what}"))
                }
                (answers, _) => answers,
            };
            let goes_on = matches!(answers, Comparison::Same | Comparison::BothFailed);
            tally.record(&history, answers);
            if !goes_on {
                break;
            }
        }
        TABLES
            .iter()
            .chain(VIEWS)
            .for_each(|name| replicas.record_query(&format!("TABLE {name}"), sorted_rows));
        replicas.run_round(&[changes.aged_table], tally)?;
    }
    ageing.unsubscribe(tally)
}

fn run_and_compare(both: &mut SessionPair, statement: &str) -> Result<Comparison, String> {
    let [theirs, ours] = both.query_both(statement)?;
    Ok(if are_both_violation_errors(&theirs, &ours) {
        Comparison::BothFailed
    } else {
        compare_responses(&theirs, &ours, rows_and_command_tags)
    })
}

fn rows_and_command_tags(messages: &[Message]) -> Vec<String> {
    let tags = messages.iter().filter(|message| message.kind == b'C');
    let tags = tags.map(|tag| String::from_utf8_lossy(&tag.body).replace('\0', ""));
    tags.chain(sorted_rows(messages)).collect()
}

struct ChangeGenerator {
    rng: SeededRng,
    /// An offset that is larger than any key used so far.
    unused_key_offset: u32,
    /// The table that has received random schema changes since the tables were last refilled.
    aged_table: &'static str,
}

impl ChangeGenerator {
    fn refill_sql(&mut self) -> String {
        let (modulus, factor) = (self.rng.between(3, 9), self.rng.between(1, 6));
        let fill = |table| {
            format!(
                "INSERT INTO {table} (k, a, t) SELECT round(i, i % 3), nullif(i * {factor} % 7, 0), nullif(chr(97 + i % 5), 'e') \
                 FROM generate_series(0, 24) i WHERE i % {modulus} > 0; "
            )
        };
        let analyze = if self.rng.chance(10) { "ANALYZE source, plain, parted, base; " } else { "" };
        format!(
            "TRUNCATE {}; {}{analyze}TRUNCATE audit",
            TABLES.join(", "),
            TABLES.iter().map(fill).collect::<String>()
        )
    }

    fn random_transaction(&mut self) -> String {
        let statement = match self.rng.next_below(6) {
            0 => self.random_merge(),
            1 => format!(
                "WITH c AS ({} RETURNING x.k, x.a) INSERT INTO audit SELECT concat(c, s) FROM c LEFT JOIN source s USING (k)",
                self.random_change()
            ),
            2 => self.random_change(),
            3 => format!("{} RETURNING x.*, x", self.random_change()),
            _ => format!("{} RETURNING x.k, {}", self.random_change(), self.random_number_expr(&["x"])),
        };
        match self.rng.next_below(3) {
            0 => format!("SET LOCAL enable_{} = off; {statement}", self.rng.pick(PLANNER_METHOD_NAMES)),
            _ => statement,
        }
    }

    fn random_change(&mut self) -> String {
        let target = match self.rng.next_below(3) {
            0 => *self.rng.pick(VIEWS),
            1 => self.aged_table,
            _ => *self.rng.pick(TABLES),
        };
        let (own, joined) = (&["x"], &["x", "s"]);
        match self.rng.next_below(9) {
            0 => self.random_insert(
                target,
                if target.ends_with("ing") || target == "grandchild" { 0 } else { self.unused_key_offset },
            ),
            1 | 2 => self.random_upsert(),
            3 | 4 => format!(
                "UPDATE {target} x SET {} WHERE {}",
                self.random_assignments(own),
                self.random_filter(target)
            ),
            5 | 6 => format!(
                "UPDATE {target} x SET {} FROM {} WHERE {} AND {}",
                self.random_assignments(joined),
                self.random_from_item(),
                self.random_join_condition(),
                self.random_condition(joined)
            ),
            7 => format!("DELETE FROM {target} x WHERE {}", self.random_filter(target)),
            _ => format!(
                "DELETE FROM {target} x USING {} WHERE {} AND {}",
                self.random_from_item(),
                self.random_join_condition(),
                self.random_condition(joined)
            ),
        }
    }

    fn random_target(&mut self, among: &[&'static str]) -> &'static str {
        if among.contains(&self.aged_table) && self.rng.chance(50) {
            self.aged_table
        } else {
            among[self.rng.next_below(among.len())]
        }
    }

    fn random_insert(&mut self, target: &str, shift: u32) -> String {
        let (k, a) = (self.rng.between(0, 28), self.rng.between(0, 7));
        let rows = match self.rng.next_below(4) {
            0 => format!("(k, a) VALUES ({k} + {shift}, {a})"),
            1 => format!("(t, k, a) VALUES (DEFAULT, {k} + {shift}, {a}), ('b', {k} + 1 + {shift}, DEFAULT)"),
            _ => format!(
                "(k, a, t) SELECT s.k + {shift}, {}, s.t FROM {} WHERE {}",
                self.random_number_expr(&["s"]),
                self.random_from_item(),
                self.random_condition(&["s"])
            ),
        };
        format!("INSERT INTO {target} AS x {rows}")
    }

    fn random_upsert(&mut self) -> String {
        let (target, rows) = (self.random_target(TARGETS_WITH_UNIQUE_KEY), &["x", "excluded"]);
        let action = match self.rng.next_below(4) {
            0 => "DO NOTHING".into(),
            1 => format!("(k) DO UPDATE SET {}", self.random_assignments(rows)),
            _ => format!(
                "(k) DO UPDATE SET {} WHERE {}",
                self.random_assignments(rows),
                self.random_condition(rows)
            ),
        };
        format!("{} ON CONFLICT {action}", self.random_insert(target, 0))
    }

    fn random_merge(&mut self) -> String {
        let (target, rows) = (self.random_target(MERGE_TARGETS), &["x", "s"]);
        let mut text = format!("MERGE INTO {target} x USING {} ON s.k = x.k", self.random_from_item());
        for _ in 0..=self.rng.next_below(4) {
            text += &match self.rng.next_below(6) {
                0 => format!(" WHEN MATCHED AND {} THEN DELETE", self.random_condition(rows)),
                1 => format!(" WHEN MATCHED AND {} THEN DO NOTHING", self.random_condition(rows)),
                2 | 3 => format!(
                    " WHEN MATCHED AND {} THEN UPDATE SET {}",
                    self.random_condition(rows),
                    self.random_assignments(rows)
                ),
                _ => format!(
                    " WHEN NOT MATCHED AND {} THEN INSERT (a, k) VALUES ({}, s.k)",
                    self.random_condition(&["s"]),
                    self.random_number_expr(&["s"])
                ),
            };
        }
        // PostgreSQL 15 can crash if two actions assign several columns from a subquery.
        let several = "(t, a) = (SELECT i.t, ";
        text.replacen(several, "a = (SELECT ", text.matches(several).count().saturating_sub(1))
    }

    /// Returns a random FROM item with the alias `s`, whose column `k` is unique.
    fn random_from_item(&mut self) -> String {
        match self.rng.next_below(7) {
            0 | 1 => format!("{} s", self.rng.pick(TARGETS_WITH_UNIQUE_KEY)),
            2 => format!(
                "(SELECT k, max(a) a, min(t) t FROM {} WHERE k > 0 GROUP BY k) s",
                self.rng.pick(TABLES)
            ),
            3 => "(VALUES (1, 2, 'v'), (4, NULL, 'a'), (12, 5, NULL), (27, 1, 'b')) s (k, a, t)".into(),
            4 => {
                "(SELECT l.k, coalesce(r.a, 1) a, 'j'::text t FROM source l LEFT JOIN plain r ON r.k = l.a) s"
                    .into()
            }
            5 => {
                "(SELECT k, a, t FROM source WHERE k < 9 UNION ALL SELECT k, a, t FROM parted WHERE k > 15) s"
                    .into()
            }
            _ => "source s".into(),
        }
    }

    fn random_join_condition(&mut self) -> &'static str {
        self.rng.pick::<&str>(&["s.k = x.k", "s.k = x.a", "s.k = x.k + 1", "s.k = 4"])
    }

    fn random_assignments(&mut self, rows: &[&str]) -> String {
        let row = *self.rng.pick(rows);
        match self.rng.next_below(8) {
            0 => format!("k = x.k + {}", self.unused_key_offset),
            1 => format!("k = x.k, t = {row}.t || 'u'"),
            2 => "a = DEFAULT, t = DEFAULT".into(),
            3 => format!("(t, a) = (SELECT i.t, i.a FROM source i WHERE i.k = {row}.a)"),
            4 => format!("(a, t) = (length({row}.t), x.a)"),
            _ => format!("a = {}", self.random_number_expr(rows)),
        }
    }

    /// Returns a condition that may read the target table again, in its state before the statement.
    fn random_filter(&mut self, target: &str) -> String {
        match self.rng.next_below(6) {
            0 => format!("x.k IN (SELECT i.a FROM {target} i WHERE {})", self.random_condition(&["i"])),
            1 => format!("x.a < (SELECT avg(i.a) FROM {target} i WHERE i.t = x.t)"),
            2 => format!("NOT EXISTS (SELECT FROM {target} i WHERE i.k = x.k - 1)"),
            _ => self.random_condition(&["x"]),
        }
    }

    fn random_condition(&mut self, rows: &[&str]) -> String {
        let (row, n) = (*self.rng.pick(rows), self.rng.between(0, 7));
        match self.rng.next_below(13) {
            0 => format!("{row}.k = {}", n * 3),
            1 => format!("{row}.k BETWEEN {n} AND {}", n * 4),
            2 => format!("{row}.a IS NULL"),
            3 => format!("{row}.t > 'a'"),
            4 => format!("{row}.a NOT IN (SELECT n.a FROM source n WHERE n.k < {n})"),
            5 => format!("EXISTS (SELECT FROM source n WHERE n.a = {row}.k)"),
            6 => format!("({} OR {})", self.random_condition(rows), self.random_condition(rows)),
            7 => format!("({} AND NOT {})", self.random_condition(rows), self.random_condition(rows)),
            8 => format!("{row}.a = ANY ('{{1, {n}}}')"),
            9 => format!("NOT ({row}.a = ANY ('{{}}'))"),
            10 => format!("(ARRAY[{row}.a] = '{{{n}}}' AND ARRAY[{row}.a] = '{{{}}}')", n / 2 * 2),
            _ => format!(
                "{row}.a {} {}",
                self.rng.pick(&["<", "=", "<>", ">="]),
                self.random_number_expr(rows)
            ),
        }
    }

    fn random_number_expr(&mut self, rows: &[&str]) -> String {
        let (row, n) = (*self.rng.pick(rows), self.rng.between(0, 7));
        match self.rng.next_below(6) {
            0 => n.to_string(),
            1 => format!("{row}.a + 1"),
            2 => format!("{row}.k % 7"),
            3 => format!("nullif({row}.a, {n})"),
            4 => format!("(SELECT count(*) FROM source n WHERE n.a = {row}.a)"),
            _ => format!("CASE WHEN {} THEN {n} ELSE {row}.a END", self.random_condition(rows)),
        }
    }
}
