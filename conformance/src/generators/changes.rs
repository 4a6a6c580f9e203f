//! Generates random INSERT, UPDATE, DELETE, MERGE and ON CONFLICT statements through views, partitions, triggers, rules
//! and keys. It compares the returned rows, the row counts and then all tables. No statement's effect depends on row
//! order: a target row joins at most one source row, and keys only change to unused values.

use super::ageing::steps::{STRICT_POLICIES, WIDER_INTEGERS};
use super::ageing::{REPLAN, TRIGGER_LOG, are_both_violations};
use super::{Ageing, Generator, PlannerSwitches, Replicas, Servers};
use crate::SeededRng;
use crate::raw_client::Message;
use crate::side_by_side::{Comparison, SideBySide, Tally, compare, query_rows, sorted_rows};

pub const GENERATOR: Generator = Generator { name: "changes", cases: 1000, run };

/// The number of statements after which the tables are refilled.
const STATEMENTS_PER_ROUND: usize = 10;
const STATEMENTS_PER_AGEING: usize = 5;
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
const KEYED_TARGETS: &[&str] = &["plain", "parted", "triggered", "spelled", "filtered", "checked", "barrier"];
const MERGE_TARGETS: &[&str] =
    &["plain", "parted", "listed", "base", "ONLY base", "triggered", "spelled", "cascading"];
/// Deletes the audit entries that cannot be compared: PostgreSQL 15 omits or repeats rows in UPDATE's transition tables
/// when MERGE moves them to another partition.
const DELETE_MOVED_ROW_AUDITS: &str = "DELETE FROM audit WHERE what ~ '^(updated|replaced) (parted|listed) '";
/// Finds the generated columns of the inheritance parent. PostgreSQL 15 leaves them NULL when MERGE inserts into a
/// parent that has statement triggers for UPDATE.
const GENERATED_IN_PARENT: &str =
    "SELECT attname FROM pg_attribute WHERE attrelid = 'base'::regclass AND attgenerated <> ''";
const PLANNER_SWITCHES: &[&str] = &["seqscan", "hashjoin", "nestloop", "hashagg", "indexscan"];

