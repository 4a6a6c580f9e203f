//! Generates nested queries with parameters, and with constructs that a planner may get wrong: NULL versus false,
//! identical calls on two levels, and results cached from one outer row or recursion step to the next.

use super::RandomQueries;
use super::nesting::TABLES;

impl RandomQueries {
    /// Returns a SELECT of two integers. It may use the integer parameters `$1` and `$2` and the array `$3`.
    pub fn parameterized(&mut self) -> String {
        self.is_varied = true;
        let depth = 1 + self.dice.below(2);
        let query = self.two_column_query(&[], depth);
        self.is_varied = false;
        query
    }

    /// Returns a SELECT of two integers that uses a construct which planners tend to get wrong. `rows` is the FROM and
    /// WHERE clauses, which provide the columns `own`.
    pub(super) fn varied_select(&mut self, own: &[String], outer: &[String], rows: &str) -> String {
        let (a, b, far) = (self.dice.pick(own), self.dice.pick(own), self.operand(outer));
        let table = self.dice.pick(TABLES);
        let window = self.dice.pick(&["count(*)", "rank()", "dense_rank()", "sum(1)"]);
        match self.dice.below(8) {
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
                let link = self.dice.pick(&[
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
            _ => format!("SELECT {a}, ({})::int {rows}", self.null_test(own, outer, 0)),
        }
    }

    /// Returns a condition that may be NULL, false or true when a column is NULL.
    pub(super) fn null_test(&mut self, own: &[String], outer: &[String], depth: usize) -> String {
        let (column, other) = (self.dice.pick(own), self.operand(&[own, outer].concat()));
        let (operator, quantifier) =
            (self.dice.pick(&["=", "=", "<>", "<"]), self.dice.pick(&["ANY", "ANY", "ALL"]));
        let suffix = self.dice.pick(&[
            "IS TRUE",
            "IS FALSE",
            "IS NOT TRUE",
            "IS NOT FALSE",
            "IS NULL",
            "IS NOT NULL",
            "= false",
        ]);
        match self.dice.below(if depth < 2 { 14 } else { 6 }) {
            0..3 => format!("{column} {operator} {quantifier} ($3)"),
            3 => format!("{column} {operator} {quantifier} (array_remove(ARRAY[{other}], NULL))"),
            4 => format!("({column}, {other}) {operator} (1, 2)"),
            5 => format!(
                "{}({column}, {other}) {operator} 1",
                self.dice.pick(&["nullif", "least", "coalesce"])
            ),
            6..9 => format!("NOT ({})", self.null_test(own, outer, depth + 1)),
            9..12 => format!("({}) {suffix}", self.null_test(own, outer, depth + 1)),
            _ => {
                let [a, b] = [(); 2].map(|()| self.null_test(own, outer, depth + 1));
                format!("({a} {} {b})", self.dice.pick(&["AND", "OR"]))
            }
        }
    }
}
