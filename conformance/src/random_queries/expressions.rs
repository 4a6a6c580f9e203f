//! Generates random scalar expressions.

use super::{ORDERED, RandomQueries, Scope, ValueType};

impl RandomQueries {
    fn constant(&mut self, kind: ValueType) -> String {
        let dice = &mut self.dice;
        match kind {
            ValueType::Int | ValueType::Bigint => dice.between(-3, 20).to_string(),
            ValueType::Numeric => (*dice.pick(&["0.5", "3.25", "7.0", "12.0", "-1.5"])).into(),
            ValueType::Float => format!("{}::float8", dice.pick(&["0.5", "2", "4.5"])),
            ValueType::Text => (*dice.pick(&["'x1'::text", "'x3'::text", "'x'::text", "''::text"])).into(),
            ValueType::Bool => (*dice.pick(&["true", "false", "NULL::bool"])).into(),
            ValueType::Date => format!("date '2024-01-{:02}'", dice.between(1, 28)),
            ValueType::Timestamp => format!("timestamp '2024-01-{:02} 11:00'", dice.between(1, 28)),
            ValueType::IntArray => (*dice.pick(&["ARRAY[1, 2]", "'{}'::int[]", "ARRAY[0, 1, 2]"])).into(),
            ValueType::Json => (*dice.pick(&["'{\"a\": 1}'::jsonb", "'null'::jsonb"])).into(),
        }
    }

    /// Returns a random column of one of these types, sometimes from an outer query.
    fn column(&mut self, scope: &Scope, kinds: &[ValueType]) -> Option<String> {
        let outer = self.dice.chance(30);
        let of = |columns: &[(String, ValueType)]| -> Vec<String> {
            columns.iter().filter(|(_, kind)| kinds.contains(kind)).map(|(name, _)| name.clone()).collect()
        };
        let found = if outer { of(&scope.outer) } else { Vec::new() };
        let found = if found.is_empty() { of(&scope.own) } else { found };
        (!found.is_empty()).then(|| self.dice.pick(&found).clone())
    }

    /// Returns a random expression of a type. The greater `depth` is, the simpler the expression.
    pub(super) fn value(&mut self, kind: ValueType, scope: &Scope, depth: usize) -> String {
        let roll = self.dice.below(100);
        let deeper = depth + 1;
        if depth > 2 || roll < 35 {
            let fitting: &[ValueType] = match kind {
                ValueType::Bigint => &[ValueType::Int, ValueType::Bigint],
                ValueType::Numeric => &[ValueType::Int, ValueType::Bigint, ValueType::Numeric],
                _ => &[kind],
            };
            let column = self.column(scope, fitting).filter(|_| self.dice.chance(85));
            return column.unwrap_or_else(|| self.constant(kind));
        }
        let two = |me: &mut Self| (me.value(kind, scope, deeper), me.value(kind, scope, deeper));
        match roll {
            35..42 => {
                let (a, b) = two(self);
                format!("coalesce({a}, {b})")
            }
            42..50 => {
                let condition = self.condition(scope, deeper);
                let (a, b) = two(self);
                format!("CASE WHEN {condition} THEN {a} ELSE {b} END")
            }
            50..54 => {
                let (a, b) = two(self);
                format!("nullif({a}, {b})")
            }
            54..58 if ORDERED.contains(&kind) => {
                let (a, b) = two(self);
                format!("{}({a}, {b})", self.dice.pick(&["greatest", "least"]))
            }
            58..66 if depth < 2 => self.scalar_subquery(kind, scope),
            _ => self.call(kind, scope, deeper),
        }
    }

