//! Generates random scalar expressions.

use super::{ORDERED_TYPES, RandomQueries, Scope, ValueType};

impl RandomQueries {
    fn random_constant(&mut self, kind: ValueType) -> String {
        let rng = &mut self.rng;
        match kind {
            ValueType::Int | ValueType::Bigint => rng.between(-3, 20).to_string(),
            ValueType::Numeric => (*rng.pick(&["0.5", "3.25", "7.0", "12.0", "-1.5"])).into(),
            ValueType::Float => format!("{}::float8", rng.pick(&["0.5", "2", "4.5"])),
            ValueType::Text => (*rng.pick(&["'x1'::text", "'x3'::text", "'x'::text", "''::text"])).into(),
            ValueType::Bool => (*rng.pick(&["true", "false", "NULL::bool"])).into(),
            ValueType::Date => format!("date '2024-01-{:02}'", rng.between(1, 28)),
            ValueType::Timestamp => format!("timestamp '2024-01-{:02} 11:00'", rng.between(1, 28)),
            ValueType::IntArray => (*rng.pick(&["ARRAY[1, 2]", "'{}'::int[]", "ARRAY[0, 1, 2]"])).into(),
            ValueType::Json => (*rng.pick(&["'{\"a\": 1}'::jsonb", "'null'::jsonb"])).into(),
        }
    }

    /// Returns a random column of one of these types, sometimes from an outer query.
    fn random_column(&mut self, scope: &Scope, kinds: &[ValueType]) -> Option<String> {
        let outer = self.rng.chance(30);
        let of = |columns: &[(String, ValueType)]| -> Vec<String> {
            columns.iter().filter(|(_, kind)| kinds.contains(kind)).map(|(name, _)| name.clone()).collect()
        };
        let found = if outer { of(&scope.outer_columns) } else { Vec::new() };
        let found = if found.is_empty() { of(&scope.local_columns) } else { found };
        (!found.is_empty()).then(|| self.rng.pick(&found).clone())
    }

    /// Returns a random expression of a type. The greater `depth` is, the simpler the expression.
    pub(super) fn random_value(&mut self, kind: ValueType, scope: &Scope, depth: usize) -> String {
        let roll = self.rng.next_below(100);
        let deeper = depth + 1;
        if depth > 2 || roll < 35 {
            let fitting: &[ValueType] = match kind {
                ValueType::Bigint => &[ValueType::Int, ValueType::Bigint],
                ValueType::Numeric => &[ValueType::Int, ValueType::Bigint, ValueType::Numeric],
                _ => &[kind],
            };
            let column = self.random_column(scope, fitting).filter(|_| self.rng.chance(85));
            return column.unwrap_or_else(|| self.random_constant(kind));
        }
        let two =
            |me: &mut Self| (me.random_value(kind, scope, deeper), me.random_value(kind, scope, deeper));
        match roll {
            35..42 => {
                let (a, b) = two(self);
                format!("coalesce({a}, {b})")
            }
            42..50 => {
                let condition = self.random_condition(scope, deeper);
                let (a, b) = two(self);
                format!("CASE WHEN {condition} THEN {a} ELSE {b} END")
            }
            50..54 => {
                let (a, b) = two(self);
                format!("nullif({a}, {b})")
            }
            54..58 if ORDERED_TYPES.contains(&kind) => {
                let (a, b) = two(self);
                format!("{}({a}, {b})", self.rng.pick(&["greatest", "least"]))
            }
            58..66 if depth < 2 => self.random_scalar_subquery(kind, scope),
            _ => self.random_call(kind, scope, deeper),
        }
    }

