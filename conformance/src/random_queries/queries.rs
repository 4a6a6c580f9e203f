//! Generates whole SELECT queries and their FROM clauses.

use super::{COLUMNS, RandomQueries, Scope, ValueType};

/// Templates of window function calls. `#` stands for an integer expression, and `%` for a numeric one.
#[rustfmt::skip]
const WINDOW_FUNCTIONS: &[&str] = &[
    "row_number()", "rank()", "dense_rank()", "percent_rank()", "cume_dist()", "ntile(3)", "lag(#)", "lead(#, 2, -1)",
    "first_value(#)", "last_value(#)", "nth_value(#, 2)", "count(*)", "count(#)", "sum(#)", "avg(#)", "min(#)", "max(#)",
    "sum(%)", "avg(%)", "sum(%) FILTER (WHERE # > 2)",
];
const FRAMES: &[(&str, &str)] = &[
    ("UNBOUNDED PRECEDING", "CURRENT ROW"),
    ("UNBOUNDED PRECEDING", "UNBOUNDED FOLLOWING"),
    ("1 PRECEDING", "CURRENT ROW"),
    ("3 PRECEDING", "2 PRECEDING"),
    ("2 PRECEDING", "3 FOLLOWING"),
    ("1 FOLLOWING", "UNBOUNDED FOLLOWING"),
];

impl RandomQueries {
    /// Returns a SELECT with result columns of these types. `outer` has the columns of the enclosing queries.
    pub(super) fn select(&mut self, outer: &Scope, depth: usize, kinds: &[ValueType]) -> String {
        let (from, scope) = self.from_clause(outer, depth);
        let condition = match self.dice.chance(75) {
            true => format!(" WHERE {}", self.condition(&scope, 1)),
            false => String::new(),
        };
        let rows = format!("{from}{condition}");
        match self.dice.below(100) {
            0..25 if depth < 3 => self.grouped_select(&rows, &scope, kinds),
            25..37 if depth == 0 => self.window_select(&rows, &scope, kinds),
            roll => {
                let results: Vec<String> = kinds.iter().map(|kind| self.value(*kind, &scope, 0)).collect();
                let distinct = if roll < 50 { "DISTINCT " } else { "" };
                let query = format!("SELECT {distinct}{} FROM {rows}", results.join(", "));
                if depth > 1 || !self.dice.chance(12) {
                    return query;
                }
                const OPERATIONS: &[&str] =
                    &["UNION", "UNION ALL", "INTERSECT", "EXCEPT", "EXCEPT ALL", "INTERSECT ALL"];
                let operation = *self.dice.pick(OPERATIONS);
                format!("({query}) {operation} ({})", self.select(outer, depth + 1, kinds))
            }
        }
    }

    /// Returns a chain of outer joins over tables of very different sizes, which the planner is likely to reorder.
    pub(super) fn join_chain(&mut self) -> String {
        const ITEMS: &[&str] = &[
            "t1",
            "t2",
            "t3",
            "(SELECT a FROM t1 WHERE a = 3)",
            "(SELECT a FROM t3 WHERE k < 3)",
            "(SELECT a FROM t1 UNION ALL SELECT k FROM t3)",
        ];
        let (mut results, mut from) = ("count(*)".to_owned(), "t2 j0".to_owned());
        for at in 1..=self.dice.between(2, 4) {
            let (join, item) =
                (self.dice.pick(&["LEFT", "LEFT", "LEFT", "INNER", "RIGHT", "FULL"]), self.dice.pick(ITEMS));
            from += &format!(
                " {join} JOIN {item} j{at} ON j{at}.a = j{}.a",
                self.dice.between((at - 2).max(0), at - 1)
            );
            if self.dice.chance(70) {
                results += &format!(", sum(j{at}.a)");
            }
        }
        format!(
            "SELECT {results} FROM {from}{}",
            self.dice.pick(&["", "", " WHERE j0.a = 7", " WHERE j1.a IS NULL"])
        )
    }

