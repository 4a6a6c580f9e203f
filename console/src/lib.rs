//! The web console: static pages and the single API endpoint that they call. `docs/monitoring.md` describes it for
//! users.
//!
//! Each request runs in a new session of the logged-in role, so SQL privileges decide what it may see and do. The login
//! token is sent in a header, not a cookie, because browsers send cookies to every port of a host.

mod branches;
mod format;
mod guard;
pub mod history;
mod logins;
mod requests;

use axum::extract::{DefaultBodyLimit, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::routing::{get, post};
use axum::{Extension, Json, Router, middleware};
use redoubt_wire::{ClientInfo, ConnectionHost};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::Arc;
use tokio::sync::{Semaphore, oneshot};

/// The HTTP response that the router sends on the writer's console address while there is no writer, or while the
/// writer's machine has no such address.
pub const UNAVAILABLE_RESPONSE: &str = "HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\ncontent-type: text/plain\r\n\
                               content-length: 30\r\n\r\nNo writer serves this address.";

const MAX_REQUEST_BYTES: usize = 8 << 10;
/// The maximum number of concurrent requests. Each uses a thread and a connection slot.
const MAX_SESSIONS: usize = 4;
/// The maximum number of concurrent operations. They are limited apart from sessions, so that operations that wait for
/// hung nodes do not keep an operator from seeing and ending sessions.
const MAX_OPERATIONS: usize = 8;

const STATIC_FILES: &[(&str, &str, &str)] = &[
    ("/", "text/html", include_str!("../web/index.html")),
    ("/console.css", "text/css", include_str!("../web/console.css")),
    ("/console.js", "text/javascript", include_str!("../web/console.js")),
    ("/elements.js", "text/javascript", include_str!("../web/elements.js")),
    ("/view.js", "text/javascript", include_str!("../web/view.js")),
    ("/backups.js", "text/javascript", include_str!("../web/backups.js")),
    ("/branches.js", "text/javascript", include_str!("../web/branches.js")),
    ("/units.js", "text/javascript", include_str!("../web/units.js")),
    ("/charts.js", "text/javascript", include_str!("../web/charts.js")),
    ("/load.js", "text/javascript", include_str!("../web/load.js")),
    ("/events.js", "text/javascript", include_str!("../web/events.js")),
    ("/sessions.js", "text/javascript", include_str!("../web/sessions.js")),
    ("/sizes.js", "text/javascript", include_str!("../web/sizes.js")),
    ("/cluster.js", "text/javascript", include_str!("../web/cluster.js")),
    ("/uplot/uPlot.iife.min.js", "text/javascript", include_str!("../web/uplot/uPlot.iife.min.js")),
    ("/uplot/uPlot.min.css", "text/css", include_str!("../web/uplot/uPlot.min.css")),
    ("/uplot/LICENSE", "text/plain", include_str!("../web/uplot/LICENSE")),
];

/// A cluster management request, as opposed to one that SQL can serve. The response is the JSON output of `redoubt
/// ctl`.
#[derive(Debug, Deserialize)]
#[serde(tag = "ask", rename_all = "snake_case")]
pub enum Operation {
    /// Reports the cluster's status, like `redoubt ctl status`.
    Status,
    /// Lists the backups, like `redoubt ctl backup list`.
    Backups,
    /// Makes a reader the writer, like `redoubt ctl failover`.
    Failover {
        /// The number of the reader that becomes the writer.
        to: u16,
    },
    /// Creates a snapshot, like `redoubt ctl snapshot create`.
    Snapshot {
        /// The snapshot's name.
        name: String,
    },
    /// Creates a clone, like `redoubt ctl clone`.
    Clone {
        /// The clone's data directory.
        directory: String,
        /// The point in time that is cloned, or `None` for the present.
        target: Option<CloneTarget>,
    },
}

/// A past point in time from which a clone is made.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CloneTarget {
    /// A time with its offset from UTC.
    Time(String),
    /// The name of a snapshot.
    Snapshot(String),
    /// The name of a restore point.
    RestorePoint(String),
}

type OperationHandler = dyn Fn(&Operation) -> Result<Value, String> + Send + Sync;
type HttpError = (StatusCode, String);

enum RequestOutcome {
    Done(Value),
    /// The role is allowed to run this operation, which the caller must still carry out.
    OperationAuthorized(Operation),
}

struct Console {
    host: ConnectionHost,
    history: Arc<history::LoadHistory>,
    operation_handler: Box<OperationHandler>,
    logins: logins::Logins,
    session_permits: Arc<Semaphore>,
    operation_permits: Arc<Semaphore>,
}

/// Returns the HTTP routes of one instance's console. `operate` carries out cluster operations, and may block.
pub fn routes(
    host: ConnectionHost,
    history: Arc<history::LoadHistory>,
    operate: impl Fn(&Operation) -> Result<Value, String> + Send + Sync + 'static,
) -> Router {
    let mut routes = Router::new().route("/api", post(handle_request));
    for &(path, kind, text) in STATIC_FILES {
        routes = routes.route(path, get(([(header::CONTENT_TYPE, format!("{kind}; charset=utf-8"))], text)));
    }
    let console = Console {
        host,
        history,
        operation_handler: Box::new(operate),
        logins: logins::Logins::default(),
        session_permits: Semaphore::new(MAX_SESSIONS).into(),
        operation_permits: Semaphore::new(MAX_OPERATIONS).into(),
    };
    routes
        .layer(DefaultBodyLimit::max(MAX_REQUEST_BYTES))
        .layer(middleware::from_fn(guard::reject_cross_site_requests))
        .with_state(Arc::new(console))
}

async fn handle_request(
    State(console): State<Arc<Console>>,
    Extension(visitor): Extension<ClientInfo>,
    headers: HeaderMap,
    Json(request): Json<requests::ApiRequest>,
) -> Result<Json<Value>, HttpError> {
    let turn = console.session_permits.clone().acquire_owned().await;
    let asked = console.clone();
    let answered = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        let ticket =
            headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        asked.handle(&visitor, ticket.unwrap_or_default(), request)
    });
    let answer = answered.await.map_err(|_| unavailable_error())?;
    let operation = match answer? {
        RequestOutcome::Done(value) => return Ok(Json(value)),
        RequestOutcome::OperationAuthorized(operation) => operation,
    };
    let turn = console.operation_permits.clone().acquire_owned().await;
    // The operation gets its own thread: a stopping server waits for its runtime's blocking tasks, and a failover waits
    // for this server to stop.
    let (done, outcome) = oneshot::channel();
    let run = move || {
        let _turn = turn;
        let _client_has_gone = done.send((console.operation_handler)(&operation));
    };
    std::thread::Builder::new().name("redoubt-console".into()).spawn(run).map_err(|_| unavailable_error())?;
    outcome.await.map_err(|_| unavailable_error())?.map(Json).map_err(|reason| (StatusCode::CONFLICT, reason))
}

fn unavailable_error() -> HttpError {
    (StatusCode::SERVICE_UNAVAILABLE, "the server could not answer".into())
}
