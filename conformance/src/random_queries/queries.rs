//! Generates whole SELECT queries and their FROM clauses.

use super::{RandomQueries, Scope, TABLE_COLUMNS, ValueType};

/// Templates of window function calls. `#` stands for an integer expression, and `%` for a numeric one.
#[rustfmt::skip]
const WINDOW_FUNCTIONS: &[&str] = &[
    "row_number()", "rank()", "dense_rank()", "percent_rank()", "cume_dist()", "ntile(3)", "lag(#)", "lead(#, 2, -1)",
    "first_value(#)", "last_value(#)", "nth_value(#, 2)", "count(*)", "count(#)", "sum(#)", "avg(#)", "min(#)", "max(#)",
    "sum(%)", "avg(%)", "sum(%) FILTER (WHERE # > 2)",
];
const WINDOW_FRAMES: &[(&str, &str)] = &[
    ("UNBOUNDED PRECEDING", "CURRENT ROW"),
    ("UNBOUNDED PRECEDING", "UNBOUNDED FOLLOWING"),
    ("1 PRECEDING", "CURRENT ROW"),
    ("3 PRECEDING", "2 PRECEDING"),
    ("2 PRECEDING", "3 FOLLOWING"),
    ("1 FOLLOWING", "UNBOUNDED FOLLOWING"),
];

impl RandomQueries {
    /// Returns a SELECT with result columns of these types. `outer` has the columns of the enclosing queries.
    pub(super) fn random_select(&mut self, outer: &Scope, depth: usize, kinds: &[ValueType]) -> String {
        let (from, scope) = self.random_from_clause(outer, depth);
        let condition = match self.rng.chance(75) {
            true => format!(" WHERE {}", self.random_condition(&scope, 1)),
            false => String::new(),
        };
        let rows = format!("{from}{condition}");
        match self.rng.next_below(100) {
            0..25 if depth < 3 => self.random_grouped_select(&rows, &scope, kinds),
            25..37 if depth == 0 => self.random_window_select(&rows, &scope, kinds),
            roll => {
                let results: Vec<String> =
                    kinds.iter().map(|kind| self.random_value(*kind, &scope, 0)).collect();
                let distinct = if roll < 50 { "DISTINCT " } else { "" };
                let query = format!("SELECT {distinct}{} FROM {rows}", results.join(", "));
                if depth > 1 || !self.rng.chance(12) {
                    return query;
                }
                const SET_OPERATIONS: &[&str] =
                    &["UNION", "UNION ALL", "INTERSECT", "EXCEPT", "EXCEPT ALL", "INTERSECT ALL"];
                let operation = *self.rng.pick(SET_OPERATIONS);
                format!("({query}) {operation} ({})", self.random_select(outer, depth + 1, kinds))
            }
        }
    }

    /// Returns a chain of outer joins over tables of very different sizes, which the planner is likely to reorder.
    pub(super) fn random_join_chain(&mut self) -> String {
        const JOIN_ITEMS: &[&str] = &[
            "t1",
            "t2",
            "t3",
            "(SELECT a FROM t1 WHERE a = 3)",
            "(SELECT a FROM t3 WHERE k < 3)",
            "(SELECT a FROM t1 UNION ALL SELECT k FROM t3)",
        ];
        let (mut results, mut from) = ("count(*)".to_owned(), "t2 j0".to_owned());
        for at in 1..=self.rng.between(2, 4) {
            let (join, item) = (
                self.rng.pick(&["LEFT", "LEFT", "LEFT", "INNER", "RIGHT", "FULL"]),
                self.rng.pick(JOIN_ITEMS),
            );
            from += &format!(
                " {join} JOIN {item} j{at} ON j{at}.a = j{}.a",
                self.rng.between((at - 2).max(0), at - 1)
            );
            if self.rng.chance(70) {
                results += &format!(", sum(j{at}.a)");
            }
        }
        format!(
            "SELECT {results} FROM {from}{}",
            self.rng.pick(&["", "", " WHERE j0.a = 7", " WHERE j1.a IS NULL"])
        )
    }

