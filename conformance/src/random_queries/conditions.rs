//! Generates random Boolean conditions.

use super::{ORDERED, RandomQueries, Scope, ValueType};

const COMPARISONS: &[&str] = &["=", "<", ">", "<=", ">=", "<>", "IS DISTINCT FROM", "IS NOT DISTINCT FROM"];
const MAYBE_NOT: &[&str] = &["", "NOT "];

impl RandomQueries {
    /// Returns a random condition, which may be true, false or NULL.
    pub(super) fn condition(&mut self, scope: &Scope, depth: usize) -> String {
        let roll = self.dice.below(100);
        let deeper = depth + 1;
        let not = *self.dice.pick(MAYBE_NOT);
        match roll {
            40..46 => self.equalities(scope),
            46..54 if depth < 3 => {
                let (a, b) = (self.condition(scope, deeper), self.condition(scope, deeper));
                format!("({a} {} {b})", self.dice.pick(&["AND", "OR"]))
            }
            54..58 if depth < 3 => format!("NOT ({})", self.condition(scope, deeper)),
            58..64 => {
                let kind = *self.dice.pick(&[
                    ValueType::Int,
                    ValueType::Text,
                    ValueType::Numeric,
                    ValueType::IntArray,
                ]);
                format!("{} IS {not}NULL", self.value(kind, scope, deeper))
            }
            64..69 => {
                let kind = *self.dice.pick(ORDERED);
                let value = self.value(kind, scope, deeper);
                let list: Vec<String> = (0..3).map(|_| self.value(kind, &Scope::default(), 9)).collect();
                format!("{value} {not}IN ({})", list.join(", "))
            }
            69..78 if depth < 2 => self.membership(scope, deeper, not),
            78..86 if depth < 2 => format!("{not}EXISTS ({})", self.select(scope, deeper, &[ValueType::Int])),
            86..89 => {
                let value = self.value(ValueType::Int, scope, deeper);
                let low = self.dice.between(-3, 12);
                format!("{value} {not}BETWEEN {low} AND {}", self.value(ValueType::Int, scope, deeper))
            }
            89..92 => {
                let value = self.value(ValueType::Text, scope, deeper);
                format!("{value} {not}LIKE {}", self.dice.pick(&["'x%'", "'%1'", "'_2'", "'%x%'"]))
            }
            92..95 => {
                let kinds = [ValueType::Int, ValueType::Text];
                let mut row = || kinds.map(|kind| self.value(kind, scope, deeper)).join(", ");
                let (a, b) = (row(), row());
                format!("({a}) {} ({b})", self.dice.pick(&["=", "<", ">="]))
            }
            95..97 => {
                let value = self.value(ValueType::Int, scope, deeper);
                format!("{value} = ANY ({})", self.value(ValueType::IntArray, scope, deeper))
            }
            97.. => {
                let test = *self.dice.pick(&["TRUE", "NOT TRUE", "UNKNOWN", "NOT FALSE"]);
                format!("({}) IS {test}", self.value(ValueType::Bool, scope, deeper))
            }
            _ => {
                let kind = *self.dice.pick(ORDERED);
                let (a, b) = (self.value(kind, scope, deeper), self.value(kind, scope, deeper));
                format!("{a} {} {b}", self.dice.pick(COMPARISONS))
            }
        }
    }

    /// Returns a chain of equalities between columns, including those of outer queries, and constants. The equalities
    /// may contradict each other.
    fn equalities(&mut self, scope: &Scope) -> String {
        let is_number = |(name, kind): &(String, ValueType)| (*kind == ValueType::Int).then(|| name.clone());
        let columns: Vec<String> = scope.own.iter().chain(&scope.outer).filter_map(is_number).collect();
        let mut member = || match columns.is_empty() || self.dice.chance(40) {
            true => self.dice.between(1, 4).to_string(),
            false => self.dice.pick(&columns).clone(),
        };
        let mut parts = Vec::new();
        let mut before = member();
        for _ in 0..3 {
            let next = member();
            parts.push(format!("{before} = {next}"));
            before = next;
        }
        format!("({})", parts[..self.dice.between(2, 3) as usize].join(" AND "))
    }

    /// Returns an IN, ANY or ALL comparison with the rows of a subquery.
    fn membership(&mut self, scope: &Scope, depth: usize, not: &str) -> String {
        let kind = *self.dice.pick(&[ValueType::Int, ValueType::Text, ValueType::Numeric, ValueType::Float]);
        let value = self.value(kind, scope, depth);
        // The subquery may return another numeric type, which is cast for the comparison.
        let numbers = [ValueType::Int, ValueType::Numeric];
        let of = if numbers.contains(&kind) { *self.dice.pick(&numbers) } else { kind };
        let query = self.select(scope, depth, &[of]);
        match self.dice.below(3) {
            0 => {
                let operator = *self.dice.pick(&["<", "=", ">=", "<>"]);
                format!("{value} {operator} {} ({query})", self.dice.pick(&["ANY", "ALL"]))
            }
            _ => format!("{value} {not}IN ({query})"),
        }
    }
}
