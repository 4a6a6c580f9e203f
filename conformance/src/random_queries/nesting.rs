//! Generates queries that exercise the planner's transformations: nested subqueries of every kind, mostly over integer
//! columns, that refer to any enclosing level. Their conditions are often true, so that a lost reference changes the
//! result.

use super::RandomQueries;

/// Tables with two integer columns and a few rows.
pub(super) const TABLE_NAMES: &[&str] = &["s1", "s2", "s3", "parts", "elder", "both_sides"];
const OPERATORS: &[&str] = &["=", "=", "=", "=", "<", ">=", "<>"];
const MAX_DEPTH: usize = 3;

/// Planner settings to choose from. PostgreSQL accepts the Redoubt-specific setting as a placeholder and ignores it.
pub(super) const SETTINGS: &[&str] = &[
    "",
    "",
    "SET enable_hashjoin = off;",
    "SET enable_nestloop = off;",
    "SET enable_hashjoin = off; SET enable_nestloop = off; SET enable_hashagg = off;",
    "SET enable_seqscan = off;",
    "SET enable_nestloop = off; SET enable_mergejoin = off; SET enable_sort = off;",
    "SET enable_hashjoin = off; SET enable_mergejoin = off; SET enable_material = off;",
    "SET join_collapse_limit = 1; SET from_collapse_limit = 1;",
    "SET redoubt.datafusion_above_cost = 0;",
];

impl RandomQueries {
    /// Returns a statement with nested subqueries, preceded by SET LOCAL commands.
    pub(super) fn nested_statement(&mut self) -> String {
        let settings = self.rng.pick(SETTINGS).replace("SET", "SET LOCAL");
        let statement = match self.rng.next_below(20) {
            0..3 => self.random_modification(),
            // A view is stored as text, which must have the same meaning as the query.
            3 | 4 => {
                format!(
                    "CREATE VIEW v (x, y) AS {}; TABLE v; DROP VIEW v",
                    self.random_two_column_query(&[], 0)
                )
            }
            _ => self.random_two_column_query(&[], 0),
        };
        format!("{settings} {statement}")
    }

    /// Returns statements that change a fresh copy of a table and then show its rows. The new values do not depend on
    /// which row of a join comes first.
    fn random_modification(&mut self) -> String {
        let (table, name) = (*self.rng.pick(&["scratch", "scratch_parts"]), self.next_alias());
        let own = [format!("{name}.a"), format!("{name}.b")];
        let (from, others) = self.random_join_tree(&[], 1);
        let (value, alone) = (self.random_term(&own, &[], 0), self.random_predicate(&own, &[], 0));
        let link = format!("{} = {}", self.rng.pick(&own), self.rng.pick(&others));
        let joined = format!("{link} AND {}", self.random_predicate(&[&own[..], &others].concat(), &[], 1));
        let change = match self.rng.next_below(6) {
            0 => format!("UPDATE {table} {name} SET a = {value} WHERE {alone}"),
            1 => format!("UPDATE {table} {name} SET a = {value}, b = {name}.a FROM {from} WHERE {joined}"),
            2 => format!("DELETE FROM {table} {name} WHERE {alone}"),
            3 => format!("DELETE FROM {table} {name} USING {from} WHERE {joined}"),
            4 => {
                format!("UPDATE {table} {name} SET (b, a) = ({} LIMIT 1)", self.random_sorted_query(&own, 1))
            }
            _ => format!(
                "MERGE INTO {table} {name} USING (SELECT DISTINCT z.a FROM ({}) z(a, b)) m ON m.a = {name}.a \
                 WHEN MATCHED AND {alone} THEN DELETE WHEN MATCHED THEN UPDATE SET a = {value} \
                 WHEN NOT MATCHED THEN INSERT VALUES (m.a, 9)",
                self.random_two_column_query(&[], 1)
            ),
        };
        format!("DELETE FROM {table}; INSERT INTO {table} SELECT a, b FROM s2; {change}; TABLE {table}")
    }

    fn random_sorted_query(&mut self, outer: &[String], depth: usize) -> String {
        format!("SELECT * FROM ({}) z(a, b) ORDER BY 1, 2", self.random_two_column_query(outer, depth))
    }

