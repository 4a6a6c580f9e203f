//! The text format of a case: one step per line, as `session: statements;`.

use std::fmt;

/// The separator that precedes [`Step::alternative_sql`] in a script.
const ALTERNATIVE_SEPARATOR: &str = " -- or: ";

/// The role that a session plays in a test case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SessionRole {
    /// The session that creates the schema. Its steps must succeed.
    Setup,
    /// The session that holds the lock on which another session blocks.
    LockHolder,
    /// The session that runs the application statement, which the test pauses midway.
    Application,
    /// A third session, which reads and writes while another session's application statement is paused.
    Third,
    /// The session that runs the DDL commands, which can change the results of other sessions.
    Migration,
    /// The session that runs maintenance commands, which must not change any result regardless of when they take
    /// effect.
    Maintenance,
}

impl SessionRole {
    pub(super) const ALL: [SessionRole; 6] = [
        SessionRole::Setup,
        SessionRole::LockHolder,
        SessionRole::Application,
        SessionRole::Third,
        SessionRole::Migration,
        SessionRole::Maintenance,
    ];

    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub role: SessionRole,
    pub sql: String,
    /// SQL that is equivalent to the step's, but avoids an anomaly of PostgreSQL. Some PostgreSQL commands hide rows
    /// from older snapshots, or let a statement rely on state that it read before a lock wait. Redoubt passes if it
    /// matches PostgreSQL's results for either form.
    pub alternative_sql: Option<String>,
}

impl Step {
    pub(super) fn new(role: SessionRole, text: &str) -> Step {
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let mut forms = text.split(ALTERNATIVE_SEPARATOR).map(|form| form.trim_end_matches(';').to_owned());
        Step { role, sql: forms.next().unwrap_or_default(), alternative_sql: forms.next() }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {};", self.role.name(), self.sql)?;
        self.alternative_sql.iter().try_for_each(|sql| write!(out, "{ALTERNATIVE_SEPARATOR}{sql};"))
    }
}

pub(super) fn parse(text: &str) -> Result<Vec<Step>, String> {
    let step = |line: &str| {
        let (name, sql) = line.split_once(": ")?;
        Some(Step::new(SessionRole::ALL.into_iter().find(|role| role.name() == name)?, sql))
    };
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("--"));
    lines.map(|line| step(line).ok_or_else(|| format!("this line names no session: {line}"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SeededRng;

    #[test]
    fn a_printed_case_parses_to_the_same_steps() {
        for seed in 0..200 {
            let case = super::super::case::generate_case(&mut SeededRng::new(seed));
            let steps = [case.table_steps, case.other_steps].concat();
            let lines: Vec<String> = steps.iter().map(Step::to_string).collect();
            assert_eq!(parse(&lines.join("\n  -- a comment\n  ")), Ok(steps));
        }
        assert!(parse("nobody: SELECT 1;").is_err());
    }
}
