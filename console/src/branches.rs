//! The requests of the page Branches. Each calls a SQL function, which checks the role's privileges.

use redoubt_error::PgResult;
use redoubt_wire::SocketlessSession;
use serde::Deserialize;
use serde_json::{Value, json};

const PRIVILEGES_SQL: &str = "
    SELECT pg_has_role('pg_manage_branches', 'USAGE') AS may_manage,
        pg_has_role('pg_read_past', 'USAGE') AS may_read_past";

const LIST_SQL: &str = "
    SELECT name, state, owner, extract(epoch FROM created_at) AS created_s, extract(epoch FROM expires_at) AS expires_s,
        has_init, allowed_roles, outside_access, own_bytes, shared_bytes
    FROM redoubt_branches()";

/// An empty field of the form stands for the function's default.
const CREATE_SQL: &str = "
    SELECT redoubt_create_branch($1, as_of => nullif($2, '')::timestamptz, lsn => nullif($3, '')::pg_lsn,
        snapshot => nullif($4, ''), restore_point => nullif($5, ''), expires => nullif($6, '')::interval,
        init => nullif($7, '')) AS lsn";

#[derive(Deserialize)]
#[serde(tag = "ask", rename_all = "snake_case")]
pub(crate) enum BranchRequest {
    Branches,
    CreateBranch {
        name: String,
        #[serde(default)]
        time: String,
        #[serde(default)]
        lsn: String,
        #[serde(default)]
        snapshot: String,
        #[serde(default)]
        restore_point: String,
        #[serde(default)]
        expires: String,
        #[serde(default)]
        init: String,
    },
    ResetBranch {
        name: String,
        to_start: bool,
    },
    DropBranch {
        name: String,
    },
}

impl BranchRequest {
    pub(crate) fn run(self, session: &mut SocketlessSession) -> PgResult<Value> {
        let (sql, parameters) = match self {
            Self::Branches => {
                let mut answer = session.select_json(PRIVILEGES_SQL, &[])?[0].take();
                answer["branches"] = session.select_json(LIST_SQL, &[])?;
                return Ok(answer);
            }
            Self::CreateBranch { name, time, lsn, snapshot, restore_point, expires, init } => {
                (CREATE_SQL, vec![name, time, lsn, snapshot, restore_point, expires, init])
            }
            Self::ResetBranch { name, to_start } => {
                ("SELECT redoubt_reset_branch($1, $2) AS lsn", vec![name, to_start.to_string()])
            }
            Self::DropBranch { name } => ("SELECT NULL AS lsn FROM redoubt_drop_branch($1)", vec![name]),
        };
        // An init script takes as long as its statements do.
        session.execute("SET statement_timeout = 0", &[], &mut |_, _, _| Ok(()))?;
        Ok(json!({ "lsn": session.select_json(sql, &parameters)?[0]["lsn"] }))
    }
}