    /// Returns a function call or operator expression of the given type.
    fn random_call(&mut self, kind: ValueType, scope: &Scope, depth: usize) -> String {
        match kind {
            ValueType::Int => self.random_int_call(scope, depth),
            ValueType::Text => self.random_text_call(scope, depth),
            ValueType::Bool => format!("({})", self.random_condition(scope, depth)),
            ValueType::Bigint => {
                let a = self.random_value(ValueType::Int, scope, depth);
                match self.rng.next_below(2) {
                    0 => format!("({} + {a})", self.random_value(ValueType::Bigint, scope, depth)),
                    _ => format!("({a})::bigint"),
                }
            }
            ValueType::Numeric => self.random_numeric_call(scope, depth),
            ValueType::Float => match self.rng.next_below(3) {
                0 => {
                    let (a, b) = (
                        self.random_value(ValueType::Float, scope, depth),
                        self.random_value(ValueType::Float, scope, depth),
                    );
                    format!("({a} + {b})")
                }
                1 => format!("({})::float8", self.random_value(ValueType::Int, scope, depth)),
                _ => format!("floor({})", self.random_value(ValueType::Float, scope, depth)),
            },
            ValueType::Date => match self.rng.next_below(2) {
                0 => {
                    format!(
                        "({} + {})",
                        self.random_value(ValueType::Date, scope, depth),
                        self.rng.between(-3, 9)
                    )
                }
                _ => format!("({})::date", self.random_value(ValueType::Timestamp, scope, depth)),
            },
            ValueType::Timestamp => match self.rng.next_below(3) {
                0 => {
                    format!("({} + interval '1 day')", self.random_value(ValueType::Timestamp, scope, depth))
                }
                1 => {
                    let field = *self.rng.pick(&["day", "month", "hour"]);
                    format!(
                        "date_trunc('{field}', {})",
                        self.random_value(ValueType::Timestamp, scope, depth)
                    )
                }
                _ => format!("({})::timestamp", self.random_value(ValueType::Date, scope, depth)),
            },
            ValueType::IntArray => {
                let a = self.random_value(ValueType::IntArray, scope, depth);
                match self.rng.next_below(4) {
                    0 => format!("({a} || {})", self.rng.between(0, 3)),
                    1 => {
                        let (b, c) = (
                            self.random_value(ValueType::Int, scope, depth),
                            self.random_value(ValueType::Int, scope, depth),
                        );
                        format!("ARRAY[{b}, {c}]")
                    }
                    2 if depth < 2 => {
                        format!("array({} ORDER BY 1)", self.random_select(scope, 1, &[ValueType::Int]))
                    }
                    _ => format!("array_remove({a}, {})", self.rng.between(0, 3)),
                }
            }
            ValueType::Json => match self.rng.next_below(2) {
                0 => {
                    let kind = *self.rng.pick(&[
                        ValueType::Int,
                        ValueType::Text,
                        ValueType::Bool,
                        ValueType::IntArray,
                    ]);
                    format!("to_jsonb({})", self.random_value(kind, scope, depth))
                }
                _ => format!("({} -> 'b')", self.random_value(ValueType::Json, scope, depth)),
            },
        }
    }

    fn random_numeric_call(&mut self, scope: &Scope, depth: usize) -> String {
        let a = self.random_value(ValueType::Numeric, scope, depth);
        match self.rng.next_below(5) {
            0 => {
                let operator = *self.rng.pick(&["+", "-", "*"]);
                format!("({a} {operator} {})", self.random_value(ValueType::Numeric, scope, depth))
            }
            1 => format!("round(({a})::numeric, {})", self.rng.between(-1, 2)),
            2 => format!("trunc(({a})::numeric)"),
            3 => format!("({a} / {})", self.rng.pick(&["2.0", "3.0", "-0.7"])),
            _ => format!("({})::numeric", self.random_value(ValueType::Int, scope, depth)),
        }
    }

    fn random_int_call(&mut self, scope: &Scope, depth: usize) -> String {
        let a = self.random_value(ValueType::Int, scope, depth);
        match self.rng.next_below(11) {
            0 => format!("({a} {} {})", self.rng.pick(&["+", "-"]), self.rng.between(0, 9)),
            1 => format!("({a} * {})", self.rng.between(-3, 4)),
            2 => format!("({a} % {})", self.rng.pick(&["3", "7", "-4"])),
            3 => format!("({a} / {})", self.rng.pick(&["2", "-3"])),
            4 => format!("length({})", self.random_value(ValueType::Text, scope, depth)),
            5 => format!("abs({a})"),
            6 => format!("cardinality({})", self.random_value(ValueType::IntArray, scope, depth)),
            7 => format!(
                "({})[{}]",
                self.random_value(ValueType::IntArray, scope, depth),
                self.rng.between(0, 3)
            ),
            8 => {
                let (b, c) = (
                    self.random_value(ValueType::Date, scope, depth),
                    self.random_value(ValueType::Date, scope, depth),
                );
                format!("({b} - {c})")
            }
            9 => format!("extract(day FROM {})::int", self.random_value(ValueType::Timestamp, scope, depth)),
            _ => format!("({})::int", self.random_value(ValueType::Bool, scope, depth)),
        }
    }