    pub(super) fn random_two_column_query(&mut self, outer: &[String], depth: usize) -> String {
        let (from, own) = self.random_join_tree(outer, depth);
        let mut rows = format!("FROM {from}");
        for word in ["WHERE", "AND"].into_iter().take(self.rng.next_below(3)) {
            rows += &format!(" {word} {}", self.random_predicate(&own, outer, depth));
        }
        let (a, b) = (self.rng.pick(&own).clone(), self.random_term(&own, outer, depth));
        let other = self.rng.pick(&own).clone();
        let (near, far) = (self.random_operand(&[&own, outer].concat()), self.random_operand(outer));
        if self.uses_extra_constructs && self.rng.chance(25) {
            return self.select_with_extra_construct(&own, outer, &rows);
        }
        match self.rng.next_below(36) {
            0 => format!("SELECT DISTINCT {a}, {b} {rows}"),
            1 => format!("SELECT {a}, count({other})::int {rows} GROUP BY 1"),
            2 => format!("SELECT min({a}), count(*)::int {rows}"),
            3 => format!("SELECT {a}, max({other}) {rows} GROUP BY ROLLUP (1)"),
            4 => format!("SELECT {a}, {b} {rows} ORDER BY 1, 2 LIMIT {}", self.rng.between(1, 4)),
            5 => format!("SELECT {a}, {b} {rows} OFFSET 0"),
            6 => format!("SELECT {a}, (rank() OVER (PARTITION BY {a} ORDER BY {other}))::int {rows}"),
            7 => format!("SELECT DISTINCT ON (1) {a}, {other} {rows} ORDER BY 1, 2"),
            8 | 9 if depth < MAX_DEPTH => {
                let operation = *self.rng.pick(&[
                    "UNION ALL",
                    "UNION ALL",
                    "UNION",
                    "EXCEPT",
                    "EXCEPT ALL",
                    "INTERSECT",
                    "INTERSECT ALL",
                ]);
                format!(
                    "(SELECT {a}, {b} {rows}) {operation} ({})",
                    self.random_two_column_query(outer, depth + 1)
                )
            }
            10 => format!(
                "SELECT {near}::int, sum({a} + {far})::int {rows} GROUP BY 1 HAVING count({a}) <> {far}"
            ),
            11 => format!("SELECT max({a}) FILTER (WHERE {other} <> {far}), count(DISTINCT {a})::int {rows}"),
            12 => format!("SELECT {a}, grouping({other}) + {far} {rows} GROUP BY CUBE ({a}, {other})"),
            13 => {
                format!("SELECT {a}, (sum({other}) OVER (PARTITION BY {near}::int ORDER BY {a}))::int {rows}")
            }
            14 => format!("SELECT {near}::int, {a} {rows} ORDER BY 1 DESC, 2 LIMIT abs({far}) OFFSET 1"),
            15 => format!("SELECT {a}, generate_series({near}, 2) {rows}"),
            16 => format!("SELECT {near}::int, {a} {rows} ORDER BY 1 FETCH FIRST 2 ROWS WITH TIES"),
            17 => format!("SELECT max({a}), min({a}) + {far} {rows}"),
            18 => format!(
                "WITH RECURSIVE c(a, b) AS (SELECT {a}, {b} {rows} UNION SELECT y.b, {far} FROM c JOIN s2 y USING (a)) TABLE c"
            ),
            19 => format!(
                "WITH c(a, b) AS (SELECT {a}, {b} {rows}) SELECT a, (SELECT count(*)::int FROM c d WHERE d.b <= c.a) FROM c"
            ),
            _ => format!("SELECT {a}, {b} {rows}"),
        }
    }

    /// Returns a random join tree and its columns.
    fn random_join_tree(&mut self, outer: &[String], depth: usize) -> (String, Vec<String>) {
        let (mut text, mut own) = self.random_relation(outer, &[], depth);
        for _ in 0..self.rng.next_below(MAX_DEPTH - depth.min(2)) {
            let join = *self.rng.pick(&["JOIN", "JOIN", "LEFT JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"]);
            let beside = if join.starts_with(['J', 'L']) { own.clone() } else { Vec::new() };
            let (item, brought) = match self.rng.chance(12) && depth < MAX_DEPTH {
                true => self.random_join_tree(&[outer, &beside].concat(), depth + 1),
                false => self.random_relation(outer, &beside, depth),
            };
            let mut equality = format!("{} = {}", self.rng.pick(&own), self.rng.pick(&brought));
            if self.rng.chance(15) {
                equality += &format!(" + {}", self.random_operand(outer));
            }
            own.extend(brought);
            let condition = match self.rng.next_below(6) {
                _ if join == "FULL JOIN" => equality,
                0 => "true".into(),
                1 => self.random_predicate(&own, outer, depth + 1),
                2 => format!("{equality} AND {}", self.random_predicate(&own, outer, depth + 1)),
                _ => equality,
            };
            text = format!("({text} {join} {item} ON {condition})");
        }
        (text, own)
    }

