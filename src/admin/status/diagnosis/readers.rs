//! Explains why a reader lags.

use super::DiagnosisBuilder;
use crate::admin::status::TopologyKind;
use redoubt_session::cluster::{Member, ReplayHold};

impl DiagnosisBuilder {
    pub(super) fn report_lagging_reader(&mut self, member: &Member, mode: TopologyKind) {
        let place = match member.address.filter(|_| mode == TopologyKind::Machine) {
            Some(address) => format!("port {} of {address}", member.port),
            None => format!("port {}", member.port),
        };
        let mut problem = format!("{} is {} s behind the writer", member.name(), member.lag_us / 1_000_000);
        problem.extend(member.replay_hold.map(|hold| format!(": {}", hold.describe())));
        let advice = match (member.replay_hold, member.replay_blocker_pid) {
            (None, _) => "check its load and its network".into(),
            (Some(ReplayHold::Paused), _) => format!("run SELECT pg_wal_replay_resume() on {place}"),
            (Some(ReplayHold::Conflict), None) => {
                format!("end that transaction on {place}, or lower max_standby_streaming_delay")
            }
            (Some(ReplayHold::Conflict), Some(pid)) => {
                problem += &format!(", in the session with pid {pid}");
                format!(
                    "run SELECT pg_terminate_backend({pid}) on {place}, or lower max_standby_streaming_delay"
                )
            }
        };
        self.add_degraded(problem, advice);
    }
}
