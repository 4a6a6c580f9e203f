//! Predicates of `jsonpath`: comparisons, `starts with`, `like_regex`, `exists`, and the boolean operators.

use crate::Jsonb;
use crate::jsonpath::exec::{Evaluation, PathError, PathResult};
use crate::jsonpath::item::{Item, Items};
use crate::jsonpath::{BinaryOp, Step, StepChain, UnaryOp};
use redoubt_error::PgError;

/// SQL's three truth values; `None` is unknown.
type TruthValue = Option<bool>;

impl<'a> Evaluation<'a, '_> {
    /// Evaluates a predicate for an item.
    pub(crate) fn evaluate_predicate(&mut self, step: &'a Step, item: &Item<'a>) -> PathResult<TruthValue> {
        super::with_stack_reserve(|| self.evaluate_predicate_step(step, item))
    }

    fn evaluate_predicate_step(&mut self, step: &'a Step, item: &Item<'a>) -> PathResult<TruthValue> {
        let truth_of = |this: &mut Self, chain: &'a StepChain| this.evaluate_predicate(&chain.0[0], item);
        Ok(match step {
            Step::Binary(BinaryOp::And, left, right) => match truth_of(self, left)? {
                Some(false) => Some(false),
                left => match truth_of(self, right)? {
                    Some(true) => left,
                    right => right,
                },
            },
            Step::Binary(BinaryOp::Or, left, right) => match truth_of(self, left)? {
                Some(true) => Some(true),
                left => match truth_of(self, right)? {
                    Some(false) => left,
                    right => right,
                },
            },
            Step::Unary(UnaryOp::Not, operand) => truth_of(self, operand)?.map(|truth| !truth),
            Step::Unary(UnaryOp::IsUnknown, operand) => Some(truth_of(self, operand)?.is_none()),
            Step::Unary(UnaryOp::Exists, operand) => self.exists(operand, item)?,
            Step::Binary(operator, left, right) => {
                if let Some(left) = self.plain_scalar(left)
                    && let Some(right) = self.plain_scalar(right)
                {
                    return Ok(match operator {
                        BinaryOp::StartsWith => starts_with(&left, &right),
                        _ => compare(*operator, &left, &right),
                    });
                }
                let unwrap_right = *operator != BinaryOp::StartsWith;
                let (mut lefts, mut rights) = (Items::new(), Items::new());
                if suppress_error(self.eval_operand(left, item, true, &mut lefts))?.is_none()
                    || suppress_error(self.eval_operand(right, item, unwrap_right, &mut rights))?.is_none()
                {
                    return Ok(None);
                }
                let pairs = lefts.iter().flat_map(|left| rights.iter().map(move |right| (left, right)));
                self.any_true(pairs.map(|(left, right)| {
                    Ok(match operator {
                        BinaryOp::StartsWith if left.datetime().is_some() || right.datetime().is_some() => {
                            None
                        }
                        BinaryOp::StartsWith => starts_with(&left.value(), &right.value()),
                        _ => self.compare(*operator, left, right)?,
                    })
                }))?
            }
            Step::LikeRegex { expr, pattern, flags } => {
                let mut values = Items::new();
                if suppress_error(self.eval_operand(expr, item, true, &mut values))?.is_none() {
                    return Ok(None);
                }
                let regex = crate::jsonpath::regex::compile(pattern, *flags, Some(self.ctx.env))?;
                self.any_true(values.iter().map(|value| match *value.value() {
                    Jsonb::String(text) if value.datetime().is_none() => {
                        regex.is_match(text).map(Some).map_err(PathError::Hard)
                    }
                    _ => Ok(None),
                }))?
            }
            _ => return Err(PathError::Hard(PgError::internal("invalid boolean jsonpath item"))),
        })
    }

    fn compare(&self, operator: BinaryOp, left: &Item<'a>, right: &Item<'a>) -> PathResult<TruthValue> {
        let order = match (left.datetime(), right.datetime()) {
            (None, None) => return Ok(compare(operator, &left.value(), &right.value())),
            (Some(left), Some(right)) => left.compare(right, self.ctx, self.may_use_session_zone)?,
            // Only null is comparable with a value of another type.
            _ if matches!(*left.value(), Jsonb::Null) || matches!(*right.value(), Jsonb::Null) => {
                return Ok(Some(operator == BinaryOp::NotEqual));
            }
            _ => None,
        };
        Ok(order.map(|order| ordering_satisfies(operator, order)))
    }

    /// Combines a predicate's results for all pairs of operand items. The combined result is true if any pair's is. In
    /// strict mode, an unknown result for any pair makes the combined result unknown.
    fn any_true(&self, truths: impl Iterator<Item = PathResult<TruthValue>>) -> PathResult<TruthValue> {
        let (mut holds, mut unknown) = (false, false);
        for truth in truths {
            match truth? {
                None if !self.lax => return Ok(None),
                None => unknown = true,
                Some(true) if self.lax => return Ok(Some(true)),
                Some(true) => holds = true,
                Some(false) => {}
            }
        }
        Ok(if holds {
            Some(true)
        } else if unknown {
            None
        } else {
            Some(false)
        })
    }

    fn exists(&mut self, operand: &'a StepChain, item: &Item<'a>) -> PathResult<TruthValue> {
        if self.lax {
            return suppress_error(self.execute(&operand.0, item, None));
        }
        let mut all = Items::new();
        let result = self.execute(&operand.0, item, Some(&mut all));
        Ok(suppress_error(result)?.map(|_| !all.is_empty()))
    }
}

/// Converts a suppressible error to `None`, which predicates treat as the truth value unknown.
fn suppress_error<T>(result: PathResult<T>) -> PathResult<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(PathError::Suppressible(_)) => Ok(None),
        Err(hard) => Err(hard),
    }
}

fn starts_with(whole: &Jsonb<'_>, initial: &Jsonb<'_>) -> TruthValue {
    match (whole, initial) {
        (Jsonb::String(whole), Jsonb::String(initial)) => Some(whole.starts_with(initial)),
        _ => None,
    }
}

/// Compares two JSON scalars. Scalars of different kinds are comparable only if one of them is JSON `null`.
fn compare(operator: BinaryOp, left: &Jsonb<'_>, right: &Jsonb<'_>) -> TruthValue {
    let order = match (left, right) {
        (Jsonb::Null, Jsonb::Null) => std::cmp::Ordering::Equal,
        (Jsonb::Null, _) | (_, Jsonb::Null) => return Some(operator == BinaryOp::NotEqual),
        (Jsonb::Bool(left), Jsonb::Bool(right)) => left.cmp(right),
        (Jsonb::Number(left), Jsonb::Number(right)) => left.cmp(right),
        (Jsonb::String(left), Jsonb::String(right)) => left.as_bytes().cmp(right.as_bytes()),
        _ => return None,
    };
    Some(ordering_satisfies(operator, order))
}

fn ordering_satisfies(operator: BinaryOp, order: std::cmp::Ordering) -> bool {
    match operator {
        BinaryOp::Equal => order.is_eq(),
        BinaryOp::NotEqual => order.is_ne(),
        BinaryOp::Less => order.is_lt(),
        BinaryOp::Greater => order.is_gt(),
        BinaryOp::LessOrEqual => order.is_le(),
        _ => order.is_ge(),
    }
}
