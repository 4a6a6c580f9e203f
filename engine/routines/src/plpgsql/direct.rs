//! The counters, comparisons and array elements that loops consist of, computed on the variables where they lie. Filling
//! an evaluator's frame would take several times as long.

use super::expression::Input;
use super::program::Slot;
use redoubt_analyze::query::Expr;
use redoubt_exec::apply_fast;
use redoubt_functions::{Datum, Oid};
use redoubt_plan::program::FastOp;
use std::borrow::Cow;

/// `pg_proc.oid` of `cardinality`.
const CARDINALITY: Oid = 3179;
const MAX_DEPTH: usize = 16;

pub(super) enum Direct {
    Constant(Datum),
    Variable(Slot),
    Operator(FastOp, Box<[Direct; 2]>),
    Element(Slot, Box<Direct>),
    Cardinality(Slot),
}

impl Direct {
    /// Of an expression at this depth whose columns are `inputs`, if it has only such parts.
    pub fn of(expr: &Expr, inputs: &[Input], depth: usize) -> Option<Direct> {
        let part = |expr| Direct::of(expr, inputs, depth + 1);
        let variable = |expr: &Expr| match expr {
            Expr::Var(var) => inputs.get(var.attno as usize - 1).map(|input| input.slot),
            _ => None,
        };
        Some(match expr {
            _ if depth > MAX_DEPTH => return None,
            Expr::Const { value, .. } => Direct::Constant(value.clone()),
            Expr::Subscript { arg, indexes, slice: false, .. } if indexes.len() == 1 => {
                Direct::Element(variable(arg)?, Box::new(part(indexes[0].1.as_ref()?)?))
            }
            Expr::Call(call) => match (FastOp::of_function(call.proc_oid), &call.args[..]) {
                // Those of text depend on a collation.
                (Some(FastOp::Text(_)), _) => return None,
                (Some(op), [left, right]) => Direct::Operator(op, Box::new([part(left)?, part(right)?])),
                (_, [array]) if call.proc_oid == CARDINALITY => Direct::Cardinality(variable(array)?),
                _ => return None,
            },
            _ => Direct::Variable(variable(expr)?),
        })
    }

    /// Nothing for an error or anything unusual, which is left to the evaluator.
    pub fn value<'v>(&'v self, variables: &'v [Datum]) -> Option<Cow<'v, Datum>> {
        let array =
            |slot: &Slot| if let Datum::Array(array) = &variables[*slot] { Some(array) } else { None };
        Some(match self {
            Direct::Constant(value) => Cow::Borrowed(value),
            Direct::Variable(slot) => Cow::Borrowed(&variables[*slot]),
            Direct::Operator(op, sides) => {
                let (left, right) = (sides[0].value(variables)?, sides[1].value(variables)?);
                Cow::Owned(apply_fast(*op, &left, &right).ok()?)
            }
            Direct::Element(slot, index) => match *index.value(variables)? {
                Datum::Int4(index) => Cow::Borrowed(array(slot)?.get(&[index])?),
                _ => return None,
            },
            Direct::Cardinality(slot) => Cow::Owned(Datum::Int4(array(slot)?.elems.len() as i32)),
        })
    }
}