    /// Returns a function call or operator expression of the given type.
    fn call(&mut self, kind: ValueType, scope: &Scope, depth: usize) -> String {
        match kind {
            ValueType::Int => self.int_call(scope, depth),
            ValueType::Text => self.text_call(scope, depth),
            ValueType::Bool => format!("({})", self.condition(scope, depth)),
            ValueType::Bigint => {
                let a = self.value(ValueType::Int, scope, depth);
                match self.dice.below(2) {
                    0 => format!("({} + {a})", self.value(ValueType::Bigint, scope, depth)),
                    _ => format!("({a})::bigint"),
                }
            }
            ValueType::Numeric => self.numeric_call(scope, depth),
            ValueType::Float => match self.dice.below(3) {
                0 => {
                    let (a, b) = (
                        self.value(ValueType::Float, scope, depth),
                        self.value(ValueType::Float, scope, depth),
                    );
                    format!("({a} + {b})")
                }
                1 => format!("({})::float8", self.value(ValueType::Int, scope, depth)),
                _ => format!("floor({})", self.value(ValueType::Float, scope, depth)),
            },
            ValueType::Date => match self.dice.below(2) {
                0 => {
                    format!("({} + {})", self.value(ValueType::Date, scope, depth), self.dice.between(-3, 9))
                }
                _ => format!("({})::date", self.value(ValueType::Timestamp, scope, depth)),
            },
            ValueType::Timestamp => match self.dice.below(3) {
                0 => format!("({} + interval '1 day')", self.value(ValueType::Timestamp, scope, depth)),
                1 => {
                    let field = *self.dice.pick(&["day", "month", "hour"]);
                    format!("date_trunc('{field}', {})", self.value(ValueType::Timestamp, scope, depth))
                }
                _ => format!("({})::timestamp", self.value(ValueType::Date, scope, depth)),
            },
            ValueType::IntArray => {
                let a = self.value(ValueType::IntArray, scope, depth);
                match self.dice.below(4) {
                    0 => format!("({a} || {})", self.dice.between(0, 3)),
                    1 => {
                        let (b, c) = (
                            self.value(ValueType::Int, scope, depth),
                            self.value(ValueType::Int, scope, depth),
                        );
                        format!("ARRAY[{b}, {c}]")
                    }
                    2 if depth < 2 => {
                        format!("array({} ORDER BY 1)", self.select(scope, 1, &[ValueType::Int]))
                    }
                    _ => format!("array_remove({a}, {})", self.dice.between(0, 3)),
                }
            }
            ValueType::Json => match self.dice.below(2) {
                0 => {
                    let kind = *self.dice.pick(&[
                        ValueType::Int,
                        ValueType::Text,
                        ValueType::Bool,
                        ValueType::IntArray,
                    ]);
                    format!("to_jsonb({})", self.value(kind, scope, depth))
                }
                _ => format!("({} -> 'b')", self.value(ValueType::Json, scope, depth)),
            },
        }
    }

    fn numeric_call(&mut self, scope: &Scope, depth: usize) -> String {
        let a = self.value(ValueType::Numeric, scope, depth);
        match self.dice.below(5) {
            0 => {
                let operator = *self.dice.pick(&["+", "-", "*"]);
                format!("({a} {operator} {})", self.value(ValueType::Numeric, scope, depth))
            }
            1 => format!("round(({a})::numeric, {})", self.dice.between(-1, 2)),
            2 => format!("trunc(({a})::numeric)"),
            3 => format!("({a} / {})", self.dice.pick(&["2.0", "3.0", "-0.7"])),
            _ => format!("({})::numeric", self.value(ValueType::Int, scope, depth)),
        }
    }

    fn int_call(&mut self, scope: &Scope, depth: usize) -> String {
        let a = self.value(ValueType::Int, scope, depth);
        match self.dice.below(11) {
            0 => format!("({a} {} {})", self.dice.pick(&["+", "-"]), self.dice.between(0, 9)),
            1 => format!("({a} * {})", self.dice.between(-3, 4)),
            2 => format!("({a} % {})", self.dice.pick(&["3", "7", "-4"])),
            3 => format!("({a} / {})", self.dice.pick(&["2", "-3"])),
            4 => format!("length({})", self.value(ValueType::Text, scope, depth)),
            5 => format!("abs({a})"),
            6 => format!("cardinality({})", self.value(ValueType::IntArray, scope, depth)),
            7 => format!("({})[{}]", self.value(ValueType::IntArray, scope, depth), self.dice.between(0, 3)),
            8 => {
                let (b, c) =
                    (self.value(ValueType::Date, scope, depth), self.value(ValueType::Date, scope, depth));
                format!("({b} - {c})")
            }
            9 => format!("extract(day FROM {})::int", self.value(ValueType::Timestamp, scope, depth)),
            _ => format!("({})::int", self.value(ValueType::Bool, scope, depth)),
        }
    }

