//! What the pages ask, and the SQL that answers.

use crate::logins::Login;
use crate::{Console, Operation, Refusal};
use axum::http::StatusCode;
use redoubt_error::{PgError, code};
use redoubt_wire::{DirectSession, Proof, Visitor};
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Instant;

/// A database's owner must not get to choose the functions that a superuser's console calls.
const SETTINGS: &[(&str, &str)] = &[
    ("application_name", "console"),
    ("search_path", "pg_catalog"),
    ("statement_timeout", "10s"),
    ("redoubt.executor", "row"),
];
/// Of the chart.
const BARS: u32 = 60;

const ABOUT: &str = "
    SELECT current_user AS role, current_setting('redoubt.instance') AS instance, pg_is_in_recovery() AS is_reader,
        current_setting('is_superuser')::bool AS may_operate, pg_has_role('pg_monitor', 'USAGE') AS may_monitor,
        current_setting('archive_mode') <> 'off' AS archives, extract(epoch FROM now()) AS now_s";

const LOAD: &str = "
    SELECT floor((date_part('epoch', sample_time) - $1) / $2) AS bar,
        coalesce(wait_event_type || ':' || wait_event, 'CPU') AS wait, count(*) AS samples
    FROM redoubt_session_history() WHERE sample_time >= to_timestamp($1) GROUP BY 1, 2";

const TOP: &str = "
    SELECT query_id::text, query, usesysid, pg_get_userbyid(usesysid) AS role, datname AS database,
        sum(samples) AS samples, json_object_agg(wait, samples) AS waits
    FROM (SELECT query_id, usesysid, datid, coalesce(wait_event_type || ':' || wait_event, 'CPU') AS wait,
              min(query) AS query, count(*) AS samples
          FROM redoubt_session_history() WHERE sample_time >= to_timestamp($1) GROUP BY 1, 2, 3, 4) sampled
        LEFT JOIN pg_database d ON d.oid = datid
    GROUP BY 1, 2, 3, 5 ORDER BY 6 DESC, 1 LIMIT 25";

const SESSIONS: &str = "
    SELECT pid, usename AS role, datname AS database, application_name, state, query, query_start::text,
        wait_event_type || ':' || wait_event AS wait, extract(epoch FROM now() - xact_start) AS transaction_s,
        CASE WHEN wait_event_type = 'Lock' THEN pg_blocking_pids(pid) ELSE '{}' END AS blockers, session_bytes
    FROM pg_stat_activity LEFT JOIN redoubt_session_memory() USING (pid)
    WHERE pid <> pg_backend_pid() ORDER BY xact_start, pid";

/// The session may have gone on to another statement while the user was asked.
const CANCEL: &str =
    "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE pid = $1 AND query_start = $2";

#[derive(Deserialize)]
#[serde(tag = "ask", rename_all = "snake_case")]
pub(crate) enum Question {
    LogIn {
        user: String,
        database: String,
        password: String,
    },
    LogOut,
    About,
    Load {
        window_s: u32,
    },
    Plan {
        database: String,
        usesysid: String,
        query_id: String,
    },
    Format {
        query: String,
    },
    Sessions,
    Cancel {
        pid: i32,
        query_start: String,
    },
    Terminate {
        pid: i32,
    },
    #[serde(untagged)]
    Operate(Operation),
}

impl Console {
    pub(crate) fn answer(
        &self,
        visitor: &Visitor,
        ticket: &str,
        question: Question,
    ) -> Result<Value, Refusal> {
        let session = |database: Option<&str>| {
            let login =
                self.logins.find(ticket).ok_or((StatusCode::UNAUTHORIZED, "Please log in.".into()))?;
            self.host
                .log_in(
                    visitor,
                    &login.user,
                    database.unwrap_or(&login.database),
                    Proof::Passed(login.credential),
                    SETTINGS,
                )
                .inspect_err(|error| {
                    if error.code() == code::INVALID_PASSWORD {
                        self.logins.remove(ticket);
                    }
                })
                .map_err(refusal)
        };
        match question {
            Question::LogIn { user, database, password } => {
                let direct = self
                    .host
                    .log_in(visitor, &user, &database, Proof::Password(&password), SETTINGS)
                    .map_err(refusal)?;
                direct.session.log_connection();
                Ok(self
                    .logins
                    .add(Login { user, database, credential: direct.credential, since: Instant::now() })
                    .into())
            }
            Question::LogOut => Ok(self.logins.remove(ticket).into()),
            Question::About => about(&mut session(None)?),
            Question::Load { window_s } => load(&mut session(None)?, window_s),
            Question::Plan { database, usesysid, query_id } => {
                let mut there =
                    session(Some(&database)).map_err(|(_, reason)| (StatusCode::FORBIDDEN, reason))?;
                select(
                    &mut there,
                    "SELECT line FROM redoubt_sampled_plan($1, $2) line",
                    &[usesysid, query_id],
                )
            }
            Question::Format { query } => session(None).map(|_| crate::format::formatted(&query).into()),
            Question::Sessions => select(&mut session(None)?, SESSIONS, &[]),
            Question::Cancel { pid, query_start } => {
                select(&mut session(None)?, CANCEL, &[pid.to_string(), query_start])
            }
            Question::Terminate { pid } => {
                select(&mut session(None)?, "SELECT pg_terminate_backend($1)", &[pid.to_string()])
            }
            Question::Operate(operation) => {
                let about = about(&mut session(None)?)?;
                let only_reads = matches!(operation, Operation::Status | Operation::Backups);
                let (right, who) = if only_reads {
                    ("may_monitor", "a member of pg_monitor")
                } else {
                    ("may_operate", "a superuser")
                };
                if about[right] != true {
                    return Err((StatusCode::FORBIDDEN, format!("must be {who}")));
                }
                if !only_reads {
                    tracing::info!(role = about["role"].as_str(), ?operation, "asked for in the console");
                }
                (self.operate)(&operation).map_err(|reason| (StatusCode::CONFLICT, reason))
            }
        }
    }
}

fn about(session: &mut DirectSession) -> Result<Value, Refusal> {
    Ok(select(session, ABOUT, &[])?[0].take())
}

/// Bars begin at multiples of their width, so that they keep their heights as the window moves.
fn load(session: &mut DirectSession, window_s: u32) -> Result<Value, Refusal> {
    let bar_s = f64::from(window_s.clamp(BARS, 86_400) / BARS);
    let now_s = about(session)?["now_s"].as_f64().unwrap_or_default();
    let from_s = ((now_s / bar_s).floor() - f64::from(BARS)) * bar_s;
    let parameters = [from_s.to_string(), bar_s.to_string()];
    let (samples, top) = (select(session, LOAD, &parameters)?, select(session, TOP, &parameters[..1])?);
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    Ok(
        json!({ "from_s": from_s, "now_s": now_s, "bar_s": bar_s, "bars": BARS, "cores": cores, "samples": samples, "top": top }),
    )
}

fn select(session: &mut DirectSession, query: &str, parameters: &[String]) -> Result<Value, Refusal> {
    session.exchange(|session| session.select_json(query, parameters)).map_err(refusal)
}

fn refusal(error: PgError) -> Refusal {
    let status = match error.code() {
        code::INVALID_PASSWORD | code::INVALID_AUTHORIZATION_SPECIFICATION => StatusCode::UNAUTHORIZED,
        code::INSUFFICIENT_PRIVILEGE => StatusCode::FORBIDDEN,
        _ => StatusCode::CONFLICT,
    };
    (status, error.message().into())
}
