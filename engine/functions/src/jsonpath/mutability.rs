//! Whether the result of a path may depend on the session's time zone.

use super::{Chain, JsonPath, Step};
use crate::format::datetime_scan::has_zone;
use crate::{Oid, types};

/// What the items of an operand may be.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Items {
    /// No dates or times.
    Plain,
    Zoned,
    Unzoned,
    /// Dates or times of either sort.
    Either,
}

impl JsonPath {
    /// Whether it means the same in every time zone, given the names and types of its variables.
    pub fn is_immutable(&self, variables: &[(&str, Oid)]) -> bool {
        self.items(&self.expr, Items::Plain, variables).is_some()
    }

    /// `None` if the zone matters.
    #[recursive::recursive]
    fn items(&self, chain: &Chain, current: Items, variables: &[(&str, Oid)]) -> Option<Items> {
        let of = |operand: &Chain| self.items(operand, current, variables);
        chain.0.iter().try_fold(Items::Plain, |before, step| match step {
            Step::Current => Some(current),
            Step::Variable(name) => Some(match variables.iter().find(|(known, _)| *known == name.as_str()) {
                Some((_, types::DATE | types::TIME | types::TIMESTAMP)) => Items::Unzoned,
                Some((_, types::TIMETZ | types::TIMESTAMPTZ)) => Items::Zoned,
                _ => Items::Plain,
            }),
            Step::Filter(predicate) => self.items(predicate, before, variables).and(Some(before)),
            Step::Unary(_, operand) | Step::LikeRegex { expr: operand, .. } => {
                of(operand).and(Some(Items::Plain))
            }
            Step::Binary(_, left, right) => match (of(left)?, of(right)?) {
                (Items::Plain, _)
                | (_, Items::Plain)
                | (Items::Zoned, Items::Zoned)
                | (Items::Unzoned, Items::Unzoned) => Some(Items::Plain),
                _ => None,
            },
            Step::Subscripts(subscripts) => {
                let mut bounds = subscripts.iter().flat_map(|(from, to)| to.iter().chain([from]));
                bounds.all(|bound| of(bound).is_some()).then_some(if self.lax {
                    before
                } else {
                    Items::Plain
                })
            }
            Step::AnyArray if self.lax => Some(before),
            Step::Any { first: 0, .. } => Some(before),
            Step::Datetime(None) => Some(Items::Either),
            Step::Datetime(Some(template)) => {
                Some(if has_zone(template) { Items::Zoned } else { Items::Unzoned })
            }
            Step::Convert(method, _) if method.is_datetime() => None,
            _ => Some(Items::Plain),
        })
    }
}
