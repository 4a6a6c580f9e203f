//! One PostgreSQL server and one embedded Redoubt that are measured alternately. In every array of two, PostgreSQL's
//! value comes first.

use super::Run;
use crate::figures::Spread;
use crate::peer::{Peer, PeerName, output_of};

pub(super) struct Pair(pub(super) [Peer; 2]);

impl Pair {
    pub(super) fn start(run: &Run<'_>, settings: &[&str]) -> Result<Self, String> {
        let start = |name: PeerName| run.start(name, name.as_str(), settings);
        Ok(Self([start(PeerName::PgSingle)?, start(PeerName::Embedded)?]))
    }

    /// Calls `measure` with each server's port. Which server goes first alternates with the round.
    pub(super) fn in_turns<T>(
        &self,
        round: u32,
        measure: impl Fn(u16) -> Result<T, String>,
    ) -> Result<[T; 2], String> {
        let first = round as usize % 2;
        let mut values = [measure(self.0[first].port())?, measure(self.0[1 - first].port())?];
        values.rotate_left(first);
        Ok(values)
    }

    pub(super) fn sql(&self, run: &Run<'_>, sql: &str) -> Result<[String; 2], String> {
        self.in_turns(0, |port| run.sql(port, sql))
    }

    /// Returns the time that psql reports on each server for a statement that returns no rows.
    pub(super) fn time_ms(&self, run: &Run<'_>, round: u32, sql: &str) -> Result<[f64; 2], String> {
        self.in_turns(round, |port| {
            let printed = output_of(run.client("psql", port).args(["-XAtqc", "\\timing", "-c", sql]))?;
            let time = printed.strip_prefix("Time: ").and_then(|rest| rest.split(' ').next()?.parse().ok());
            time.ok_or(format!("psql printed no time: {printed}"))
        })
    }
}

impl Run<'_> {
    /// Records each server's median and the spread of the per-round ratios.
    pub(super) fn note_turns(&mut self, name: &str, unit: &str, rounds: &[[f64; 2]]) {
        let spread = |of: fn(&[f64; 2]) -> f64| Spread::of(rounds.iter().map(of).collect());
        let spreads =
            [spread(|both| both[0]), spread(|both| both[1]), spread(|both| 100.0 * both[1] / both[0])];
        let [Some(theirs), Some(ours), Some(ratio)] = spreads else { return };
        self.note(&format!("{name}, PostgreSQL and Redoubt, {unit}"), &[theirs.median, ours.median]);
        let name = format!("{name}, median, least and greatest, % of PostgreSQL's");
        self.note(&name, &[ratio.median, ratio.least, ratio.greatest]);
    }
}
