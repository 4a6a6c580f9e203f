//! Generates random Boolean conditions.

use super::{ORDERED_TYPES, RandomQueries, Scope, ValueType};

const COMPARISON_OPERATORS: &[&str] =
    &["=", "<", ">", "<=", ">=", "<>", "IS DISTINCT FROM", "IS NOT DISTINCT FROM"];
const OPTIONAL_NOT: &[&str] = &["", "NOT "];

impl RandomQueries {
    /// Returns a random condition, which may be true, false or NULL.
    pub(super) fn random_condition(&mut self, scope: &Scope, depth: usize) -> String {
        let roll = self.rng.next_below(100);
        let deeper = depth + 1;
        let not = *self.rng.pick(OPTIONAL_NOT);
        match roll {
            40..46 => self.random_equality_chain(scope),
            46..54 if depth < 3 => {
                let (a, b) = (self.random_condition(scope, deeper), self.random_condition(scope, deeper));
                format!("({a} {} {b})", self.rng.pick(&["AND", "OR"]))
            }
            54..58 if depth < 3 => format!("NOT ({})", self.random_condition(scope, deeper)),
            58..64 => {
                let kind = *self.rng.pick(&[
                    ValueType::Int,
                    ValueType::Text,
                    ValueType::Numeric,
                    ValueType::IntArray,
                ]);
                format!("{} IS {not}NULL", self.random_value(kind, scope, deeper))
            }
            64..69 => {
                let kind = *self.rng.pick(ORDERED_TYPES);
                let value = self.random_value(kind, scope, deeper);
                let list: Vec<String> =
                    (0..3).map(|_| self.random_value(kind, &Scope::default(), 9)).collect();
                format!("{value} {not}IN ({})", list.join(", "))
            }
            69..78 if depth < 2 => self.random_membership_test(scope, deeper, not),
            78..86 if depth < 2 => {
                format!("{not}EXISTS ({})", self.random_select(scope, deeper, &[ValueType::Int]))
            }
            86..89 => {
                let value = self.random_value(ValueType::Int, scope, deeper);
                let low = self.rng.between(-3, 12);
                format!("{value} {not}BETWEEN {low} AND {}", self.random_value(ValueType::Int, scope, deeper))
            }
            89..92 => {
                let value = self.random_value(ValueType::Text, scope, deeper);
                format!("{value} {not}LIKE {}", self.rng.pick(&["'x%'", "'%1'", "'_2'", "'%x%'"]))
            }
            92..95 => {
                let kinds = [ValueType::Int, ValueType::Text];
                let mut row = || kinds.map(|kind| self.random_value(kind, scope, deeper)).join(", ");
                let (a, b) = (row(), row());
                format!("({a}) {} ({b})", self.rng.pick(&["=", "<", ">="]))
            }
            95..97 => {
                let value = self.random_value(ValueType::Int, scope, deeper);
                format!("{value} = ANY ({})", self.random_value(ValueType::IntArray, scope, deeper))
            }
            97.. => {
                let test = *self.rng.pick(&["TRUE", "NOT TRUE", "UNKNOWN", "NOT FALSE"]);
                format!("({}) IS {test}", self.random_value(ValueType::Bool, scope, deeper))
            }
            _ => {
                let kind = *self.rng.pick(ORDERED_TYPES);
                let (a, b) = (self.random_value(kind, scope, deeper), self.random_value(kind, scope, deeper));
                format!("{a} {} {b}", self.rng.pick(COMPARISON_OPERATORS))
            }
        }
    }

    /// Returns a chain of equalities between columns, including those of outer queries, and constants. The equalities
    /// may contradict each other.
    fn random_equality_chain(&mut self, scope: &Scope) -> String {
        let is_number = |(name, kind): &(String, ValueType)| (*kind == ValueType::Int).then(|| name.clone());
        let columns: Vec<String> =
            scope.local_columns.iter().chain(&scope.outer_columns).filter_map(is_number).collect();
        let mut member = || match columns.is_empty() || self.rng.chance(40) {
            true => self.rng.between(1, 4).to_string(),
            false => self.rng.pick(&columns).clone(),
        };
        let mut parts = Vec::new();
        let mut before = member();
        for _ in 0..3 {
            let next = member();
            parts.push(format!("{before} = {next}"));
            before = next;
        }
        format!("({})", parts[..self.rng.between(2, 3) as usize].join(" AND "))
    }

    /// Returns an IN, ANY or ALL comparison with the rows of a subquery.
    fn random_membership_test(&mut self, scope: &Scope, depth: usize, not: &str) -> String {
        let kind = *self.rng.pick(&[ValueType::Int, ValueType::Text, ValueType::Numeric, ValueType::Float]);
        let value = self.random_value(kind, scope, depth);
        // The subquery may return another numeric type, which is cast for the comparison.
        let numbers = [ValueType::Int, ValueType::Numeric];
        let of = if numbers.contains(&kind) { *self.rng.pick(&numbers) } else { kind };
        let query = self.random_select(scope, depth, &[of]);
        match self.rng.next_below(3) {
            0 => {
                let operator = *self.rng.pick(&["<", "=", ">=", "<>"]);
                format!("{value} {operator} {} ({query})", self.rng.pick(&["ANY", "ALL"]))
            }
            _ => format!("{value} {not}IN ({query})"),
        }
    }
}