    fn grouped_select(&mut self, rows: &str, scope: &Scope, kinds: &[ValueType]) -> String {
        let groupable: Vec<_> =
            scope.own.iter().filter(|(_, kind)| *kind != ValueType::Json).cloned().collect();
        let mut keys: Vec<(String, ValueType)> = Vec::new();
        for _ in 0..self.dice.below(3) {
            let key = self.dice.pick(&groupable).clone();
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        let mut results = Vec::new();
        for kind in kinds {
            let key = keys.iter().find(|(_, of)| of == kind).filter(|_| self.dice.chance(70));
            results.push(key.map_or_else(|| self.aggregate(*kind, scope), |(name, _)| name.clone()));
        }
        let mut query = format!("SELECT {} FROM {rows}", results.join(", "));
        if keys.is_empty() {
            return query;
        }
        let names = keys.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ");
        query += " GROUP BY ";
        query += &match self.dice.below(5) {
            0 => format!("ROLLUP ({names})"),
            1 => format!("CUBE ({names})"),
            2 => format!("GROUPING SETS (({names}), ())"),
            _ => names,
        };
        if self.dice.chance(25) {
            query += " HAVING count(*) > 1";
        }
        query
    }

    fn window_select(&mut self, rows: &str, scope: &Scope, kinds: &[ValueType]) -> String {
        let mut results: Vec<String> = kinds.iter().map(|kind| self.value(*kind, scope, 0)).collect();
        let partition = self.dice.pick(&scope.own).0.clone();
        // Rows that are equal in all these columns are indistinguishable, so their order does not affect the result.
        let order: Vec<&str> = scope
            .own
            .iter()
            .filter(|(_, kind)| *kind != ValueType::Json)
            .map(|(name, _)| name.as_str())
            .collect();
        let order = order.join(", ");
        let argument = self.value(ValueType::Int, &Scope { own: scope.own.clone(), outer: Vec::new() }, 9);
        let number = self.value(ValueType::Numeric, &Scope { own: scope.own.clone(), outer: Vec::new() }, 9);
        let function = self.dice.pick(WINDOW_FUNCTIONS).replace('#', &argument).replace('%', &number);
        let (start, end) = *self.dice.pick(FRAMES);
        let frame = format!("{} BETWEEN {start} AND {end}", self.dice.pick(&["ROWS", "GROUPS"]));
        results.push(format!("{function} OVER (PARTITION BY {partition} ORDER BY {order} {frame})"));
        format!("SELECT {} FROM {rows}", results.join(", "))
    }

    /// Returns a random FROM clause and the scope of its columns.
    pub(super) fn from_clause(&mut self, outer: &Scope, depth: usize) -> (String, Scope) {
        let (mut text, mut columns) = self.from_item(depth);
        for joins in 0..self.dice.below(if depth < 2 { 3 } else { 2 }) {
            if depth < 2 && self.dice.chance(12) {
                let (item, brought) = self.lateral(&outer.nested(columns.clone()), depth);
                text = format!("{text} {item}");
                columns.extend(brought);
                continue;
            }
            let (item, brought) = self.from_item(depth);
            if joins == 0
                && self.dice.chance(25)
                && let Some((join, merged)) = self.join_using(&columns, &item, &brought)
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
            let join = *self.dice.pick(&["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN", "CROSS JOIN"]);
            let scope = outer.nested(columns.clone());
            text = match join {
                "CROSS JOIN" => format!("{text} CROSS JOIN {item}"),
                // PostgreSQL has no plan for a full join without an equality.
                "FULL JOIN" if pairs.is_empty() => format!("({text} LEFT JOIN {item} ON true)"),
                "FULL JOIN" => format!("({text} FULL JOIN {item} ON {})", self.dice.pick(&pairs)),
                _ if !pairs.is_empty() && self.dice.chance(85) => {
                    let pair = self.dice.pick(&pairs).clone();
                    let more = match self.dice.chance(30) {
                        true => format!(" AND {}", self.condition(&scope, 2)),
                        false => String::new(),
                    };
                    format!("({text} {join} {item} ON {pair}{more})")
                }
                _ => format!("({text} {join} {item} ON {})", self.condition(&scope, 2)),
            };
        }
        (text, outer.nested(columns))
    }

    /// Joins a second item USING a column with the same name and type, if the two have one. Also returns the merged
    /// column.
    fn join_using(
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
        let ((column, kind), alias) = (self.dice.pick(&common), self.next_alias());
        let join = self.dice.pick(&["INNER", "LEFT", "RIGHT", "FULL"]);
        Some((
            format!("{join} JOIN {item} USING ({column}) AS {alias}"),
            (format!("{alias}.{column}"), *kind),
        ))
    }

    fn lateral(&mut self, scope: &Scope, depth: usize) -> (String, Vec<(String, ValueType)>) {
        let kind = *self.dice.pick(&[ValueType::Int, ValueType::Text]);
        let (mut query, name) = (self.select(scope, depth + 1, &[kind]), self.next_alias());
        if self.dice.chance(40) {
            query = format!("WITH w{name} AS MATERIALIZED ({query}) SELECT * FROM w{name}");
        }
        let item = match self.dice.chance(30) {
            // The planner can pull this form up into the enclosing query.
            true => format!("({query}) {name}(c0)"),
            false => {
                let limit = self.dice.between(1, 3);
                format!("(SELECT * FROM ({query}) z ORDER BY 1 LIMIT {limit}) {name}(c0)")
            }
        };
        let join = match self.dice.below(2) {
            0 => format!("CROSS JOIN LATERAL {item}"),
            _ => format!("LEFT JOIN LATERAL {item} ON true"),
        };
        (join, vec![(format!("{name}.c0"), kind)])
    }

    /// Returns a random FROM item and its columns: a table, a subquery, a function or a VALUES list.
    fn from_item(&mut self, depth: usize) -> (String, Vec<(String, ValueType)>) {
        let name = self.next_alias();
        match self.dice.below(100) {
            0..18 if depth < 2 => {
                const RESULTS: &[ValueType] =
                    &[ValueType::Int, ValueType::Text, ValueType::Numeric, ValueType::Date, ValueType::Bool];
                let kinds: Vec<ValueType> =
                    (0..=self.dice.below(3)).map(|_| *self.dice.pick(RESULTS)).collect();
                let query = self.select(&Scope::default(), depth + 1, &kinds);
                let names: Vec<String> = (0..kinds.len()).map(|at| format!("c{at}")).collect();
                let columns = names.iter().map(|column| format!("{name}.{column}")).zip(kinds).collect();
                (format!("({query}) {name}({})", names.join(", ")), columns)
            }
            18..24 => {
                let (low, high) = (self.dice.between(0, 3), self.dice.between(3, 8));
                let columns = vec![(format!("{name}.n"), ValueType::Int)];
                (format!("generate_series({low}, {high}) {name}(n)"), columns)
            }
            24..29 => {
                let columns =
                    vec![(format!("{name}.n"), ValueType::Int), (format!("{name}.s"), ValueType::Text)];
                (format!("(VALUES (1, 'x1'), (2, NULL), (NULL, 'x3'), (5, 'x1')) {name}(n, s)"), columns)
            }
            _ => {
                let (table, columns) = self.dice.pick(COLUMNS);
                let columns =
                    columns.iter().map(|(column, kind)| (format!("{name}.{column}"), *kind)).collect();
                (format!("{table} {name}"), columns)
            }
        }
    }
}