    fn random_grouped_select(&mut self, rows: &str, scope: &Scope, kinds: &[ValueType]) -> String {
        let groupable: Vec<_> =
            scope.local_columns.iter().filter(|(_, kind)| *kind != ValueType::Json).cloned().collect();
        let mut keys: Vec<(String, ValueType)> = Vec::new();
        for _ in 0..self.rng.next_below(3) {
            let key = self.rng.pick(&groupable).clone();
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        let mut results = Vec::new();
        for kind in kinds {
            let key = keys.iter().find(|(_, of)| of == kind).filter(|_| self.rng.chance(70));
            results.push(key.map_or_else(|| self.random_aggregate(*kind, scope), |(name, _)| name.clone()));
        }
        let mut query = format!("SELECT {} FROM {rows}", results.join(", "));
        if keys.is_empty() {
            return query;
        }
        let names = keys.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ");
        query += " GROUP BY ";
        query += &match self.rng.next_below(5) {
            0 => format!("ROLLUP ({names})"),
            1 => format!("CUBE ({names})"),
            2 => format!("GROUPING SETS (({names}), ())"),
            _ => names,
        };
        if self.rng.chance(25) {
            query += " HAVING count(*) > 1";
        }
        query
    }

    fn random_window_select(&mut self, rows: &str, scope: &Scope, kinds: &[ValueType]) -> String {
        let mut results: Vec<String> = kinds.iter().map(|kind| self.random_value(*kind, scope, 0)).collect();
        let partition = self.rng.pick(&scope.local_columns).0.clone();
        // Rows that are equal in all these columns are indistinguishable, so their order does not affect the result.
        let order: Vec<&str> = scope
            .local_columns
            .iter()
            .filter(|(_, kind)| *kind != ValueType::Json)
            .map(|(name, _)| name.as_str())
            .collect();
        let order = order.join(", ");
        let argument = self.random_value(
            ValueType::Int,
            &Scope { local_columns: scope.local_columns.clone(), outer_columns: Vec::new() },
            9,
        );
        let number = self.random_value(
            ValueType::Numeric,
            &Scope { local_columns: scope.local_columns.clone(), outer_columns: Vec::new() },
            9,
        );
        let function = self.rng.pick(WINDOW_FUNCTIONS).replace('#', &argument).replace('%', &number);
        let (start, end) = *self.rng.pick(WINDOW_FRAMES);
        let frame = format!("{} BETWEEN {start} AND {end}", self.rng.pick(&["ROWS", "GROUPS"]));
        results.push(format!("{function} OVER (PARTITION BY {partition} ORDER BY {order} {frame})"));
        format!("SELECT {} FROM {rows}", results.join(", "))
    }

    /// Returns a random FROM clause and the scope of its columns.
    pub(super) fn random_from_clause(&mut self, outer: &Scope, depth: usize) -> (String, Scope) {
        let (mut text, mut columns) = self.random_from_item(depth);
        for joins in 0..self.rng.next_below(if depth < 2 { 3 } else { 2 }) {
            if depth < 2 && self.rng.chance(12) {
                let (item, brought) = self.random_lateral_item(&outer.nested(columns.clone()), depth);
                text = format!("{text} {item}");
                columns.extend(brought);
                continue;
            }
            let (item, brought) = self.random_from_item(depth);
            if joins == 0
                && self.rng.chance(25)
                && let Some((join, merged)) = self.try_join_using(&columns, &item, &brought)
            {
                text = format!("({text} {join})");
                columns.extend(brought.into_iter().chain([merged]));
                continue;
            }
            let pairs: Vec<String> = columns
                .iter()
                .flat_map(|a| brought.iter().map(move |b| (a, b)))
                .filter(|(a, b)| a.1 == b.1 && matches!(a.1, ValueType::Int | ValueType::Text))
                .map(|(a, b)| format!("{} = {}", a.0, b.0))
                .collect();
            columns.extend(brought);
            let join = *self.rng.pick(&["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN", "CROSS JOIN"]);
            let scope = outer.nested(columns.clone());
            text = match join {
                "CROSS JOIN" => format!("{text} CROSS JOIN {item}"),
                // PostgreSQL has no plan for a full join without an equality.
                "FULL JOIN" if pairs.is_empty() => format!("({text} LEFT JOIN {item} ON true)"),
                "FULL JOIN" => format!("({text} FULL JOIN {item} ON {})", self.rng.pick(&pairs)),
                _ if !pairs.is_empty() && self.rng.chance(85) => {
                    let pair = self.rng.pick(&pairs).clone();
                    let more = match self.rng.chance(30) {
                        true => format!(" AND {}", self.random_condition(&scope, 2)),
                        false => String::new(),
                    };
                    format!("({text} {join} {item} ON {pair}{more})")
                }
                _ => format!("({text} {join} {item} ON {})", self.random_condition(&scope, 2)),
            };
        }
        (text, outer.nested(columns))
    }

    /// Joins a second item USING a column with the same name and type, if the two have one. Also returns the merged
    /// column.
    fn try_join_using(
        &mut self,
        left: &[(String, ValueType)],
        item: &str,
        right: &[(String, ValueType)],
    ) -> Option<(String, (String, ValueType))> {
        let bare = |(name, kind): &(String, ValueType)| Some((name.split_once('.')?.1.to_owned(), *kind));
        let right = Vec::from_iter(right.iter().filter_map(bare));
        let common = Vec::from_iter(left.iter().filter_map(bare).filter(|column| right.contains(column)));
        if common.is_empty() {
            return None;
        }
        let ((column, kind), alias) = (self.rng.pick(&common), self.next_alias());
        let join = self.rng.pick(&["INNER", "LEFT", "RIGHT", "FULL"]);
        Some((
            format!("{join} JOIN {item} USING ({column}) AS {alias}"),
            (format!("{alias}.{column}"), *kind),
        ))
    }

    fn random_lateral_item(&mut self, scope: &Scope, depth: usize) -> (String, Vec<(String, ValueType)>) {
        let kind = *self.rng.pick(&[ValueType::Int, ValueType::Text]);
        let (mut query, name) = (self.random_select(scope, depth + 1, &[kind]), self.next_alias());
        if self.rng.chance(40) {
            query = format!("WITH w{name} AS MATERIALIZED ({query}) SELECT * FROM w{name}");
        }
        let item = match self.rng.chance(30) {
            // The planner can pull this form up into the enclosing query.
            true => format!("({query}) {name}(c0)"),
            false => {
                let limit = self.rng.between(1, 3);
                format!("(SELECT * FROM ({query}) z ORDER BY 1 LIMIT {limit}) {name}(c0)")
            }
        };
        let join = match self.rng.next_below(2) {
            0 => format!("CROSS JOIN LATERAL {item}"),
            _ => format!("LEFT JOIN LATERAL {item} ON true"),
        };
        (join, vec![(format!("{name}.c0"), kind)])
    }

    /// Returns a random FROM item and its columns: a table, a subquery, a function or a VALUES list.
    fn random_from_item(&mut self, depth: usize) -> (String, Vec<(String, ValueType)>) {
        let name = self.next_alias();
        match self.rng.next_below(100) {
            0..18 if depth < 2 => {
                const RESULT_TYPES: &[ValueType] =
                    &[ValueType::Int, ValueType::Text, ValueType::Numeric, ValueType::Date, ValueType::Bool];
                let kinds: Vec<ValueType> =
                    (0..=self.rng.next_below(3)).map(|_| *self.rng.pick(RESULT_TYPES)).collect();
                let query = self.random_select(&Scope::default(), depth + 1, &kinds);
                let names: Vec<String> = (0..kinds.len()).map(|at| format!("c{at}")).collect();
                let columns = names.iter().map(|column| format!("{name}.{column}")).zip(kinds).collect();
                (format!("({query}) {name}({})", names.join(", ")), columns)
            }
            18..24 => {
                let (low, high) = (self.rng.between(0, 3), self.rng.between(3, 8));
                let columns = vec![(format!("{name}.n"), ValueType::Int)];
                (format!("generate_series({low}, {high}) {name}(n)"), columns)
            }
            24..29 => {
                let columns =
                    vec![(format!("{name}.n"), ValueType::Int), (format!("{name}.s"), ValueType::Text)];
                (format!("(VALUES (1, 'x1'), (2, NULL), (NULL, 'x3'), (5, 'x1')) {name}(n, s)"), columns)
            }
            _ => {
                let (table, columns) = self.rng.pick(TABLE_COLUMNS);
                let columns =
                    columns.iter().map(|(column, kind)| (format!("{name}.{column}"), *kind)).collect();
                (format!("{table} {name}"), columns)
            }
        }
    }
}