    fn text_call(&mut self, scope: &Scope, depth: usize) -> String {
        let a = self.value(ValueType::Text, scope, depth);
        match self.dice.below(9) {
            0 => format!("({a} || {})", self.value(ValueType::Text, scope, depth)),
            1 => format!("upper({a})"),
            2 => format!("substr({a}, {})", self.dice.between(-1, 3)),
            3 => {
                const CAST_TO_TEXT: &[ValueType] = &[
                    ValueType::Int,
                    ValueType::Numeric,
                    ValueType::Bool,
                    ValueType::Date,
                    ValueType::IntArray,
                    ValueType::Json,
                ];
                let kind = *self.dice.pick(CAST_TO_TEXT);
                format!("({})::text", self.value(kind, scope, depth))
            }
            4 => format!("left({a}, {})", self.dice.between(-2, 2)),
            5 => {
                let (b, c) = (self.constant(ValueType::Text), self.constant(ValueType::Text));
                format!("replace({a}, {b}, {c})")
            }
            6 => format!("concat_ws('-', {a}, {})", self.value(ValueType::Int, scope, depth)),
            7 => format!("to_char({}, 'YYYY-MM-DD HH24')", self.value(ValueType::Timestamp, scope, depth)),
            _ => format!("({} ->> 'a')", self.value(ValueType::Json, scope, depth)),
        }
    }

    /// Returns an aggregate call of the given type over the columns of a scope.
    pub(super) fn aggregate(&mut self, kind: ValueType, scope: &Scope) -> String {
        let filter = match self.dice.chance(15) {
            true => format!(" FILTER (WHERE {})", self.condition(scope, 2)),
            false => String::new(),
        };
        let distinct = *self.dice.pick(&["", "", "DISTINCT "]);
        let extreme = *self.dice.pick(&["max", "min"]);
        let value = self.value(kind, scope, 1);
        match kind {
            ValueType::Int if self.dice.chance(40) => format!("(count({distinct}{value}){filter})::int"),
            ValueType::Bigint => format!("count(*){filter}"),
            ValueType::Numeric if self.dice.chance(50) => format!("sum({distinct}{value}){filter}"),
            ValueType::Numeric => format!("round((avg({distinct}{value}){filter})::numeric, 5)"),
            ValueType::Text if !distinct.is_empty() => format!("string_agg(DISTINCT {value}, ','){filter}"),
            ValueType::Text if self.dice.chance(50) => {
                format!("string_agg({value}, ',' ORDER BY {value}){filter}")
            }
            ValueType::Bool => format!("{}({value}){filter}", self.dice.pick(&["bool_and", "bool_or"])),
            ValueType::IntArray => {
                let element = self.value(ValueType::Int, scope, 1);
                format!("array_agg({element} ORDER BY {element}){filter}")
            }
            ValueType::Json => self.constant(kind),
            _ => format!("{extreme}({value}){filter}"),
        }
    }

    fn scalar_subquery(&mut self, kind: ValueType, scope: &Scope) -> String {
        let (from, inner) = self.from_clause(scope, 2);
        let result = self.aggregate(kind, &inner);
        let condition = match self.dice.chance(70) {
            true => format!(" WHERE {}", self.condition(&inner, 2)),
            false => String::new(),
        };
        let query = format!("SELECT {result} FROM {from}{condition}");
        if !self.dice.chance(20) {
            return format!("({query})");
        }
        let name = self.next_alias();
        let kept = *self.dice.pick(&["", "MATERIALIZED "]);
        format!("(WITH {name}(v) AS {kept}({query}) SELECT v FROM {name})")
    }
}
