//! Repeats one statement with different values: either as text, which makes the server cache a plan, or prepared with
//! parameters of every integer type.

use super::{RandomQueries, Scope, ValueType};

const INTEGERS: &[&str] = &["smallint", "integer", "bigint"];
/// The types to which values are cast for the comparison.
const COMPARISON_TYPES: &[&str] =
    &["smallint", "integer", "bigint", "numeric", "oid", "oid", "regclass", "regtype"];
const EXECUTIONS: usize = 3;

impl RandomQueries {
    /// Returns the statements that repeat one query, in reverse order.
    pub(super) fn repeated_statements(&mut self) -> Vec<String> {
        let query = self.with_parameters();
        let prepared = self.dice.chance(50).then(|| self.next_alias());
        let mut statements = Vec::new();
        for _ in 0..EXECUTIONS {
            let [a, b] = [(); 2].map(|()| self.dice.between(1, 4).to_string());
            statements.push(match &prepared {
                Some(name) => format!("EXECUTE {name}({a}, {b})"),
                None => query.replace("$1", &a).replace("$2", &b),
            });
        }
        let (a, b) = (self.dice.pick(INTEGERS), self.dice.pick(INTEGERS));
        statements.extend(prepared.map(|name| format!("PREPARE {name}({a}, {b}) AS {query}")));
        statements
    }

    fn with_parameters(&mut self) -> String {
        let (from, scope) = self.from_clause(&Scope::default(), 1);
        let compared = *self.dice.pick(COMPARISON_TYPES);
        let [x, y] = [(); 2].map(|()| format!("({})::{compared}", self.value(ValueType::Int, &scope, 9)));
        let condition = match self.dice.below(5) {
            0 => format!("{x} = $1 AND {x} = $2"),
            1 => format!("{x} = {y} AND {y} = $1"),
            2 => format!("{x} IN ($1, $2)"),
            3 => format!("{x} = $1::{compared} OR {y} < $2"),
            _ => format!("{x} = $1 AND {}", self.condition(&scope, 2)),
        };
        format!(
            "SELECT {x}::bigint, {} FROM {from} WHERE {condition}",
            self.value(ValueType::Text, &scope, 2)
        )
    }
}
