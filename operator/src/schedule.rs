//! Computes when scheduled snapshots are due.

use crate::error::{Error, Result};
use chrono::{DateTime, Utc};
use croner::Cron;

pub fn parse(schedule: &str) -> Result<Cron> {
    let refused = |reason: String| Error::Refused(format!("snapshots.schedule: {reason}"));
    if schedule.split_whitespace().count() > 5 {
        return Err(refused("it has more than five fields".into()));
    }
    let cron = schedule.parse::<Cron>().map_err(|error| refused(error.to_string()))?;
    cron.find_next_occurrence(&DateTime::UNIX_EPOCH, false).map_err(|_| refused("it is never due".into()))?;
    Ok(cron)
}

/// Returns the latest scheduled time after `since_s` and up to `now_s`, if any. Earlier missed times are skipped.
pub fn latest_due_time(cron: &Cron, since_s: i64, now_s: i64) -> Option<DateTime<Utc>> {
    let latest = cron.find_previous_occurrence(&DateTime::from_timestamp(now_s, 0)?, true).ok()?;
    (latest.timestamp() > since_s).then_some(latest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_scheduled_time_is_due_once_and_missed_times_yield_one_snapshot() {
        let hourly = parse("0 * * * *").unwrap();
        let due = |since_s, now_s| latest_due_time(&hourly, since_s, now_s).map(|time| time.timestamp());
        assert_eq!(
            [due(10, 3599), due(10, 3600), due(3600, 3700), due(10, 11_000)],
            [None, Some(3600), None, Some(10_800)]
        );
        assert!(parse("* * * * * *").is_err() && parse("0 0 30 2 *").is_err());
    }
}
