//! One PostgreSQL server and one embedded Redoubt that are measured alternately. In every array of two, PostgreSQL's
//! value comes first.

use super::ScenarioRun;
use crate::peer::{ServerKind, TestedServer, command_output};
use crate::statistics::MinMedianMax;

pub(super) struct ServerPair(pub(super) [TestedServer; 2]);

impl ServerPair {
    pub(super) fn start(run: &ScenarioRun<'_>, settings: &[&str]) -> Result<Self, String> {
        let start = |name: ServerKind| run.start_server(name, name.as_str(), settings);
        Ok(Self([start(ServerKind::PgSingle)?, start(ServerKind::Embedded)?]))
    }

    /// Calls `measure` with each server's port. Which server goes first alternates with the round.
    pub(super) fn measure_each<T>(
        &self,
        round: u32,
        measure: impl Fn(u16) -> Result<T, String>,
    ) -> Result<[T; 2], String> {
        let first = round as usize % 2;
        let mut values = [measure(self.0[first].port())?, measure(self.0[1 - first].port())?];
        values.rotate_left(first);
        Ok(values)
    }

    pub(super) fn run_sql(&self, run: &ScenarioRun<'_>, sql: &str) -> Result<[String; 2], String> {
        self.measure_each(0, |port| run.run_sql(port, sql))
    }

    /// Returns the time that psql reports on each server for a statement that returns no rows.
    pub(super) fn time_ms(&self, run: &ScenarioRun<'_>, round: u32, sql: &str) -> Result<[f64; 2], String> {
        self.measure_each(round, |port| {
            let printed =
                command_output(run.client_command("psql", port).args(["-XAtqc", "\\timing", "-c", sql]))?;
            let time = printed.strip_prefix("Time: ").and_then(|rest| rest.split(' ').next()?.parse().ok());
            time.ok_or(format!("psql printed no time: {printed}"))
        })
    }
}

impl ScenarioRun<'_> {
    /// Records each server's median and the spread of the per-round ratios.
    pub(super) fn record_comparison(&mut self, name: &str, unit: &str, rounds: &[[f64; 2]]) {
        let spread = |of: fn(&[f64; 2]) -> f64| MinMedianMax::from_values(rounds.iter().map(of).collect());
        let spreads =
            [spread(|both| both[0]), spread(|both| both[1]), spread(|both| 100.0 * both[1] / both[0])];
        let [Some(theirs), Some(ours), Some(ratio)] = spreads else { return };
        self.record_metric(&format!("{name}, PostgreSQL and Redoubt, {unit}"), &[theirs.median, ours.median]);
        let name = format!("{name}, median, least and greatest, % of PostgreSQL's");
        self.record_metric(&name, &[ratio.median, ratio.min, ratio.max]);
    }
}
