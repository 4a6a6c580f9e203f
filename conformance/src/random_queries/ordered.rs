//! Generates queries whose ORDER BY fully determines the order of their rows. They sort by columns that joins and
//! conditions make equal, over inputs that are already sorted, so that the planner sorts by other columns or not at
//! all.

use super::RandomQueries;
use super::nesting::SETTINGS;

/// Tables with the integer columns `a` and `b`.
const TABLE_NAMES: &[&str] = &["t1", "t2", "s1", "s2", "parts", "elder"];
/// Settings that select Redoubt's executor. PostgreSQL accepts them as placeholder settings and ignores them.
const EXECUTOR_SETTINGS: &[&str] = &["executor = row", "executor = datafusion", "datafusion_above_cost = 0"];

impl RandomQueries {
    /// Returns a query whose rows must be in the same order on every server.
    pub(crate) fn ordered_query(&mut self) -> String {
        if self.rng.chance(10) {
            return self.ordered_merged_columns_query();
        }
        let (from, mut columns) = self.random_from_and_where();
        let (value, mut keys) = (self.rng.pick(&columns).clone(), Vec::new());
        while !columns.is_empty() && (keys.is_empty() || self.rng.chance(40)) {
            let key = self.rng.pick(&columns).clone();
            columns.retain(|column| *column != key);
            keys.push(key);
        }
        let order = keys
            .iter()
            .map(|key| format!("{key}{}", self.random_sort_direction()))
            .collect::<Vec<_>>()
            .join(", ");
        let by = self.rng.next_below(keys.len());
        keys.rotate_left(by);
        let keys = keys.join(", ");
        let query = match self.rng.next_below(8) {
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
        let settings =
            format!("SET redoubt.{}; {}", self.rng.pick(EXECUTOR_SETTINGS), self.rng.pick(SETTINGS));
        format!(
            "{} {query}{}",
            settings.replace("SET", "SET LOCAL"),
            self.rng.pick(&["", "", "", " LIMIT 5"])
        )
    }

    /// Returns FROM and WHERE clauses, and the values that can be selected from them. Values used in join conditions
    /// are listed twice, so that they are picked more often.
    fn random_from_and_where(&mut self) -> (String, Vec<String>) {
        let (mut from, mut columns) = self.random_sorted_input();
        let mut conditions = vec!["true".to_string()];
        for _ in 0..self.rng.next_below(3) {
            let (input, own) = self.random_sorted_input();
            let (left, right) = (self.rng.pick(&columns).clone(), self.rng.pick(&own).clone());
            let link = format!("{left} {} {right}", self.rng.pick(&["=", "=", "<"]));
            match *self.rng.pick(&["JOIN", "JOIN", "JOIN", "LEFT JOIN", "RIGHT JOIN", "EXISTS", "NOT EXISTS"])
            {
                join if join.ends_with("JOIN") => {
                    from = format!("{from} {join} {input} ON {link}");
                    columns.extend(own.into_iter().chain([left, right]));
                }
                test => conditions.push(format!("{test} (SELECT FROM {input} WHERE {link})")),
            }
        }
        if self.rng.chance(25) {
            conditions.push(format!("{} = 1", self.rng.pick(&columns)));
        }
        (format!("{from} WHERE {}", conditions.join(" AND ")), columns)
    }

    fn random_sorted_input(&mut self) -> (String, Vec<String>) {
        let (table, name, direction) =
            (*self.rng.pick(TABLE_NAMES), self.next_alias(), self.random_sort_direction());
        let (first, second) = *self.rng.pick(&[("a", "b"), ("b", "a")]);
        let sorted = format!("a, b FROM {table} ORDER BY {first}{direction}, {second}");
        let input = match self.rng.next_below(7) {
            0 | 1 => format!("(SELECT {sorted})"),
            2 => format!("(SELECT {sorted} LIMIT 20)"),
            3 => format!("(SELECT DISTINCT ON ({first}) {sorted})"),
            _ => table.into(),
        };
        (format!("{input} {name}"), ["a", "b", "a / 2"].map(|column| format!("{name}.{column}")).into())
    }

    fn random_sort_direction(&mut self) -> &'static str {
        ["", "", "", " DESC", " NULLS FIRST"][self.rng.next_below(5)]
    }
}
