//! Generates outer joins over the typical contents of views, nested in each other: computed columns, whole rows, joins
//! and UNION ALL.

use super::RandomQueries;
use super::nesting::{SETTINGS, TABLE_NAMES};

const MAX_DEPTH: usize = 2;
/// Settings that favour an index lookup for each outer row. The tables are so small that the planner chooses lookups
/// only if `cpu_tuple_cost` is high.
pub(super) const FAVOUR_LOOKUPS_SQL: &str = "SET cpu_tuple_cost = 50; SET enable_hashjoin = off; SET enable_mergejoin = off; \
                        SET redoubt.executor = row;";

impl RandomQueries {
    /// Returns a statement over view-like subqueries, preceded by SET LOCAL commands.
    pub fn view_statement(&mut self) -> String {
        if self.rng.chance(20) {
            return self.join_using_query();
        }
        let settings = if self.rng.chance(40) { FAVOUR_LOOKUPS_SQL } else { *self.rng.pick(SETTINGS) };
        let (from, own) = self.random_view_join(0);
        let (a, b, condition) = (
            self.random_computed_column(&own),
            self.random_computed_column(&own),
            self.random_view_filter(&own),
        );
        let row = self.rng.pick(&own).trim_end_matches(['.', 'a', 'b']);
        let statement = match self.rng.next_below(12) {
            0 => format!("SELECT {a}, count({b}) FROM {from} WHERE {condition} GROUP BY 1"),
            1 => format!("SELECT DISTINCT {a} FROM {from} WHERE {condition}"),
            2 => format!("SELECT {a}, {b} FROM {from} WHERE {condition} ORDER BY 1, 2 LIMIT 3"),
            3 => format!("SELECT {row}::text, {row} IS NULL, {a} FROM {from} WHERE {condition}"),
            4 => format!("SELECT min({a}), max({a}) FROM {from} WHERE {condition}"),
            5 => format!(
                "SELECT a, EXISTS (SELECT FROM {from} WHERE {a} = o.a), b IN (SELECT {b} FROM {from}) FROM s2 o"
            ),
            6 => format!("SELECT * FROM s2 o WHERE a IN (SELECT {a} FROM {from} WHERE {condition})"),
            7 => format!(
                "DELETE FROM scratch; INSERT INTO scratch SELECT a, b FROM s2; \
                 DELETE FROM scratch o USING {from} WHERE o.a = {a} AND {condition}; TABLE scratch"
            ),
            _ => format!("SELECT {} FROM {from} WHERE {condition}", own.join(", ")),
        };
        format!("{} {statement}", settings.replace("SET", "SET LOCAL"))
    }

    /// Returns a join of view-like subqueries, and its columns.
    fn random_view_join(&mut self, depth: usize) -> (String, Vec<String>) {
        let (mut text, mut own) = self.random_view(&[], depth);
        for _ in 0..self.rng.next_below(2) + usize::from(depth == 0) {
            let join = *self.rng.pick(&["LEFT", "LEFT", "LEFT", "INNER", "INNER", "RIGHT", "FULL"]);
            let is_lateral = matches!(join, "LEFT" | "INNER") && self.rng.chance(25);
            let (item, brought) = self.random_view(if is_lateral { &own } else { &[] }, depth);
            let (near, far, other) = (self.rng.pick(&own), self.rng.pick(&brought), self.rng.pick(&brought));
            let condition = match self.rng.next_below(if join == "FULL" { 1 } else { 9 }) {
                1 => format!("{far} = {near} OR {other} = {near} + 1"),
                2 => format!("{far} BETWEEN {near} AND {near} + 1"),
                3 => format!("{far} = ANY (ARRAY[{near}, 2])"),
                4 => format!("{far} = {near} AND {}", self.random_view_filter(&brought)),
                5 => format!("{far} = 1 AND {near} = 2 OR {other} = 2 AND {near} < 2"),
                _ => format!("{far} = {near}"),
            };
            text = format!("({text} {join} JOIN {item} ON {condition})");
            own.extend(brought);
        }
        (text, own)
    }

    fn random_view(&mut self, lateral: &[String], depth: usize) -> (String, Vec<String>) {
        let item = match self.rng.next_below(8) {
            0..4 if depth < MAX_DEPTH => format!("LATERAL ({})", self.random_view_query(lateral, depth + 1)),
            4 if depth < MAX_DEPTH => {
                let [first, second] = [(); 2].map(|()| self.random_view_query(lateral, MAX_DEPTH));
                let fence = self.rng.pick(&["", "", "ORDER BY 1, 2 LIMIT 2", "GROUP BY 1, 2"]);
                format!("LATERAL ({first} UNION ALL ({second} {fence}))")
            }
            5 => "(SELECT a, b FROM t1 UNION ALL SELECT k, a FROM t3)".into(),
            _ => self.rng.pick(TABLE_NAMES).to_string(),
        };
        let name = self.next_alias();
        (format!("{item} {name}(a, b)"), vec![format!("{name}.a"), format!("{name}.b")])
    }

    fn random_view_query(&mut self, lateral: &[String], depth: usize) -> String {
        let (from, own) = self.random_view_join(depth);
        let (a, b) =
            (self.random_computed_column(&own), self.random_computed_column(&[&own, lateral].concat()));
        let condition = match lateral {
            _ if self.rng.chance(25) => return format!("SELECT {a}, {b} FROM {from}"),
            [] => self.random_view_filter(&own),
            _ => format!("{} = {}", self.rng.pick(&own), self.random_operand(lateral)),
        };
        format!("SELECT {a}, {b} FROM {from} WHERE {condition}")
    }

    fn random_computed_column(&mut self, columns: &[String]) -> String {
        let (column, other) = (self.rng.pick(columns), self.random_operand(columns));
        match self.rng.next_below(12) {
            0 | 1 => format!("coalesce({column}, {other})"),
            2 => format!("({column} + 1)"),
            3 => format!("({column} IS NULL)::int"),
            4 => format!("{}::int", self.rng.between(0, 3)),
            5 => format!("CASE {column} WHEN 1 THEN {other} ELSE 2 END"),
            _ => column.clone(),
        }
    }

    fn random_view_filter(&mut self, columns: &[String]) -> String {
        let (value, other) = (self.random_computed_column(columns), self.random_operand(columns));
        match self.rng.next_below(16) {
            0 => format!("{value} IS NULL"),
            1 => format!("{value} = {other}"),
            2 => format!("{value} = 1"),
            3 => format!("{value} IS DISTINCT FROM {other}"),
            4 => format!("{value} <@ int4range(1, {})", self.rng.pick(&["3", "NULL"])),
            5 => format!("{}EXISTS (SELECT FROM s3 y WHERE y.a = {value})", self.rng.pick(&["", "NOT "])),
            6 => format!(
                "EXISTS (SELECT FROM s3 y WHERE y.a = {value} AND {}EXISTS (SELECT FROM s2 z WHERE z.b = {other}))",
                self.rng.pick(&["", "NOT "])
            ),
            _ => "true".into(),
        }
    }
}
