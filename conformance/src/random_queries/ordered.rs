//! Generates queries whose ORDER BY fully determines the order of their rows. They sort by columns that joins and
//! conditions make equal, over inputs that are already sorted, so that the planner sorts by other columns or not at
//! all.

use super::RandomQueries;
use super::nesting::SETTINGS;

/// Tables with the integer columns `a` and `b`.
const TABLES: &[&str] = &["t1", "t2", "s1", "s2", "parts", "elder"];
/// Settings that select the executor. PostgreSQL accepts them as placeholders.
const EXECUTORS: &[&str] = &["executor = row", "executor = datafusion", "datafusion_above_cost = 0"];

impl RandomQueries {
    /// Returns a query whose rows must be in the same order on every server.
    pub(crate) fn ordered_query(&mut self) -> String {
        if self.dice.chance(10) {
            return self.ordered_by_merged_columns();
        }
        let (from, mut columns) = self.from_and_where();
        let (value, mut keys) = (self.dice.pick(&columns).clone(), Vec::new());
        while !columns.is_empty() && (keys.is_empty() || self.dice.chance(40)) {
            let key = self.dice.pick(&columns).clone();
            columns.retain(|column| *column != key);
            keys.push(key);
        }
        let order =
            keys.iter().map(|key| format!("{key}{}", self.direction())).collect::<Vec<_>>().join(", ");
        let by = self.dice.below(keys.len());
        keys.rotate_left(by);
        let keys = keys.join(", ");
        let query = match self.dice.below(8) {
            0 => format!("SELECT {keys} FROM {from} ORDER BY {order}"),
            1 => format!("SELECT DISTINCT {keys} FROM {from} ORDER BY {order}"),
            2 => format!(
                "SELECT DISTINCT ON ({keys}) {keys}, {value} FROM {from} ORDER BY {order}, {value} DESC"
            ),
            3 => format!("SELECT {keys} FROM {from} GROUP BY {keys} ORDER BY {order}"),
            4 => {
                format!("SELECT {keys}, count(DISTINCT {value}) FROM {from} GROUP BY {keys} ORDER BY {order}")
            }
            5 => format!("SELECT {keys}, rank() OVER (ORDER BY {keys}) FROM {from} ORDER BY {order}"),
            6 => format!(
                "SELECT sum(count(*)) OVER (ORDER BY {keys}) FROM {from} GROUP BY {keys} ORDER BY {order}"
            ),
            _ => format!("SELECT array_agg(v) FROM (SELECT {value} AS v FROM {from} ORDER BY {order}, v) s"),
        };
        let settings = format!("SET redoubt.{}; {}", self.dice.pick(EXECUTORS), self.dice.pick(SETTINGS));
        format!(
            "{} {query}{}",
            settings.replace("SET", "SET LOCAL"),
            self.dice.pick(&["", "", "", " LIMIT 5"])
        )
    }

    /// Returns FROM and WHERE clauses, and the values that can be selected from them. Values used in join conditions
    /// are listed twice.
    fn from_and_where(&mut self) -> (String, Vec<String>) {
        let (mut from, mut columns) = self.sorted_input();
        let mut conditions = vec!["true".to_string()];
        for _ in 0..self.dice.below(3) {
            let (input, own) = self.sorted_input();
            let (left, right) = (self.dice.pick(&columns).clone(), self.dice.pick(&own).clone());
            let link = format!("{left} {} {right}", self.dice.pick(&["=", "=", "<"]));
            match *self.dice.pick(&[
                "JOIN",
                "JOIN",
                "JOIN",
                "LEFT JOIN",
                "RIGHT JOIN",
                "EXISTS",
                "NOT EXISTS",
            ]) {
                join if join.ends_with("JOIN") => {
                    from = format!("{from} {join} {input} ON {link}");
                    columns.extend(own.into_iter().chain([left, right]));
                }
                test => conditions.push(format!("{test} (SELECT FROM {input} WHERE {link})")),
            }
        }
        if self.dice.chance(25) {
            conditions.push(format!("{} = 1", self.dice.pick(&columns)));
        }
        (format!("{from} WHERE {}", conditions.join(" AND ")), columns)
    }

    fn sorted_input(&mut self) -> (String, Vec<String>) {
        let (table, name, direction) = (*self.dice.pick(TABLES), self.next_alias(), self.direction());
        let (first, second) = *self.dice.pick(&[("a", "b"), ("b", "a")]);
        let sorted = format!("a, b FROM {table} ORDER BY {first}{direction}, {second}");
        let input = match self.dice.below(7) {
            0 | 1 => format!("(SELECT {sorted})"),
            2 => format!("(SELECT {sorted} LIMIT 20)"),
            3 => format!("(SELECT DISTINCT ON ({first}) {sorted})"),
            _ => table.into(),
        };
        (format!("{input} {name}"), ["a", "b", "a / 2"].map(|column| format!("{name}.{column}")).into())
    }

    fn direction(&mut self) -> &'static str {
        ["", "", "", " DESC", " NULLS FIRST"][self.dice.below(5)]
    }
}