    fn random_relation(
        &mut self,
        outer: &[String],
        lateral: &[String],
        depth: usize,
    ) -> (String, Vec<String>) {
        let (name, visible) = (self.next_alias(), [outer, lateral].concat());
        let item = match self.rng.next_below(24) {
            0..7 if depth < MAX_DEPTH => {
                format!("LATERAL ({})", self.random_two_column_query(&visible, depth + 1))
            }
            7 if depth < MAX_DEPTH => {
                let query = self.random_two_column_query(&visible, depth + 1);
                format!("LATERAL (WITH w AS {}MATERIALIZED ({query}) TABLE w)", self.rng.pick(&["", "NOT "]))
            }
            8 => format!(
                "LATERAL (SELECT {}, {})",
                self.random_operand(&visible),
                self.random_operand(&visible)
            ),
            9 => format!(
                "LATERAL (VALUES ({}, 1), (2, {}))",
                self.random_operand(&visible),
                self.random_operand(&visible)
            ),
            10 => format!(
                "unnest(ARRAY[{}, 2], ARRAY[{}])",
                self.random_operand(&visible),
                self.random_operand(&visible)
            ),
            11 => format!("rows_from({})", self.random_operand(&visible)),
            12 => {
                let (left, right) = (*self.rng.pick(TABLE_NAMES), *self.rng.pick(TABLE_NAMES));
                format!(
                    "({left} x {} JOIN {right} y USING (a, b))",
                    self.rng.pick(&["LEFT", "RIGHT", "FULL"])
                )
            }
            _ => self.rng.pick(TABLE_NAMES).to_string(),
        };
        (format!("{item} {name}(a, b)"), vec![format!("{name}.a"), format!("{name}.b")])
    }

    pub(super) fn random_operand(&mut self, columns: &[String]) -> String {
        match columns.is_empty() || self.rng.chance(15) {
            true if self.uses_extra_constructs && self.rng.chance(50) => {
                format!("${}", self.rng.between(1, 2))
            }
            true => self.rng.between(0, 3).to_string(),
            false => self.rng.pick(columns).clone(),
        }
    }

    fn random_term(&mut self, own: &[String], outer: &[String], depth: usize) -> String {
        let columns = if outer.is_empty() || self.rng.chance(50) { own } else { outer };
        match self.rng.next_below(18) {
            0 => format!("coalesce({}, {})", self.random_operand(own), self.random_operand(columns)),
            1 => format!("({} + 1)", self.random_operand(columns)),
            2 if depth < MAX_DEPTH => {
                let query = self.random_two_column_query(&[own, outer].concat(), depth + 1);
                format!("(SELECT {} FROM ({query}) z(a, b))", self.rng.pick(&["max(z.a)", "count(z.b)::int"]))
            }
            3 if depth < MAX_DEPTH => {
                format!(
                    "CASE WHEN {} THEN {} ELSE 1 END",
                    self.random_predicate(own, outer, depth + 1),
                    self.random_operand(columns)
                )
            }
            4 if depth < MAX_DEPTH => {
                format!(
                    "(ARRAY(SELECT y.b FROM ({}) y ORDER BY 1))[2]",
                    self.random_sorted_query(&[own, outer].concat(), depth + 1)
                )
            }
            _ => format!("{}::int", self.random_operand(columns)),
        }
    }

    fn random_predicate(&mut self, own: &[String], outer: &[String], depth: usize) -> String {
        if self.uses_extra_constructs && self.rng.chance(25) {
            return format!("{}({})", super::NULL_TEST_MARKER, self.random_null_test(own, outer, 0));
        }
        let (column, operator) = (self.rng.pick(own).clone(), *self.rng.pick(OPERATORS));
        let (not, quantifier) = (*self.rng.pick(&["", "", "NOT "]), *self.rng.pick(&["ANY", "ANY", "ALL"]));
        let roll = self.rng.next_below(if depth < MAX_DEPTH { 20 } else { 10 });
        // Often the subquery does not refer to this level, so that it can become a join.
        let visible = if self.rng.chance(50) { [own, outer].concat() } else { outer.to_vec() };
        match roll {
            0 => format!("{column} IS {not}NULL"),
            1 => format!("({} OR {column} IS NULL)", self.random_predicate(own, outer, depth + 1)),
            2 => format!("{} {operator} {}", self.random_operand(outer), self.random_operand(outer)),
            3 => format!("{column} IS {not}DISTINCT FROM {}", self.random_term(own, outer, depth)),
            4 => format!("{column} {not}IN ({}, {})", self.random_operand(own), self.random_operand(outer)),
            5..10 => format!("{column} {operator} {}", self.random_term(own, outer, depth)),
            10..14 => {
                let query = self.random_two_column_query(&visible, depth + 1);
                format!("{not}{column} {operator} {quantifier} (SELECT z.a FROM ({query}) z(a, b))")
            }
            14..16 => {
                let (other, query) =
                    (self.random_operand(own), self.random_two_column_query(&visible, depth + 1));
                format!("{not}({column}, {other}) {operator} {quantifier} ({query})")
            }
            _ => {
                let (from, inner) = self.random_join_tree(&visible, depth + 1);
                let more = self.random_predicate(&inner, &[own, outer].concat(), depth + 1);
                let link = self.rng.pick(&inner);
                format!("{not}EXISTS (SELECT FROM {from} WHERE {link} {operator} {column} AND {more})")
            }
        }
    }
}