    fn random_text_call(&mut self, scope: &Scope, depth: usize) -> String {
        let a = self.random_value(ValueType::Text, scope, depth);
        match self.rng.next_below(9) {
            0 => format!("({a} || {})", self.random_value(ValueType::Text, scope, depth)),
            1 => format!("upper({a})"),
            2 => format!("substr({a}, {})", self.rng.between(-1, 3)),
            3 => {
                const TYPES_CAST_TO_TEXT: &[ValueType] = &[
                    ValueType::Int,
                    ValueType::Numeric,
                    ValueType::Bool,
                    ValueType::Date,
                    ValueType::IntArray,
                    ValueType::Json,
                ];
                let kind = *self.rng.pick(TYPES_CAST_TO_TEXT);
                format!("({})::text", self.random_value(kind, scope, depth))
            }
            4 => format!("left({a}, {})", self.rng.between(-2, 2)),
            5 => {
                let (b, c) = (self.random_constant(ValueType::Text), self.random_constant(ValueType::Text));
                format!("replace({a}, {b}, {c})")
            }
            6 => format!("concat_ws('-', {a}, {})", self.random_value(ValueType::Int, scope, depth)),
            7 => format!(
                "to_char({}, 'YYYY-MM-DD HH24')",
                self.random_value(ValueType::Timestamp, scope, depth)
            ),
            _ => format!("({} ->> 'a')", self.random_value(ValueType::Json, scope, depth)),
        }
    }

    /// Returns an aggregate call of the given type over the columns of a scope.
    pub(super) fn random_aggregate(&mut self, kind: ValueType, scope: &Scope) -> String {
        let filter = match self.rng.chance(15) {
            true => format!(" FILTER (WHERE {})", self.random_condition(scope, 2)),
            false => String::new(),
        };
        let distinct = *self.rng.pick(&["", "", "DISTINCT "]);
        let extreme = *self.rng.pick(&["max", "min"]);
        let value = self.random_value(kind, scope, 1);
        match kind {
            ValueType::Int if self.rng.chance(40) => format!("(count({distinct}{value}){filter})::int"),
            ValueType::Bigint => format!("count(*){filter}"),
            ValueType::Numeric if self.rng.chance(50) => format!("sum({distinct}{value}){filter}"),
            ValueType::Numeric => format!("round((avg({distinct}{value}){filter})::numeric, 5)"),
            ValueType::Text if !distinct.is_empty() => format!("string_agg(DISTINCT {value}, ','){filter}"),
            ValueType::Text if self.rng.chance(50) => {
                format!("string_agg({value}, ',' ORDER BY {value}){filter}")
            }
            ValueType::Bool => format!("{}({value}){filter}", self.rng.pick(&["bool_and", "bool_or"])),
            ValueType::IntArray => {
                let element = self.random_value(ValueType::Int, scope, 1);
                format!("array_agg({element} ORDER BY {element}){filter}")
            }
            ValueType::Json => self.random_constant(kind),
            _ => format!("{extreme}({value}){filter}"),
        }
    }

    fn random_scalar_subquery(&mut self, kind: ValueType, scope: &Scope) -> String {
        let (from, inner) = self.random_from_clause(scope, 2);
        let result = self.random_aggregate(kind, &inner);
        let condition = match self.rng.chance(70) {
            true => format!(" WHERE {}", self.random_condition(&inner, 2)),
            false => String::new(),
        };
        let query = format!("SELECT {result} FROM {from}{condition}");
        if !self.rng.chance(20) {
            return format!("({query})");
        }
        let name = self.next_alias();
        let kept = *self.rng.pick(&["", "MATERIALIZED "]);
        format!("(WITH {name}(v) AS {kept}({query}) SELECT v FROM {name})")
    }
}
