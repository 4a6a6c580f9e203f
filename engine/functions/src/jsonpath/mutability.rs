//! Whether the result of a path may depend on the session's time zone.

use super::{JsonPath, Step, StepChain};
use crate::format::datetime_scan::has_zone;
use crate::{Oid, types};
use redoubt_error::{PgError, PgResult};

/// Whether an operand's items are dates or times, and whether they have a time zone.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DateTimeStatus {
    /// The items are not dates or times.
    NotDateTime,
    Zoned,
    Unzoned,
    /// Dates or times that may or may not have a time zone.
    UnknownZone,
}

/// Why a walk over a path ends early.
enum StopReason {
    DependsOnTimeZone,
    Failed(PgError),
}

impl JsonPath {
    /// Whether the path gives the same result in every time zone, given the names and types of its variables.
    ///
    /// # Errors
    /// Fails if it is interrupted while parsing a long template.
    pub fn is_immutable(&self, variables: &[(&str, Oid)]) -> PgResult<bool> {
        match self.datetime_status(&self.expr, DateTimeStatus::NotDateTime, variables) {
            Err(StopReason::Failed(error)) if error.is_transient() => Err(error),
            items => Ok(items.is_ok()),
        }
    }

    #[recursive::recursive]
    fn datetime_status(
        &self,
        chain: &StepChain,
        current: DateTimeStatus,
        variables: &[(&str, Oid)],
    ) -> Result<DateTimeStatus, StopReason> {
        let of = |operand: &StepChain| self.datetime_status(operand, current, variables);
        chain.0.iter().try_fold(DateTimeStatus::NotDateTime, |before, step| match step {
            Step::CurrentItem => Ok(current),
            Step::Variable(name) => Ok(match variables.iter().find(|(known, _)| *known == name.as_str()) {
                Some((_, types::DATE | types::TIME | types::TIMESTAMP)) => DateTimeStatus::Unzoned,
                Some((_, types::TIMETZ | types::TIMESTAMPTZ)) => DateTimeStatus::Zoned,
                _ => DateTimeStatus::NotDateTime,
            }),
            Step::Filter(predicate) => self.datetime_status(predicate, before, variables).and(Ok(before)),
            Step::Unary(_, operand) | Step::LikeRegex { expr: operand, .. } => {
                of(operand).and(Ok(DateTimeStatus::NotDateTime))
            }
            Step::Binary(_, left, right) => match (of(left)?, of(right)?) {
                (DateTimeStatus::NotDateTime, _)
                | (_, DateTimeStatus::NotDateTime)
                | (DateTimeStatus::Zoned, DateTimeStatus::Zoned)
                | (DateTimeStatus::Unzoned, DateTimeStatus::Unzoned) => Ok(DateTimeStatus::NotDateTime),
                _ => Err(StopReason::DependsOnTimeZone),
            },
            Step::Subscripts(subscripts) => {
                for bound in subscripts.iter().flat_map(|(from, to)| to.iter().chain([from])) {
                    of(bound)?;
                }
                Ok(if self.is_lax { before } else { DateTimeStatus::NotDateTime })
            }
            Step::AnyElement if self.is_lax => Ok(before),
            Step::AnyDescendant { first_level: 0, .. } => Ok(before),
            Step::Datetime(None) => Ok(DateTimeStatus::UnknownZone),
            Step::Datetime(Some(template)) => Ok(if has_zone(template).map_err(StopReason::Failed)? {
                DateTimeStatus::Zoned
            } else {
                DateTimeStatus::Unzoned
            }),
            Step::Convert(method, _) if method.is_datetime() => Err(StopReason::DependsOnTimeZone),
            _ => Ok(DateTimeStatus::NotDateTime),
        })
    }
}
