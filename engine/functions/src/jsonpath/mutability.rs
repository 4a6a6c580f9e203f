//! Whether the result of a path may depend on the session's time zone.

use super::{Chain, JsonPath, Step};
use crate::format::datetime_scan::has_zone;
use crate::{Oid, types};
use redoubt_error::{PgError, PgResult};

/// Whether an operand's items are dates or times, and whether they have a time zone.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DateTimeStatus {
    /// The items are not dates or times.
    Plain,
    Zoned,
    Unzoned,
    /// Dates or times that may or may not have a time zone.
    Either,
}

/// Why a walk over a path ends early.
enum Stop {
    ZoneMatters,
    Failed(PgError),
}

impl JsonPath {
    /// Whether the path gives the same result in every time zone, given the names and types of its variables.
    ///
    /// # Errors
    /// Fails if it is interrupted while parsing a long template.
    pub fn is_immutable(&self, variables: &[(&str, Oid)]) -> PgResult<bool> {
        match self.datetime_status(&self.expr, DateTimeStatus::Plain, variables) {
            Err(Stop::Failed(error)) if error.is_transient() => Err(error),
            items => Ok(items.is_ok()),
        }
    }

    #[recursive::recursive]
    fn datetime_status(
        &self,
        chain: &Chain,
        current: DateTimeStatus,
        variables: &[(&str, Oid)],
    ) -> Result<DateTimeStatus, Stop> {
        let of = |operand: &Chain| self.datetime_status(operand, current, variables);
        chain.0.iter().try_fold(DateTimeStatus::Plain, |before, step| match step {
            Step::Current => Ok(current),
            Step::Variable(name) => Ok(match variables.iter().find(|(known, _)| *known == name.as_str()) {
                Some((_, types::DATE | types::TIME | types::TIMESTAMP)) => DateTimeStatus::Unzoned,
                Some((_, types::TIMETZ | types::TIMESTAMPTZ)) => DateTimeStatus::Zoned,
                _ => DateTimeStatus::Plain,
            }),
            Step::Filter(predicate) => self.datetime_status(predicate, before, variables).and(Ok(before)),
            Step::Unary(_, operand) | Step::LikeRegex { expr: operand, .. } => {
                of(operand).and(Ok(DateTimeStatus::Plain))
            }
            Step::Binary(_, left, right) => match (of(left)?, of(right)?) {
                (DateTimeStatus::Plain, _)
                | (_, DateTimeStatus::Plain)
                | (DateTimeStatus::Zoned, DateTimeStatus::Zoned)
                | (DateTimeStatus::Unzoned, DateTimeStatus::Unzoned) => Ok(DateTimeStatus::Plain),
                _ => Err(Stop::ZoneMatters),
            },
            Step::Subscripts(subscripts) => {
                for bound in subscripts.iter().flat_map(|(from, to)| to.iter().chain([from])) {
                    of(bound)?;
                }
                Ok(if self.lax { before } else { DateTimeStatus::Plain })
            }
            Step::AnyArray if self.lax => Ok(before),
            Step::Any { first: 0, .. } => Ok(before),
            Step::Datetime(None) => Ok(DateTimeStatus::Either),
            Step::Datetime(Some(template)) => Ok(if has_zone(template).map_err(Stop::Failed)? {
                DateTimeStatus::Zoned
            } else {
                DateTimeStatus::Unzoned
            }),
            Step::Convert(method, _) if method.is_datetime() => Err(Stop::ZoneMatters),
            _ => Ok(DateTimeStatus::Plain),
        })
    }
}
