//! Switches off the planner's rewrites at random. No result may depend on them.

use crate::raw_client::RawClient;
use crate::rng::SeededRng;
use crate::side_by_side::{query_rows, rows_as_text};

/// A query that lists the settings that enable planner rewrites. The list comes from the server, so a new setting is
/// tested automatically.
pub const PLANNER_SWITCHES_QUERY: &str = "SELECT name FROM pg_settings WHERE name LIKE 'redoubt.enable%' AND category LIKE 'Query Tuning%' ORDER BY 1";

/// Planner settings that are off by default. The test switches them on in the runs in which it may switch other planner
/// settings off.
const SETTINGS_OFF_BY_DEFAULT: [&str; 2] = ["enable_partitionwise_join", "enable_partitionwise_aggregate"];

/// Sets the batch size for a seed. Seeds alternate between the default size and a small one. With the small size, even
/// the generators' small tables span several batches.
pub(super) fn set_batch_rows(servers: &super::Servers, seed: u64) -> Result<(), String> {
    const BATCH_ROWS_SETTING: &str = "redoubt.batch_rows";
    // Every third seed uses an old data directory, so the rotation is shifted to give those seeds every batch size too.
    let Some(batch_rows) = [None, Some(3), Some(1)][((seed + seed / 3) % 3) as usize] else { return Ok(()) };
    let mut client = RawClient::open_session(servers.redoubt_port);
    // Earlier releases do not have this setting.
    if query_rows(&mut client, &format!("SELECT 1 FROM pg_settings WHERE name = '{BATCH_ROWS_SETTING}'"))?
        .is_empty()
    {
        return Ok(());
    }
    query_rows(&mut client, &format!("ALTER SYSTEM SET {BATCH_ROWS_SETTING} = {batch_rows}"))?;
    query_rows(&mut client, "SELECT pg_reload_conf()").map(drop)
}

/// Chooses random planner settings. It has its own RNG, so that adding a setting does not change the statements of a
/// seed.
pub(super) struct PlannerSwitches {
    pub names: Vec<String>,
    rng: SeededRng,
}

impl PlannerSwitches {
    pub(super) fn new(servers: &super::Servers, seed: u64) -> PlannerSwitches {
        PlannerSwitches {
            names: rows_as_text(&RawClient::open_session(servers.redoubt_port).query(PLANNER_SWITCHES_QUERY)),
            rng: SeededRng::new(seed),
        }
    }

    /// Returns statements that switch off random planner settings. Half of the time, it switches off none. PostgreSQL
    /// accepts the settings as placeholders and ignores them.
    pub(super) fn random_settings(&mut self) -> String {
        let percent = *self.rng.pick(&[0, 0, 20, 60]);
        let off = self.names.iter().filter(|_| self.rng.chance(percent));
        let off = String::from_iter(off.map(|name| format!("SET {name} = off; ")));
        let on = SETTINGS_OFF_BY_DEFAULT.iter().filter(|_| percent > 0);
        off + &String::from_iter(on.map(|name| format!("SET {name} = on; ")))
    }

    /// Returns statements that restore the defaults.
    pub(super) fn reset_sql(&self) -> String {
        self.names
            .iter()
            .map(String::as_str)
            .chain(SETTINGS_OFF_BY_DEFAULT)
            .map(|name| format!("RESET {name}; "))
            .collect()
    }
}
