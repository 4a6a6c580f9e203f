//! Repeats one statement with different values: either as text, which makes the server cache a plan, or prepared with
//! parameters of every integer type.

use super::{RandomQueries, Scope, ValueType};

const INTEGER_TYPES: &[&str] = &["smallint", "integer", "bigint"];
/// The types to which values are cast for the comparison.
const COMPARISON_TYPES: &[&str] =
    &["smallint", "integer", "bigint", "numeric", "oid", "oid", "regclass", "regtype"];
const EXECUTIONS_PER_STATEMENT: usize = 3;

impl RandomQueries {
    /// Returns statements that run one query repeatedly with different values. They are in reverse order of execution.
    pub(super) fn repeated_query_statements(&mut self) -> Vec<String> {
        let query = self.query_with_parameters();
        let prepared = self.rng.chance(50).then(|| self.next_alias());
        let mut statements = Vec::new();
        for _ in 0..EXECUTIONS_PER_STATEMENT {
            let [a, b] = [(); 2].map(|()| self.rng.between(1, 4).to_string());
            statements.push(match &prepared {
                Some(name) => format!("EXECUTE {name}({a}, {b})"),
                None => query.replace("$1", &a).replace("$2", &b),
            });
        }
        let (a, b) = (self.rng.pick(INTEGER_TYPES), self.rng.pick(INTEGER_TYPES));
        statements.extend(prepared.map(|name| format!("PREPARE {name}({a}, {b}) AS {query}")));
        statements
    }

    fn query_with_parameters(&mut self) -> String {
        let (from, scope) = self.random_from_clause(&Scope::default(), 1);
        let compared = *self.rng.pick(COMPARISON_TYPES);
        let [x, y] =
            [(); 2].map(|()| format!("({})::{compared}", self.random_value(ValueType::Int, &scope, 9)));
        let condition = match self.rng.next_below(5) {
            0 => format!("{x} = $1 AND {x} = $2"),
            1 => format!("{x} = {y} AND {y} = $1"),
            2 => format!("{x} IN ($1, $2)"),
            3 => format!("{x} = $1::{compared} OR {y} < $2"),
            _ => format!("{x} = $1 AND {}", self.random_condition(&scope, 2)),
        };
        format!(
            "SELECT {x}::bigint, {} FROM {from} WHERE {condition}",
            self.random_value(ValueType::Text, &scope, 2)
        )
    }
}
