//! Evaluates the binary and unary arithmetic operators of a `jsonpath`.

use super::{Evaluation, PathError, PathResult, ResultSink, suppressible_error};
use crate::Jsonb;
use crate::jsonpath::item::{Item, Items};
use crate::jsonpath::{BinaryOp, Step, StepChain, UnaryOp};
use crate::numeric::Numeric;
use redoubt_error::code;

impl<'a> Evaluation<'a, '_> {
    pub(super) fn eval_arithmetic(
        &mut self,
        operator: BinaryOp,
        left: &'a StepChain,
        right: &'a StepChain,
        item: &Item<'a>,
    ) -> PathResult<Numeric> {
        let (mut lefts, mut rights) = (Items::new(), Items::new());
        self.eval_operand(left, item, true, &mut lefts)?;
        self.eval_operand(right, item, true, &mut rights)?;
        let single = |values: &[Item<'a>], side: &str| match values {
            [value] => match value.value().into_owned() {
                Jsonb::Number(number) => Ok(number),
                _ => non_numeric_operand_error(operator, side),
            },
            _ => non_numeric_operand_error(operator, side),
        };
        let (left, right) = (single(&lefts, "left")?, single(&rights, "right")?);
        let result = match operator {
            BinaryOp::Add => left.add(&right),
            BinaryOp::Sub => left.subtract(&right),
            BinaryOp::Mul => left.multiply(&right),
            BinaryOp::Div => left.divide(&right),
            _ => left.remainder(&right),
        };
        result.map_err(PathError::suppressible_unless_transient)
    }

    pub(super) fn execute_unary_sign(
        &mut self,
        operator: UnaryOp,
        operand: &'a StepChain,
        steps: &'a [Step],
        item: &Item<'a>,
        mut found: ResultSink<'_, 'a>,
    ) -> PathResult<bool> {
        let mut values = Items::new();
        self.eval_operand(operand, item, true, &mut values)?;
        let only_existence = found.is_none() && steps.len() == 1;
        let mut any = false;
        for value in values {
            let number = match value.value().into_owned() {
                Jsonb::Number(number) => number,
                _ if only_existence => continue,
                _ => {
                    let sign = if operator == UnaryOp::Minus { '-' } else { '+' };
                    let message = format!("operand of unary jsonpath operator {sign} is not a numeric value");
                    return suppressible_error(code::SQL_JSON_NUMBER_NOT_FOUND, message);
                }
            };
            let number = if operator == UnaryOp::Minus { number.negated() } else { number };
            if self.execute_next_step(
                steps,
                Item::from_computed_value(Jsonb::Number(number)),
                found.as_deref_mut(),
            )? {
                any = true;
                if found.is_none() {
                    return Ok(true);
                }
            }
        }
        Ok(any)
    }
}

fn non_numeric_operand_error<T>(operator: BinaryOp, side: &str) -> PathResult<T> {
    let operator = operator.text();
    let message = format!("{side} operand of jsonpath operator {operator} is not a single numeric value");
    suppressible_error(code::SINGLETON_SQL_JSON_ITEM_REQUIRED, message)
}
