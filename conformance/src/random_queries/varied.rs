//! Generates nested queries with parameters, and with constructs that a planner may get wrong: NULL versus false,
//! identical calls on two levels, and results cached from one outer row or recursion step to the next.

use super::RandomQueries;
use super::nesting::TABLE_NAMES;

impl RandomQueries {
    /// Returns a SELECT of two integers. It may use the integer parameters `$1` and `$2` and the array `$3`.
    pub fn parameterized_query(&mut self) -> String {
        self.uses_extra_constructs = true;
        let depth = 1 + self.rng.next_below(2);
        let query = self.random_two_column_query(&[], depth);
        self.uses_extra_constructs = false;
        query
    }

    /// Returns a SELECT of two integers that uses a construct which planners tend to get wrong. `rows` is the text of
    /// its FROM and WHERE clauses, and `own` lists the columns that they provide.
    pub(super) fn select_with_extra_construct(
        &mut self,
        own: &[String],
        outer: &[String],
        rows: &str,
    ) -> String {
        let (a, b, far) = (self.rng.pick(own), self.rng.pick(own), self.random_operand(outer));
        let table = self.rng.pick(TABLE_NAMES);
        let window = self.rng.pick(&["count(*)", "rank()", "dense_rank()", "sum(1)"]);
        match self.rng.next_below(8) {
            0 => format!(
                "SELECT {window} OVER (ORDER BY {a})::int, \
                 (SELECT {window} OVER (ORDER BY y.a)::int FROM {table} y WHERE y.b <> {b} ORDER BY 1 DESC LIMIT 1) {rows}"
            ),
            1 => format!(
                "SELECT generate_series({a}, 2), cardinality(ARRAY(SELECT generate_series({a}, 2))) {rows}"
            ),
            2 => format!(
                "SELECT count(*)::int, (SELECT count(*)::int FROM {table} y WHERE y.a < max({a})) {rows} GROUP BY {b}"
            ),
            3 | 4 => {
                let link = self.rng.pick(&[
"y.a = (SELECT max(b) FROM p)",
"y.a = ANY (ARRAY(SELECT b FROM p))",
"y.a NOT IN (SELECT b FROM p)",
"EXISTS (SELECT FROM p WHERE b > 1)",
"CASE WHEN EXISTS (SELECT FROM p WHERE a > 0) THEN y.a IN (SELECT b FROM p) ELSE y.b > 1 END",
]);
                format!(
                    "WITH RECURSIVE c(a, b) AS (SELECT 0, {a} {rows} UNION (WITH p AS (SELECT * FROM c WHERE a < 3) \
                     SELECT (SELECT max(a) + 1 FROM p), y.b FROM {table} y WHERE {link})) TABLE c"
                )
            }
            5 => format!(
                "WITH c(a, b) AS MATERIALIZED (SELECT {a}, {b} + {far} {rows}) \
                 SELECT (SELECT min(b) FROM c), (SELECT count(*)::int FROM c JOIN c d USING (a) WHERE c.a > y.a) FROM {table} y"
            ),
            6 => format!(
                "SELECT {a}, (SELECT max(y.b) FROM {table} y WHERE y.a <= (SELECT min(a) FROM s2 WHERE b > {b} - {far})) {rows}"
            ),
            _ => format!("SELECT {a}, ({})::int {rows}", self.random_null_test(own, outer, 0)),
        }
    }

    /// Returns a random condition that, depending on its form, evaluates to NULL, false or true when a column is NULL.
    pub(super) fn random_null_test(&mut self, own: &[String], outer: &[String], depth: usize) -> String {
        let (column, other) = (self.rng.pick(own), self.random_operand(&[own, outer].concat()));
        let (operator, quantifier) =
            (self.rng.pick(&["=", "=", "<>", "<"]), self.rng.pick(&["ANY", "ANY", "ALL"]));
        let suffix = self.rng.pick(&[
            "IS TRUE",
            "IS FALSE",
            "IS NOT TRUE",
            "IS NOT FALSE",
            "IS NULL",
            "IS NOT NULL",
            "= false",
        ]);
        match self.rng.next_below(if depth < 2 { 14 } else { 6 }) {
            0..3 => format!("{column} {operator} {quantifier} ($3)"),
            3 => format!("{column} {operator} {quantifier} (array_remove(ARRAY[{other}], NULL))"),
            4 => format!("({column}, {other}) {operator} (1, 2)"),
            5 => {
                format!("{}({column}, {other}) {operator} 1", self.rng.pick(&["nullif", "least", "coalesce"]))
            }
            6..9 => format!("NOT ({})", self.random_null_test(own, outer, depth + 1)),
            9..12 => format!("({}) {suffix}", self.random_null_test(own, outer, depth + 1)),
            _ => {
                let [a, b] = [(); 2].map(|()| self.random_null_test(own, outer, depth + 1));
                format!("({a} {} {b})", self.rng.pick(&["AND", "OR"]))
            }
        }
    }
}