fn run(servers: &Servers, seed: u64, cases: usize, tally: &mut Tally) -> Result<(), String> {
    let mut both = SideBySide::new(servers, include_str!("changes/tables.sql"))?;
    let mut ageing = Ageing::new(servers, seed, &[&STRICT_POLICIES, &WIDER_INTEGERS])?;
    let mut changes = ChangeGenerator { dice: SeededRng::new(seed), key_shift: 0, aged_table: "" };
    let read = |table| format!("SELECT tableoid::regclass, ageing.brief(x::text) FROM {table} x; ");
    let contents =
        TABLES.iter().map(read).collect::<String>() + "DELETE FROM audit RETURNING *; " + TRIGGER_LOG;
    ageing.age_each(&["source"], tally)?;
    let mut switches = PlannerSwitches::new(servers, seed);
    let mut replicas = Replicas::new(servers, seed)?;
    while tally.total() < cases {
        let mut history = switches.random_settings() + &changes.refill();
        both.execute(&switches.reset())?;
        both.execute(&history)?;
        changes.aged_table = *changes.dice.pick(TABLES);
        for step in 0..STATEMENTS_PER_ROUND {
            if step % STATEMENTS_PER_AGEING == 0 {
                let known = tally.history.len();
                ageing.age_each(&[changes.aged_table], tally)?;
                history.extend(tally.history[known..].iter().map(|step| format!(";\n  {step}")));
                both.postgres.query(REPLAN);
            }
            changes.key_shift = 100 << step;
            let mut statement = format!("SET LOCAL ROLE {}; {}", ageing.role(), changes.transaction());
            if servers.suite.major == 15
                && statement.contains("THEN INSERT")
                && !query_rows(&mut both.postgres, GENERATED_IN_PARENT)?.is_empty()
            {
                statement = statement.replace("MERGE INTO base ", "MERGE INTO ONLY base ");
            }
            history += &format!(";\n  {statement}");
            let answers = run_and_compare(&mut both, &statement)?;
            if statement.contains("MERGE") {
                both.execute(DELETE_MOVED_ROW_AUDITS)?;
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
        TABLES.iter().chain(VIEWS).for_each(|name| replicas.record(&format!("TABLE {name}"), sorted_rows));
        replicas.run_round(&[changes.aged_table], tally)?;
    }
    ageing.unsubscribe(tally)
}

fn run_and_compare(both: &mut SideBySide, statement: &str) -> Result<Comparison, String> {
    let [theirs, ours] = both.query_both(statement)?;
    Ok(if are_both_violations(&theirs, &ours) {
        Comparison::BothFailed
    } else {
        compare(&theirs, &ours, rows_and_tags)
    })
}

fn rows_and_tags(messages: &[Message]) -> Vec<String> {
    let tags = messages.iter().filter(|message| message.kind == b'C');
    let tags = tags.map(|tag| String::from_utf8_lossy(&tag.body).replace('\0', ""));
    tags.chain(sorted_rows(messages)).collect()
}

struct ChangeGenerator {
    dice: SeededRng,
    /// An offset that is larger than any key used so far.
    key_shift: u32,
    /// The table that has received random schema changes since the tables were last refilled.
    aged_table: &'static str,
}

impl ChangeGenerator {
    fn refill(&mut self) -> String {
        let (modulus, factor) = (self.dice.between(3, 9), self.dice.between(1, 6));
        let fill = |table| {
            format!(
                "INSERT INTO {table} (k, a, t) SELECT round(i, i % 3), nullif(i * {factor} % 7, 0), nullif(chr(97 + i % 5), 'e') \
                 FROM generate_series(0, 24) i WHERE i % {modulus} > 0; "
            )
        };
        let analyze = if self.dice.chance(10) { "ANALYZE source, plain, parted, base; " } else { "" };
        format!(
            "TRUNCATE {}; {}{analyze}TRUNCATE audit",
            TABLES.join(", "),
            TABLES.iter().map(fill).collect::<String>()
        )
    }

    fn transaction(&mut self) -> String {
        let statement = match self.dice.below(6) {
            0 => self.merge(),
            1 => format!(
                "WITH c AS ({} RETURNING x.k, x.a) INSERT INTO audit SELECT concat(c, s) FROM c LEFT JOIN source s USING (k)",
                self.change()
            ),
            2 => self.change(),
            3 => format!("{} RETURNING x.*, x", self.change()),
            _ => format!("{} RETURNING x.k, {}", self.change(), self.number(&["x"])),
        };
        match self.dice.below(3) {
            0 => format!("SET LOCAL enable_{} = off; {statement}", self.dice.pick(PLANNER_SWITCHES)),
            _ => statement,
        }
    }

    fn change(&mut self) -> String {
        let target = match self.dice.below(3) {
            0 => *self.dice.pick(VIEWS),
            1 => self.aged_table,
            _ => *self.dice.pick(TABLES),
        };
        let (own, joined) = (&["x"], &["x", "s"]);
        match self.dice.below(9) {
            0 => self.insert(
                target,
                if target.ends_with("ing") || target == "grandchild" { 0 } else { self.key_shift },
            ),
            1 | 2 => self.upsert(),
            3 | 4 => format!("UPDATE {target} x SET {} WHERE {}", self.assignments(own), self.filter(target)),
            5 | 6 => format!(
                "UPDATE {target} x SET {} FROM {} WHERE {} AND {}",
                self.assignments(joined),
                self.source(),
                self.join(),
                self.condition(joined)
            ),
            7 => format!("DELETE FROM {target} x WHERE {}", self.filter(target)),
            _ => format!(
                "DELETE FROM {target} x USING {} WHERE {} AND {}",
                self.source(),
                self.join(),
                self.condition(joined)
            ),
        }
    }

    fn target(&mut self, among: &[&'static str]) -> &'static str {
        if among.contains(&self.aged_table) && self.dice.chance(50) {
            self.aged_table
        } else {
            among[self.dice.below(among.len())]
        }
    }

    fn insert(&mut self, target: &str, shift: u32) -> String {
        let (k, a) = (self.dice.between(0, 28), self.dice.between(0, 7));
        let rows = match self.dice.below(4) {
            0 => format!("(k, a) VALUES ({k} + {shift}, {a})"),
            1 => format!("(t, k, a) VALUES (DEFAULT, {k} + {shift}, {a}), ('b', {k} + 1 + {shift}, DEFAULT)"),
            _ => format!(
                "(k, a, t) SELECT s.k + {shift}, {}, s.t FROM {} WHERE {}",
                self.number(&["s"]),
                self.source(),
                self.condition(&["s"])
            ),
        };
        format!("INSERT INTO {target} AS x {rows}")
    }

    fn upsert(&mut self) -> String {
        let (target, rows) = (self.target(KEYED_TARGETS), &["x", "excluded"]);
        let action = match self.dice.below(4) {
            0 => "DO NOTHING".into(),
            1 => format!("(k) DO UPDATE SET {}", self.assignments(rows)),
            _ => format!("(k) DO UPDATE SET {} WHERE {}", self.assignments(rows), self.condition(rows)),
        };
        format!("{} ON CONFLICT {action}", self.insert(target, 0))
    }

    fn merge(&mut self) -> String {
        let (target, rows) = (self.target(MERGE_TARGETS), &["x", "s"]);
        let mut text = format!("MERGE INTO {target} x USING {} ON s.k = x.k", self.source());
        for _ in 0..=self.dice.below(4) {
            text += &match self.dice.below(6) {
                0 => format!(" WHEN MATCHED AND {} THEN DELETE", self.condition(rows)),
                1 => format!(" WHEN MATCHED AND {} THEN DO NOTHING", self.condition(rows)),
                2 | 3 => format!(
                    " WHEN MATCHED AND {} THEN UPDATE SET {}",
                    self.condition(rows),
                    self.assignments(rows)
                ),
                _ => format!(
                    " WHEN NOT MATCHED AND {} THEN INSERT (a, k) VALUES ({}, s.k)",
                    self.condition(&["s"]),
                    self.number(&["s"])
                ),
            };
        }
        // PostgreSQL 15 can crash if two actions assign several columns from a subquery.
        let several = "(t, a) = (SELECT i.t, ";
        text.replacen(several, "a = (SELECT ", text.matches(several).count().saturating_sub(1))
    }

    /// Returns a FROM item with the alias `s`, in which `k` is unique.
    fn source(&mut self) -> String {
        match self.dice.below(7) {
            0 | 1 => format!("{} s", self.dice.pick(KEYED_TARGETS)),
            2 => format!(
                "(SELECT k, max(a) a, min(t) t FROM {} WHERE k > 0 GROUP BY k) s",
                self.dice.pick(TABLES)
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

    fn join(&mut self) -> &'static str {
        self.dice.pick::<&str>(&["s.k = x.k", "s.k = x.a", "s.k = x.k + 1", "s.k = 4"])
    }

    fn assignments(&mut self, rows: &[&str]) -> String {
        let row = *self.dice.pick(rows);
        match self.dice.below(8) {
            0 => format!("k = x.k + {}", self.key_shift),
            1 => format!("k = x.k, t = {row}.t || 'u'"),
            2 => "a = DEFAULT, t = DEFAULT".into(),
            3 => format!("(t, a) = (SELECT i.t, i.a FROM source i WHERE i.k = {row}.a)"),
            4 => format!("(a, t) = (length({row}.t), x.a)"),
            _ => format!("a = {}", self.number(rows)),
        }
    }

    /// Returns a condition that may read the target table again, in its state before the statement.
    fn filter(&mut self, target: &str) -> String {
        match self.dice.below(6) {
            0 => format!("x.k IN (SELECT i.a FROM {target} i WHERE {})", self.condition(&["i"])),
            1 => format!("x.a < (SELECT avg(i.a) FROM {target} i WHERE i.t = x.t)"),
            2 => format!("NOT EXISTS (SELECT FROM {target} i WHERE i.k = x.k - 1)"),
            _ => self.condition(&["x"]),
        }
    }

    fn condition(&mut self, rows: &[&str]) -> String {
        let (row, n) = (*self.dice.pick(rows), self.dice.between(0, 7));
        match self.dice.below(13) {
            0 => format!("{row}.k = {}", n * 3),
            1 => format!("{row}.k BETWEEN {n} AND {}", n * 4),
            2 => format!("{row}.a IS NULL"),
            3 => format!("{row}.t > 'a'"),
            4 => format!("{row}.a NOT IN (SELECT n.a FROM source n WHERE n.k < {n})"),
            5 => format!("EXISTS (SELECT FROM source n WHERE n.a = {row}.k)"),
            6 => format!("({} OR {})", self.condition(rows), self.condition(rows)),
            7 => format!("({} AND NOT {})", self.condition(rows), self.condition(rows)),
            8 => format!("{row}.a = ANY ('{{1, {n}}}')"),
            9 => format!("NOT ({row}.a = ANY ('{{}}'))"),
            10 => format!("(ARRAY[{row}.a] = '{{{n}}}' AND ARRAY[{row}.a] = '{{{}}}')", n / 2 * 2),
            _ => format!("{row}.a {} {}", self.dice.pick(&["<", "=", "<>", ">="]), self.number(rows)),
        }
    }

    fn number(&mut self, rows: &[&str]) -> String {
        let (row, n) = (*self.dice.pick(rows), self.dice.between(0, 7));
        match self.dice.below(6) {
            0 => n.to_string(),
            1 => format!("{row}.a + 1"),
            2 => format!("{row}.k % 7"),
            3 => format!("nullif({row}.a, {n})"),
            4 => format!("(SELECT count(*) FROM source n WHERE n.a = {row}.a)"),
            _ => format!("CASE WHEN {} THEN {n} ELSE {row}.a END", self.condition(rows)),
        }
    }
}
